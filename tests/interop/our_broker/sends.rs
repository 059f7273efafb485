//! Ordered and delayed messages.

use std::time::Duration;

use super::Side;
use crate::support::stock::clients::Received;

/// Delay level 2 of the broker.
const DELAY: Duration = Duration::from_secs(2);

/// Checks ordered and delayed messages. `whole.rs` checks the other kinds byte for byte; here they are
/// sent only so that `tools.rs` can query them.
pub(super) async fn all_kinds(side: &mut Side) {
    let (topic, group) = (side.named("kinds"), side.named("kinds-group"));
    let clients = &mut side.clients;
    clients.order(&["sync", &topic, "TagA", "key-sync-3", "sync-3"]).await;
    clients.order(&["batch", &topic, "TagB", "batched", "10"]).await;
    clients.listen(&group, &topic).await;
    ordered(side).await;
    delayed(side).await;
}

/// Three shards; each arrives in its order at an orderly consumer.
async fn ordered(side: &mut Side) {
    let (topic, group) = (side.named("ordered"), side.named("ordered-group"));
    let clients = &mut side.clients;
    clients.order(&["sync", &topic, "x", "x", "makes the topic"]).await;
    clients.order(&["listen", &group, &topic, "*", "2", "orderly"]).await;
    for shard in ["0", "1", "2"] {
        clients.order(&["ordered", &topic, shard, &format!("shard{shard}"), "20"]).await;
    }
    let got = clients.received(&group, &topic, |got| got.len() >= 61).await;
    for shard in ["shard0-", "shard1-", "shard2-"] {
        let numbers = Vec::from_iter(got.iter().filter_map(|one| one.body().strip_prefix(shard)));
        assert_eq!(numbers, Vec::from_iter((0..20).map(|n| n.to_string())), "{shard}");
    }
    clients.order(&["hush", &group]).await;
}

/// A delayed message does not come before it is due, and arrives under the topic that it was sent to.
async fn delayed(side: &mut Side) {
    let (topic, group) = (side.named("kinds"), side.named("kinds-group"));
    let clients = &mut side.clients;
    let begun = tokio::time::Instant::now();
    clients.order(&["delayed", &topic, "2", "late"]).await;
    let arrival = |got: &[Received]| Some(got.iter().find(|one| one.body() == "late")?.at);
    let got = clients.received(&group, &topic, |got| arrival(got).is_some()).await;
    let took = arrival(&got).expect("it has come") - begun;
    assert!(took >= DELAY, "it came after {took:?}");
    eprintln!("{}: delayed by {DELAY:?}, came after {took:?}", side.name);
}
