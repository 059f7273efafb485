//! Consumer groups in cluster mode.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};
use signpost_remoting::request;
use signpost_testkit::wait::until_seen;

use super::Side;
use super::ours::{NAME, Ours};
use crate::support::cluster::Cluster;
use crate::support::stock::clients::{Clients, Heard, Received, heard};

const MESSAGES: usize = 80;

/// The messages that a group's members have received, and whose bodies begin with `prefix`.
fn given(all: &[Heard], group: &str, topic: &str, prefix: &str) -> Vec<Received> {
    let got = all.iter().flat_map(|one| one.of(group, topic));
    got.filter(|one| one.body().starts_with(prefix)).collect()
}

/// The distinct bodies that begin with `prefix`.
fn bodies<'a>(got: &'a [Received], prefix: &str) -> BTreeSet<&'a str> {
    got.iter().map(Received::body).filter(|body| body.starts_with(prefix)).collect()
}

async fn send(client: &mut Clients, topic: &str, prefix: &str, count: usize) {
    // Each command sends five messages to the next queue, because sixteen commands are quicker than eighty.
    for n in 0..count.div_ceil(5) {
        client.order(&["ordered", topic, &n.to_string(), &format!("{prefix}-{n}"), "5"]).await;
    }
}

/// Two members share the queues and read each message once; when one dies the other has them all.
pub(super) async fn quiet_and_takeover(side: &mut Side, cluster: &Cluster) {
    let (topic, group) = (side.named("shared"), side.named("shared-group"));
    let (home, one) = (cluster.directory(&side.named("two")), &mut side.clients);
    let mut two = Clients::start(side.version, &cluster.namesrv_addr(), &home).await;
    one.order(&["sync", &topic, "x", "x", "makes the topic"]).await;
    for client in [&mut *one, &mut two] {
        client.listen(&group, &topic).await;
    }
    let received = async |members: &[&Clients], prefix: &str, count: usize| {
        let has_all = |all: &[Heard]| {
            let got = given(all, &group, &topic, prefix);
            if bodies(&got, "").len() == count { Ok(got) } else { Err(got.len().to_string()) }
        };
        heard(&format!("all of {prefix} are received"), members.iter().copied(), has_all).await
    };
    // Send probes until each member has half of the queues.
    for round in 1.. {
        let prefix = format!("probe{round}");
        send(one, &topic, &prefix, 20).await;
        received(&[one, &two], &prefix, 20).await;
        let shares = [&*one, &two].map(|of| bodies(&of.heard().of(&group, &topic), &prefix).len());
        if shares == [10, 10] {
            break;
        }
        assert!(round < 50, "the queues are never shared out evenly: {shares:?}");
    }
    send(one, &topic, "quiet", MESSAGES).await;
    let got = received(&[one, &two], "quiet", MESSAGES).await;
    assert_eq!(got.len(), MESSAGES, "exactly once: {got:?}");

    drop(two);
    send(one, &topic, "after", MESSAGES).await;
    received(&[one], "after", MESSAGES).await;

    // A consumer gets only the tags that it has subscribed to.
    let (topic, group) = (side.named("tagged"), side.named("tagged-group"));
    let clients = &mut side.clients;
    clients.order(&["listen", &group, &topic, "A || B", "2", "concurrently"]).await;
    for (n, tag) in ["A", "C", "B", "C", "A"].into_iter().enumerate() {
        clients.order(&["sync", &topic, tag, "k", &format!("{tag}{n}")]).await;
    }
    let got = clients.received(&group, &topic, |got| bodies(got, "").len() >= 3).await;
    assert_eq!(bodies(&got, ""), ["A0", "B2", "A4"].into());
}

/// A message that cannot be consumed comes again as often as it may, and is then a dead letter.
pub(super) async fn failures(side: &mut Side, broker: &Ours) {
    let (topic, group) = (side.named("failing"), side.named("failing-group"));
    let clients = &mut side.clients;
    clients.listen(&group, &topic).await;
    clients.order(&["sync", &topic, "x", "poison-key", "poison"]).await;
    clients.order(&["sync", &topic, "x", "x", "healthy"]).await;
    let is_poison = |one: &&Received| one.body() == "poison";
    let all =
        clients.received(&group, &topic, |got| got.iter().filter(is_poison).count() >= 3).await;
    let got: Vec<_> = all.iter().filter(is_poison).collect();
    let retries: Vec<_> = got.iter().map(|one| one.said["retries"].as_i64()).collect();
    assert_eq!(retries, [Some(0), Some(1), Some(2)]);
    let ids: BTreeSet<_> = got.iter().map(|one| one.text("id")).collect();
    assert_eq!(ids.len(), 1, "it keeps its id");
    let dead = broker.first(&format!("%DLQ%{group}")).await;
    assert_eq!((dead.body.as_ref(), dead.reconsume_times), (&b"poison"[..], 3));
    assert_eq!(dead.property("KEYS"), Some("poison-key"));
    assert_eq!(dead.property("RETRY_TOPIC"), Some(&*topic));
    clients.received(&group, &topic, |got| !bodies(got, "healthy").is_empty()).await;
    assert_eq!(given(&[clients.heard()], &group, &topic, "healthy").len(), 1);
}

/// The group's last member leaves; what it has consumed is known to the broker, and on disk.
pub(super) async fn leave_with_offsets(side: &mut Side, broker: &Ours, cluster: &Cluster) {
    let (topic, group) = (side.named("shared"), side.named("shared-group"));
    let mut ends = BTreeMap::new();
    for queue in ["0", "1", "2", "3"] {
        let fields = [("topic", &*topic), ("queueId", queue), ("consumerGroup", &*group)];
        let end = broker.offset(request::GET_MAX_OFFSET, &fields[..2]).await.expect("an end");
        let known = || broker.offset(request::QUERY_CONSUMER_OFFSET, &fields);
        until_seen("what was consumed is known to the broker", known, |known| *known == end).await;
        ends.insert(queue, end);
    }
    side.clients.order(&["hush", &group]).await;
    let read = || tokio::fs::read_to_string(cluster.path(NAME).join("consumerOffset.json"));
    let has_them = |file: &String| {
        let table: Value = serde_json::from_str(file).expect("JSON");
        table["offsetTable"][format!("{topic}@{group}")] == json!(ends)
    };
    // One-way commits are written within 5 s.
    until_seen("the group's offsets are on disk", read, has_them).await;
}

/// After the broker's kill -9 the group goes on where it was, and reads nothing again.
pub(super) async fn go_on(side: &mut Side) {
    let (topic, group) = (side.named("shared"), side.named("shared-group"));
    let clients = &mut side.clients;
    let before = clients.heard().of(&group, &topic).len();
    clients.listen(&group, &topic).await;
    send(clients, &topic, "later", MESSAGES).await;
    let got = clients.received(&group, &topic, |got| bodies(got, "later").len() == MESSAGES).await;
    assert_eq!(bodies(&got[before..], ""), bodies(&got, "later"), "nothing is read again");
}
