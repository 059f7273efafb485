//! A live installation follows docs/MIGRATION.md: from stock name servers to Signpost, and back. Name servers, brokers
//! and clients are of 5.5.1 and of 4.9.7, one of each. No send fails after the client's own retries, and each consumer
//! group receives every message.
//!
//! A broker reads `namesrvAddr` again every two minutes. 5.5.1 can be set to do so each second, and is moved while it
//! runs. 4.9.7 cannot: it is restarted once, and keeps both lists from then on.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use signpost_client::ReadMode;
use signpost_local::retry;
use signpost_testkit::wait::{PATIENCE, until};
use tokio::time::Instant;

use crate::routes::{of, shown};
use crate::support::cluster::{Cluster, Settings};
use crate::support::process::Process;
use crate::support::stock::broker::Broker;
use crate::support::stock::clients::{Clients, Heard, PairOptions, Received, heard};
use crate::support::stock::mqadmin::{Mqadmin, Printed};
use crate::support::stock::servers::name_server;
use crate::support::stock::{Version, list, start_cluster};

const TOPIC: &str = "orders";
const ORDER: &str = "ORDER_TOPIC_CONFIG";
/// What JSON must escape.
const ODD: &str = "a\"b\\c/d\u{1}\u{b}e";
/// Messages a second, of each producer.
const RATE: usize = 50;
const VERSIONS: [Version; 2] = [Version::Five, Version::Four];
/// How long a step of the guide may take. Brokers register every 10 s here.
const STEP_WITHIN: Duration = Duration::from_secs(90);

#[tokio::test]
async fn an_installation_under_load_moves_in_and_back_and_loses_nothing() {
    let environment = [("SIGNPOST_ORDER_MESSAGES".to_owned(), "true".to_owned())].into();
    let settings = Settings { environment, ..Settings::default() };
    let Some(mut cluster) = start_cluster(settings).await else { return };
    let began = Instant::now();
    let step = |what: &str| eprintln!("{:5.1} s  {what}", began.elapsed().as_secs_f64());
    let addresses = [cluster.port(), cluster.port()];
    let (old, new) = (list(&addresses), cluster.namesrv_addr());
    let both = format!("{old};{new}");

    let homes = ["old-5", "old-4"].map(|name| cluster.directory(name));
    let tool = Mqadmin::start(&cluster, Version::Five, "mqadmin", &[]);
    let (name_servers, mut mqadmin) = tokio::join!(start_name_servers(addresses, &homes), tool);
    mqadmin.name_servers.clone_from(&old);
    let mut five = Broker::prepare(&mut cluster, Version::Five, "broker-5", 0)
        .with("updateNameServerAddrPeriod", 1000)
        .with_name_servers(old.clone());
    let mut four =
        Broker::prepare(&mut cluster, Version::Four, "broker-4", 0).with_name_servers(old.clone());
    tokio::join!(five.run(), four.run(), async {
        for (namespace, key, value) in [(ORDER, "ledger", "broker-5:4"), ("own", "odd", ODD)] {
            set(&mut mqadmin, &["updateKvConfig", "-s", namespace, "-k", key, "-v", value]).await;
        }
    });
    for (broker, topic) in [(&five, TOPIC), (&four, TOPIC), (&five, "ledger")] {
        broker.create_topic(topic, 4).await;
    }
    // Each name server is checked separately, because the two releases answer with different bytes.
    for address in addresses {
        shown(&[address], TOPIC, &of([&five, &four]), PATIENCE).await;
    }
    let mut applications = Applications::default();
    applications.move_to(&cluster, &old).await;
    step("the stock installation is under load");

    let files = homes.each_ref().map(|home| kv_file(home).display().to_string());
    let check = format!("check --from {old} --namespaces-of {}", files[0]);
    let early = cluster.migrate(&check).await;
    early.exits(1, &["KV own, key odd: missing", "broker broker-4, id 0: missing", "may NOT"]);
    for (file, written) in files.iter().zip(["Values written: 2.", "Values written: 0."]) {
        cluster.migrate(&format!("kv {file}")).await.says(&[written]);
    }
    let ours = cluster.client();
    let odd = until("an answer", || ours.kv("own", "odd", ReadMode::Linearizable)).await.value;
    assert_eq!(odd.expect("it was copied").value, ODD);

    point(&mut mqadmin, &five, &both).await;
    set(&mut mqadmin, &["wipeWritePerm", "-b", &four.name]).await;
    applications.until_all_go_to(&five).await;
    four.stop().await;
    four = four.with_name_servers(both.clone());
    four.run().await;
    until_ready(&cluster, &check).await;
    step("the brokers register with both sides");

    applications.move_to(&cluster, &new).await;
    mqadmin.name_servers.clone_from(&new);
    point(&mut mqadmin, &five, &new).await;
    drop(name_servers);
    applications.until_messages_flow().await;
    step("the clients are moved, and the stock name servers are gone");

    // The way back must bring along what has changed since.
    five.create_topic("later", 4).await;
    until("it is written", || ours.put_kv("own", "later", "größe 订单 𝄞", None)).await;
    let homes = ["back-5", "back-4"].map(|name| cluster.directory(name));
    let (namespaces, file) = (format!("--namespaces-of {}", files[0]), kv_file(&homes[1]));
    cluster.directory("back-4/namesrv");
    cluster.migrate(&format!("kv-back {namespaces} --out {}", file.display())).await.ok();
    let _name_servers = start_name_servers(addresses, &homes).await;
    // One name server has read the file, and the other is empty.
    let copied = cluster.migrate(&format!("kv-back {namespaces} --to {old}")).await;
    copied.says(&["Values written: 3."]);
    point(&mut mqadmin, &five, &both).await;
    until_ready(&cluster, &format!("check --to {old} {namespaces}")).await;
    step("the brokers register with both sides again");

    applications.move_to(&cluster, &old).await;
    point(&mut mqadmin, &five, &old).await;
    cluster.kill_all();
    applications.until_messages_flow().await;
    let sent = applications.end().await;
    step(&format!("the clients are back; {sent} messages were sent, and both groups have all"));
}

/// One name server of each version.
async fn start_name_servers(addresses: [SocketAddr; 2], homes: &[PathBuf; 2]) -> [Process; 2] {
    let settings = [("orderMessageEnable", "true")];
    let start = |n: usize| name_server(VERSIONS[n], addresses[n], &homes[n], &settings);
    tokio::join!(start(0), start(1)).into()
}

/// Where a name server keeps its KV configuration.
fn kv_file(home: &Path) -> PathBuf {
    home.join("namesrv/kvConfig.json")
}

/// Changes the name servers of a running broker.
async fn point(mqadmin: &mut Mqadmin, broker: &Broker, name_servers: &str) {
    let address = broker.address.to_string();
    let words = ["updateBrokerConfig", "-b", &address, "-k", "namesrvAddr", "-v", name_servers];
    set(mqadmin, &words).await;
}

/// Repeats a call that sets something until it succeeds.
async fn set(mqadmin: &mut Mqadmin, words: &[&str]) {
    let is_done = |Printed { out, err }: &Printed| {
        (out.contains("success") || out.contains(" OK")) && !err.contains("Exception")
    };
    mqadmin.until(words, is_done).await;
}

/// Repeats a check until it succeeds.
async fn until_ready(cluster: &Cluster, check: &str) {
    let check = async || cluster.migrate(check).await.result();
    let report = retry(STEP_WITHIN, Duration::from_millis(200), check).await;
    eprintln!("{}", report.expect("clients may be moved"));
}

/// Two applications, one of each version. Each sends to the topic all the time, and consumes it in a group of its own.
#[derive(Default)]
struct Applications {
    /// The running instance of each.
    running: Vec<Clients>,
    /// What their former instances have said.
    former: [Vec<Heard>; 2],
}

impl Applications {
    /// A rolling restart: new instances with these name servers begin their work, and then the former ones end.
    async fn move_to(&mut self, cluster: &Cluster, name_servers: &str) {
        let generation = self.former[0].len() + usize::from(!self.running.is_empty());
        let start = async |version: Version| {
            let name = format!("app-{version}").replace('.', "-");
            let instance = format!("{name}-{generation}");
            let usual = PairOptions::new(name_servers, TOPIC, &name);
            let options = PairOptions { instance: Some(&instance), ..usual };
            Clients::start_pair(version, options, &cluster.directory(&instance)).await
        };
        let mut started: [Clients; 2] = tokio::join!(start(VERSIONS[0]), start(VERSIONS[1])).into();
        for clients in &mut started {
            clients.start_load(RATE, 2).await;
        }
        let before = std::mem::replace(&mut self.running, started.into());
        for (mut clients, former) in before.into_iter().zip(&mut self.former) {
            clients.order(&["halt"]).await;
            former.push(clients.end().await);
        }
        self.until_messages_flow().await;
    }

    /// Waits until each instance has received further messages of its own, from both brokers.
    async fn until_messages_flow(&self) {
        let before: Vec<Heard> = self.running.iter().map(Clients::heard).collect();
        heard("messages flow through both brokers", &self.running, |now| {
            for (now, before) in now.iter().zip(&before) {
                assert!(now.failed.is_empty(), "{:#?}", now.failed);
                let is_new = |one: &&Received| {
                    now.sent.contains_key(one.body()) && !before.sent.contains_key(one.body())
                };
                let new: Vec<&Received> = now.received.iter().filter(is_new).collect();
                let brokers: BTreeSet<&str> = new.iter().map(|one| one.text("broker")).collect();
                if new.len() < RATE || brokers.len() < 2 {
                    return Err(format!("{} messages from {brokers:?}", new.len()));
                }
            }
            Ok(())
        })
        .await;
    }

    /// Waits until the producers use no other broker. They take their queues in turn, so a run of sends shows that.
    async fn until_all_go_to(&self, broker: &Broker) {
        let elsewhere = |heard: &Heard| {
            heard.sent.values().filter(|sent| sent["broker"] != *broker.name).count()
        };
        // For each producer: how many sends went elsewhere, and how many it had made when the last of them was seen.
        let mut last = [(usize::MAX, 0); 2];
        heard("the producers have left a broker", &self.running, |now| {
            for (now, last) in now.iter().zip(&mut last) {
                if elsewhere(now) != last.0 {
                    *last = (elsewhere(now), now.sent.len());
                }
            }
            let have_left =
                now.iter().zip(&last).all(|(now, last)| now.sent.len() >= last.1 + RATE);
            if have_left { Ok(()) } else { Err(format!("{last:?}")) }
        })
        .await;
    }

    /// Ends the load, and waits until each group has received all that was sent. Returns how many that were.
    async fn end(mut self) -> usize {
        for clients in &mut self.running {
            clients.order(&["halt"]).await;
        }
        let last: Vec<Heard> = self.running.iter().map(Clients::heard).collect();
        let all = || self.former.iter().flatten().chain(&last);
        let failed: Vec<&String> = all().flat_map(|heard| &heard.failed).collect();
        assert!(failed.is_empty(), "{failed:#?}");
        let bodies = || all().flat_map(|heard| heard.sent.keys()).map(String::as_str);
        let sent: BTreeSet<&str> = bodies().collect();
        assert_eq!(sent.len(), bodies().count(), "bodies are unique");
        for (clients, former) in self.running.iter().zip(&self.former) {
            heard("a group has received every message", [clients], |now| {
                let received = former.iter().chain(now).flat_map(|heard| &heard.received);
                let received: BTreeSet<&str> = received.map(Received::body).collect();
                let missing = sent.difference(&received).count();
                if missing == 0 { Ok(()) } else { Err(format!("{missing} are missing")) }
            })
            .await;
        }
        sent.len()
    }
}
