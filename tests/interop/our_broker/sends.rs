//! Messages that have an order, or come later.

use std::collections::BTreeMap;
use std::time::Duration;

use super::Side;
use crate::support::stock::clients::heard;

/// Delay level 2 of the broker.
const DELAY: Duration = Duration::from_secs(2);

/// Ordered and delayed messages. Those of other kinds are looked at as a whole in `whole.rs`; here they are
/// sent for the tools.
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
    let got = heard("all of the ordered are received", &[clients], |all| {
        let got = all[0].of(&group, &topic);
        if got.len() >= 61 { Ok(got) } else { Err(format!("{}", got.len())) }
    })
    .await;
    let mut shards: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for one in got.iter().filter(|one| one.body().starts_with("shard")) {
        let (shard, number) = one.body().split_once('-').expect("two parts");
        shards.entry(shard).or_default().push(number);
    }
    let in_order: Vec<String> = (0..20).map(|n| n.to_string()).collect();
    assert_eq!(shards.len(), 3);
    assert!(shards.values().all(|numbers| *numbers == in_order), "{shards:?}");
    clients.order(&["hush", &group]).await;
}

/// Comes when it is due and not before, and has its own topic.
async fn delayed(side: &mut Side) {
    let (topic, group) = (side.named("kinds"), side.named("kinds-group"));
    let clients = &mut side.clients;
    let begun = tokio::time::Instant::now();
    clients.order(&["delayed", &topic, "2", "late"]).await;
    let late = heard("the delayed one is received", &[clients], |all| {
        let found = all[0].of(&group, &topic).into_iter().find(|got| got.body() == "late");
        found.ok_or_else(String::new)
    })
    .await;
    let took = late.at - begun;
    assert!(took >= DELAY, "it came after {took:?}");
    eprintln!("{}: delayed by {DELAY:?}, came after {took:?}", side.name);
}
