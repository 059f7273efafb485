//! Stock producers and push consumers, which do one thing after the other as they are told.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use serde_json::Value;
use signpost_client::types::SigningKey;
use signpost_local::log::tail;
use signpost_testkit::wait::{PATIENCE, until, until_within};
use tokio::process::{Child, ChildStdin};
use tokio::sync::watch;
use tokio::time::{Instant, timeout};

use super::Version;
use super::java::{Memory, java};
use super::program::{Program, next_object, tell};

/// How long consumers may take to receive a message. A rebalance takes a moment, but it gives the subscription a new
/// version too. The client tells the broker by a heartbeat of its own, and skips that one when another
/// of its heartbeats is under way (`RebalancePushImpl.messageQueueChanged`,
/// `sendHeartbeatToAllBrokerWithLock`, 4.9 and 5.x). Then its pulls get `SUBSCRIPTION_NOT_LATEST` until the next heartbeat,
/// 30 s later, and are tried again 3 s after that.
pub(crate) const RECEIVED_WITHIN: Duration = Duration::from_secs(60);

const MEMORY: Memory = Memory { heap_mib: 128, direct_mib: 128 };

/// A message that a consumer was given, and when the test learned of it.
#[derive(Debug, Clone)]
pub(crate) struct Received {
    /// What `java/Exchange.java` or `java/Traffic.java` says of it.
    pub(crate) said: Value,
    pub(crate) at: Instant,
}

impl Received {
    /// Its body; or its keys if it has the tag `whole`, whose bodies may not be printable.
    pub(crate) fn body(&self) -> &str {
        self.text("received")
    }

    pub(crate) fn text(&self, name: &str) -> &str {
        self.said[name].as_str().unwrap_or_default()
    }
}

#[derive(Debug, Default, Clone)]
pub(crate) struct Heard {
    /// Answers to sends, by body.
    pub(crate) sent: BTreeMap<String, Value>,
    /// Messages in the order they came.
    pub(crate) received: Vec<Received>,
    /// What could not be sent or done, after the client's own retries.
    pub(crate) failed: Vec<String>,
    done: u64,
    ended: bool,
}

impl Heard {
    /// What a group was given of a topic.
    pub(crate) fn of(&self, group: &str, topic: &str) -> Vec<Received> {
        let meant = |one: &&Received| one.text("group") == group && one.text("topic") == topic;
        self.received.iter().filter(meant).cloned().collect()
    }

    fn note(&mut self, said: Value) {
        if let Some(body) = said["sent"].as_str() {
            self.sent.insert(body.to_owned(), said);
        } else if said["received"].is_string() {
            self.received.push(Received { said, at: Instant::now() });
        } else if said["failed"].is_string() {
            self.failed.push(said.to_string());
        } else if said.get("done").is_some() {
            self.done += 1;
        }
    }
}

/// What [`Clients::start_pair`] starts its producer and consumer with.
pub(crate) struct PairOptions<'a> {
    /// The name servers, or `http://` and an address server.
    pub(crate) name_servers: &'a str,
    pub(crate) topic: &'a str,
    /// The name of their groups.
    pub(crate) group: &'a str,
    /// The time between two looks at the route.
    pub(crate) route_interval: Duration,
    /// A name for the messages, if several instances take over the groups from each other.
    pub(crate) instance: Option<&'a str>,
    /// Both sign their requests with this key.
    pub(crate) key: Option<&'a SigningKey>,
}

impl<'a> PairOptions<'a> {
    pub(crate) fn new(name_servers: &'a str, topic: &'a str, group: &'a str) -> Self {
        // The default is 30 s. More frequent route requests give a fault more chances to show.
        let route_interval = Duration::from_secs(1);
        Self { name_servers, topic, group, route_interval, instance: None, key: None }
    }
}

/// One JVM with a producer and push consumers. Dropping this kills the JVM, as kill -9 does.
#[derive(Debug)]
pub(crate) struct Clients {
    stdin: ChildStdin,
    heard: watch::Receiver<Heard>,
    orders: u64,
    /// Only held: dropping it kills the program.
    _child: Child,
}

impl Clients {
    /// A producer, and as many consumers as it is told to start, with their own directory `home`.
    pub(crate) async fn start(version: Version, name_servers: &str, home: &Path) -> Self {
        let mut command = java(version, home, MEMORY, "signpost.stock.Exchange").await;
        command.arg(name_servers);
        Self::launch(command, home).await
    }

    /// A producer and a consumer of one topic.
    pub(crate) async fn start_pair(
        version: Version,
        options: PairOptions<'_>,
        home: &Path,
    ) -> Self {
        let PairOptions { name_servers, topic, group, route_interval, instance, key } = options;
        let mut command = java(version, home, MEMORY, "signpost.stock.Traffic").await;
        command.args([name_servers, topic, group]);
        command.arg(route_interval.as_millis().to_string()).args(instance);
        if let Some(key) = key {
            command.env("ACCESS_KEY", &key.access_key).env("SECRET_KEY", key.secret_key.reveal());
        }
        Self::launch(command, home).await
    }

    async fn launch(command: Command, home: &Path) -> Self {
        let program = Program::start(command, &home.join("clients.log")).await;
        let Program { stdin, mut stdout, log, child } = program;
        let (telling, heard) = watch::channel(Heard::default());
        tokio::spawn(async move {
            while let Some(said) = next_object(&mut stdout).await {
                telling.send_modify(|heard| heard.note(said));
            }
            if !telling.is_closed() {
                eprintln!("ended: {}:\n{}", log.display(), tail(&log));
            }
            telling.send_modify(|heard| heard.ended = true);
        });
        Self { stdin, heard, orders: 0, _child: child }
    }

    /// Makes a pair send `rate` messages a second from this many threads, until the order `halt`.
    pub(crate) async fn start_load(&mut self, rate: usize, senders: usize) {
        tell(&mut self.stdin, &format!("load\t{rate}\t{senders}")).await;
    }

    /// Gives an order and waits until it is carried out.
    pub(crate) async fn order(&mut self, words: &[&str]) {
        tell(&mut self.stdin, &words.join("\t")).await;
        self.orders += 1;
        until(&format!("stock clients carry out {words:?}"), || async {
            let heard = self.heard.borrow();
            assert!(!heard.ended, "the stock clients have ended");
            if heard.done >= self.orders { Ok(()) } else { Err(heard.failed.clone()) }
        })
        .await;
    }

    /// Ends the JVM at once, and returns all that it has said.
    pub(crate) async fn end(self) -> Heard {
        let Self { stdin, mut heard, _child, .. } = self;
        drop(stdin);
        let ended = timeout(PATIENCE, heard.wait_for(|heard| heard.ended)).await;
        ended.expect("it ends with its stdin").expect("its end is told").clone()
    }

    pub(crate) fn heard(&self) -> Heard {
        self.heard.borrow().clone()
    }

    /// The answer to the send of this body.
    pub(crate) fn sent(&self, body: &str) -> Value {
        let heard = self.heard.borrow();
        let answer = heard.sent.get(body).cloned();
        answer.unwrap_or_else(|| panic!("{body} was not sent: {:?}", heard.failed))
    }

    /// Starts a concurrent consumer of all messages of a topic, which allows two retries.
    pub(crate) async fn listen(&mut self, group: &str, topic: &str) {
        self.order(&["listen", group, topic, "*", "2", "concurrently"]).await;
    }

    /// Waits until a group was given what is wished of a topic, and returns all that it was given.
    pub(crate) async fn received(
        &self,
        group: &str,
        topic: &str,
        is_wanted: impl Fn(&[Received]) -> bool,
    ) -> Vec<Received> {
        heard(&format!("{group} receives what is expected of {topic}"), [self], |all| {
            let got = all[0].of(group, topic);
            let seen = format!("{} messages; failed: {:?}", got.len(), all[0].failed);
            if is_wanted(&got) { Ok(got) } else { Err(seen) }
        })
        .await
    }

    /// Waits until these clients have received all that any of `senders` has sent.
    pub(crate) async fn receive_all_of(&self, senders: &[&Self]) {
        until_within(RECEIVED_WITHIN, "every message sent is received", || async {
            let heard = self.heard.borrow();
            assert!(!heard.ended, "the stock clients have ended");
            let received: BTreeSet<&str> = heard.received.iter().map(Received::body).collect();
            let sent: Vec<_> = senders.iter().map(|sender| sender.heard.borrow()).collect();
            let sent = sent.iter().flat_map(|heard| heard.sent.keys());
            let missing = sent.filter(|body| !received.contains(body.as_str())).count();
            if missing == 0 { Ok(()) } else { Err(missing) }
        })
        .await;
    }
}

/// Waits until all these clients together have heard what is wished.
pub(crate) async fn heard<'a, T>(
    what: &str,
    clients: impl IntoIterator<Item = &'a Clients> + Clone,
    mut wished: impl FnMut(&[Heard]) -> Result<T, String>,
) -> T {
    until_within(RECEIVED_WITHIN, what, || {
        let all: Vec<Heard> = clients.clone().into_iter().map(Clients::heard).collect();
        std::future::ready(wished(&all))
    })
    .await
}
