//! The embedded broker and a stock one in one group, each as the master of the other.

use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use futures_util::future::join_all;
use signpost_remoting::message::batch::{self, BatchMessage};
use signpost_remoting::{Client, request};
use tokio::time::{Instant, sleep};

use crate::support::calls::{client, done, fetch, messages, offset_request, update_topic};
use crate::support::cluster::Settings;
use crate::support::group::{Member, NAME, TOPIC, commit_log, equal_logs, insist, led_by, send};
use crate::support::patient::{STEP_WITHIN, until};
use crate::support::stock::broker::Broker;
use crate::support::stock::mqadmin::Mqadmin;
use crate::support::stock::{Version, start_cluster};

/// Each master takes this many batches of this many messages, from this many senders: together 100,000 messages, which fill more
/// than one segment.
const BATCHES: usize = 125;
const BATCH: usize = 100;
const SENDERS: usize = 4;

async fn load(client: &Client, master: SocketAddr) {
    let bodies = (0..BATCH).map(|number| format!("{number:100}").into());
    let all = bodies.map(|body| BatchMessage { flag: 0, body, properties: String::new() });
    let mut asked = send(TOPIC, "", batch::encode(&Vec::from_iter(all)).expect("a batch"));
    asked.code = request::SEND_BATCH_MESSAGE;
    asked.ext = asked.ext.with("m", true);
    let sender = async || {
        for _ in 0..BATCHES {
            insist(client, master, asked.clone()).await;
        }
    };
    join_all((0..SENDERS).map(|_| sender())).await;
}

/// Waits until a file of the commit log in this store holds these words.
async fn holds(store: &Path, words: &str) {
    let has_them = |(_, bytes): &(_, Vec<u8>)| String::from_utf8_lossy(bytes).contains(words);
    let find = async || commit_log(store).iter().position(has_them).ok_or("not yet");
    until("the master has stored the message", find).await;
}

/// Gives the master a topic and a group of this name, an offset, and the `nth` delayed message. Waits until the slave knows.
async fn has_tables(client: &Client, master: SocketAddr, slave: SocketAddr, name: &str, nth: i64) {
    let call = |code| offset_request(code, name, name, "1");
    let group = format!(r#"{{"groupName":"{name}","retryMaxTimes":2}}"#);
    for asked in [
        update_topic(name, 3, 3, 6),
        call(request::UPDATE_AND_CREATE_SUBSCRIPTIONGROUP).with_body(group),
        send(name, "", "one"),
        send(name, "DELAY\u{1}1\u{2}", "delayed"),
        call(request::UPDATE_CONSUMER_OFFSET),
    ] {
        insist(client, master, asked).await;
    }
    let has = async |code, pointer: String, least: i64| {
        let table = fetch(client, slave, code).await?;
        let found = table.pointer(&pointer).and_then(serde_json::Value::as_i64);
        if found >= Some(least) { Ok(()) } else { Err(format!("{pointer}: {found:?}")) }
    };
    until("the slave has its master's tables", || async {
        sleep(Duration::from_millis(200)).await;
        has(request::GET_ALL_TOPIC_CONFIG, format!("/topicConfigTable/{name}/writeQueueNums"), 3)
            .await?;
        let group = format!("/subscriptionGroupTable/{name}/retryMaxTimes");
        has(request::GET_ALL_SUBSCRIPTIONGROUP_CONFIG, group, 2).await?;
        has(request::GET_ALL_CONSUMER_OFFSET, format!("/offsetTable/{name}@{name}/0"), 1).await?;
        has(request::GET_ALL_DELAY_OFFSET, "/offsetTable/1".to_owned(), nth).await
    })
    .await;
}

/// The words of the line that begins with `first`, after that one.
fn row<'t>(printed: &'t str, first: &str) -> Vec<&'t str> {
    let line = printed.lines().find(|line| line.starts_with(first));
    line.unwrap_or_else(|| panic!("no {first} in {printed}")).split_whitespace().skip(1).collect()
}

/// Waits until `mqadmin` prints the same end of the log and the same epochs for a master and its slave, which is in
/// sync. So a stock broker is the reference for ours, in either role. Returns what `haStatus` prints for the slave.
async fn mqadmin_agrees(
    tool: &mut Mqadmin,
    master: SocketAddr,
    (slave, slave_id): (SocketAddr, &str),
) -> String {
    let (master, slave, began) = (master.to_string(), slave.to_string(), Instant::now());
    loop {
        let of_master = tool.call(&["haStatus", "-b", &master]).await;
        let of_slave = tool.call(&["haStatus", "-b", &slave]).await;
        let epochs = tool.call(&["getBrokerEpoch", "-b", NAME]).await;
        let end = row(&of_master, "#MasterCommitLogMaxOffset")[0];
        let of = |address: &str, id: &str| {
            let head = format!("#brokerName\t{NAME}\n#brokerAddr\t{address}\n#brokerId\t{id}\n");
            let lines = epochs.split_once(&head).into_iter().flat_map(|(_, rest)| rest.lines());
            lines.take_while(|line| line.starts_with("#Epoch")).collect::<Vec<_>>()
        };
        let written = of(&master, "0");
        let is_agreed = row(&of_master, "#InSyncSlaveNum") == ["1"]
            && of_master.lines().any(|line| {
                let words: Vec<_> = line.split_whitespace().collect();
                matches!(words[..], [_, has, "0", _, "OK", next] if has == end && next == end)
            })
            && row(&of_slave, "#CommitLogMaxOffset") == [end]
            && written.len() >= 2
            && written.last().is_some_and(|last| last.contains(&format!("endOffset={end}")))
            && written == of(&slave, slave_id);
        if is_agreed {
            return of_slave;
        }
        assert!(began.elapsed() < STEP_WITHIN, "{of_master}\n{of_slave}\n{epochs}");
        sleep(Duration::from_millis(200)).await;
    }
}

#[tokio::test]
async fn logs_are_equal_after_each_has_been_the_master_and_has_cut_its_tail() {
    let Some(mut cluster) = start_cluster(Settings::calm()).await else { return };
    cluster.finish_upgrade().await;
    let mut stock = Broker::prepare(&mut cluster, Version::Five, NAME, 1)
        .with_controllers(&cluster.name_servers())
        // As master it keeps a frozen slave in sync for as long as the test needs. As slave it reports without a 5 s pause.
        .with("haMaxTimeSlaveNotCatchup", 100_000)
        .with("haSendHeartbeatInterval", 500);
    let stock_store = cluster.path(&format!("brokers/{NAME}-1/store"));
    let (mut ours, client) = (Member::prepare(&mut cluster), client());
    let began = Instant::now();
    let tell = |what: &str| eprintln!("{:.1?}: {what}", began.elapsed());

    ours.start("--stock-slaves");
    led_by(&cluster, ours.address, 1).await;
    insist(&client, ours.address, update_topic(TOPIC, 1, 1, 6)).await;
    stock.run().await;
    led_by(&cluster, ours.address, 2).await;
    tell("the stock slave is in sync");
    let tables = has_tables(&client, ours.address, stock.address, "of-ours", 1);
    tokio::join!(load(&client, ours.address), tables);
    equal_logs(&ours.data_dir, &stock_store).await;
    tell("it has our log and tables");

    // What waits in the socket of a frozen slave is gone when it is killed.
    led_by(&cluster, ours.address, 2).await;
    stock.process().pause().await;
    let unanswered = done(&client, ours.address, send(TOPIC, "", "our tail"));
    assert!(tokio::join!(unanswered, holds(&ours.data_dir, "our tail")).0.is_err());
    ours.kill();
    stock.kill();
    stock.run().await;
    led_by(&cluster, stock.address, 1).await;
    insist(&client, stock.address, send(TOPIC, "", "first of stock")).await;
    ours.start("--stock-slaves");
    led_by(&cluster, stock.address, 2).await;
    ours.process().says("cut the part of the log").await;
    tell("our slave has cut its tail, and is in sync");
    let tables = has_tables(&client, stock.address, ours.address, "of-stock", 2);
    tokio::join!(load(&client, stock.address), tables);
    equal_logs(&ours.data_dir, &stock_store).await;
    tell("it has the stock log and tables");
    let mut tool = Mqadmin::start(&cluster, Version::Five, "mqadmin", &[]).await;
    let status = mqadmin_agrees(&mut tool, stock.address, (ours.address, "1")).await;
    for time in ["#LastReadTime", "#LastWriteTime"] {
        assert!(row(&status, time)[0].starts_with("20"), "{status}");
    }
    tell("mqadmin shows our slave");

    led_by(&cluster, stock.address, 2).await;
    ours.process().pause().await;
    let unanswered = done(&client, stock.address, send(TOPIC, "", "stock tail"));
    assert!(tokio::join!(unanswered, holds(&stock_store, "stock tail")).0.is_err());
    stock.kill();
    ours.kill();
    ours.start("--stock-slaves");
    led_by(&cluster, ours.address, 1).await;
    // A stock broker does not clear what it cuts off, so more than that is written over it.
    insist(&client, ours.address, send(TOPIC, "", format!("{:1000}", "last of ours"))).await;
    stock.run().await;
    led_by(&cluster, ours.address, 2).await;
    equal_logs(&ours.data_dir, &stock_store).await;
    tell("the stock slave has cut its tail");
    mqadmin_agrees(&mut tool, ours.address, (stock.address, "2")).await;
    tell("mqadmin shows our master");

    let all = until("all is read", || messages(&client, ours.address, TOPIC, 0)).await;
    assert!(all.len() >= 2 * SENDERS * BATCHES * BATCH + 2, "{}", all.len());
    assert!(!all.iter().any(|message| message.body.ends_with(b"tail")));
}
