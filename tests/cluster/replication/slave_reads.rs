//! With `--slave-reads` a consumer that is far behind is sent to a slave, and back when it has caught up.

use std::net::SocketAddr;
use std::time::Duration;

use signpost_remoting::pull::PullResponse;
use signpost_remoting::{Client, RemotingCommand, request, response};
use signpost_testkit::requests;

use super::{client, once, pair};
use crate::support::calls::fetch;
use crate::support::group::{TOPIC, insist, led_by, send};
use crate::support::patient::{until, until_seen};

/// The threshold is more than two messages of these tests, and less than three.
const OPTIONS: &str = "--slave-reads --slave-reads-behind 25KiB";

/// Sends six messages, and waits until the slave serves the last one.
async fn fill(client: &Client, master: SocketAddr, slave: SocketAddr) {
    for _ in 0..6 {
        once(client, master, send(TOPIC, "", vec![7; 10_000])).await;
    }
    suggests(client, slave, 5, 0).await;
}

/// Pulls one message, and lets the broker hold the pull for longer than the call waits. Returns the code and the suggestion.
async fn pull(client: &Client, broker: SocketAddr, from: i64) -> Result<(i32, i64), String> {
    let asked = requests::pull("g", (TOPIC, 0), from, 1, 60_000);
    let answer = client.invoke(&broker.to_string(), asked, Duration::from_secs(40)).await;
    let answer = answer.map_err(|error| error.to_string())?;
    let place = PullResponse::from_ext(&answer.ext).map_err(|error| error.to_string())?;
    Ok((answer.code, place.suggest_which_broker_id))
}

/// Waits until the broker serves the message at `from`, and names this id for the next pull.
async fn suggests(client: &Client, broker: SocketAddr, from: i64, id: i64) {
    let what = format!("{broker} suggests {id} after message {from}");
    until_seen(&what, || pull(client, broker, from), |seen| *seen == (response::SUCCESS, id)).await;
}

async fn only_the_master_tells_of_a_reset(client: &Client, master: SocketAddr, slave: SocketAddr) {
    let fields = [("topic", TOPIC), ("group", "g"), ("isForce", "true"), ("timestamp", "0")];
    once(client, master, requests::command(request::INVOKE_BROKER_TO_RESET_OFFSET, &fields)).await;
    let offsets = || fetch(client, slave, request::GET_ALL_CONSUMER_OFFSET);
    until_seen("the slave has the reset", offsets, |table| table["resets"].is_object()).await;
    assert_eq!(pull(client, slave, 1).await, Ok((response::SUCCESS, 0)));
    assert_eq!(pull(client, master, 1).await, Ok((response::PULL_OFFSET_MOVED, 0)));
}

#[tokio::test]
async fn a_consumer_that_is_far_behind_is_sent_to_a_living_slave_and_back() {
    let ((cluster, mut first, second), client) = (pair(OPTIONS).await, client());
    fill(&client, first.address, second.address).await;
    // By default a slow consumer is sent to id 1. Here that member is the master, so 2 is suggested.
    for broker in [first.address, second.address] {
        for (from, id) in [(0, 2), (2, 2), (3, 0), (5, 0)] {
            suggests(&client, broker, from, id).await;
        }
    }
    let lacking = until("a slave answers for what it lacks", || pull(&client, second.address, 99));
    assert_eq!(lacking.await, (response::PULL_NOT_FOUND, 0));

    only_the_master_tells_of_a_reset(&client, first.address, second.address).await;

    first.kill();
    led_by(&cluster, second.address, 1).await;
    suggests(&client, second.address, 0, 0).await;
    first.start(OPTIONS);
    suggests(&client, second.address, 0, 1).await;
    suggests(&client, first.address, 0, 1).await;

    let stays = r#"{"groupName":"g","whichBrokerWhenConsumeSlowly":0}"#;
    let update = RemotingCommand::request(request::UPDATE_AND_CREATE_SUBSCRIPTIONGROUP);
    insist(&client, second.address, update.with_body(stays)).await;
    for broker in [second.address, first.address] {
        suggests(&client, broker, 0, 0).await;
    }
}

#[tokio::test]
async fn both_members_tell_how_far_the_copy_is() {
    let ((_cluster, master, slave), client) = (pair("").await, client());
    fill(&client, master.address, slave.address).await;
    suggests(&client, master.address, 0, 0).await;
    only_the_master_tells_of_a_reset(&client, master.address, slave.address).await;
    until("their reports agree", || async {
        let of_master = fetch(&client, master.address, request::GET_BROKER_HA_STATUS).await?;
        let of_slave = fetch(&client, slave.address, request::GET_BROKER_HA_STATUS).await?;
        let epochs = fetch(&client, slave.address, request::GET_BROKER_EPOCH_CACHE).await?;
        let end = &of_master["masterCommitLogMaxOffset"];
        let (sent, got) = (&of_master["haConnectionInfo"][0], &of_slave["haClientRuntimeInfo"]);
        let ends =
            [&sent["slaveAckOffset"], &got["maxOffset"], &epochs["epochList"][0]["endOffset"]];
        let is_agreed = end.as_u64() > Some(60_000)
            && ends == [end; 3]
            && sent["inSync"] == true
            && got["masterAddr"] == master.ha.to_string()
            && epochs["brokerId"] == 2;
        if is_agreed { Ok(()) } else { Err(format!("{of_master} {of_slave} {epochs}")) }
    })
    .await;
}
