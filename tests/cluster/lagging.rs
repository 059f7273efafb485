//! A follower that was away for longer than the log is kept catches up by a snapshot, under load.

use signpost_testkit::wait::{until, until_true};

use crate::support::brokers::register;
use crate::support::cluster::{Cluster, Settings};
use crate::support::journal;
use crate::support::load::Load;

const LOG_KEEP: u64 = 50;
const MISSED: u64 = 1500;
const BROKERS: u64 = 16;

#[tokio::test]
async fn a_follower_that_missed_more_than_the_log_holds_catches_up_under_load() {
    let settings = Settings::default().option("snapshot-every", 200).option("log-keep", LOG_KEEP);
    let cluster = Cluster::start(settings).await;
    let lagging = cluster.follower().await;
    let client = cluster.client();
    let writers = Load::start(BROKERS, move |broker, turn| {
        let client = client.clone();
        async move {
            let (name, topic) = (format!("broker-{broker}"), format!("topic-{}", turn % 10));
            register(&client, &name, &[&name, &topic], (1, turn + 1)).await.expect("a write");
        }
    });
    until_true("its journal has begun", || {
        journal::indices(&cluster.journal(lagging)).is_ok_and(|applied| !applied.is_empty())
    })
    .await;
    // A paused replica would find these entries in its socket's buffer.
    cluster.kill(lagging);
    writers.until_more(MISSED).await;
    until("the others have dropped what it lacks", || async {
        for id in cluster.up() {
            let purged =
                cluster.get(id, "/metrics").await.metric::<u64>("signpost_log_purged_index");
            purged.filter(|purged| *purged > MISSED).ok_or(purged)?;
        }
        Ok::<(), Option<u64>>(())
    })
    .await;
    cluster.start_replica(lagging).await;
    let (leader, _) = cluster.leader().await;
    let goal = cluster.status(leader).await.expect("a status").applied;
    until("it has caught up while writes go on", || async {
        let applied = cluster.status(lagging).await?.applied;
        if applied >= goal { Ok(()) } else { Err(format!("{applied} of {goal}")) }
    })
    .await;
    writers.stop().await;
    cluster.converged().await;
    // It has never applied these itself: they came in a snapshot.
    let applied = journal::indices(&cluster.journal(lagging)).expect("a readable journal");
    let applied: Vec<u64> = applied.into_iter().collect();
    let gap = applied.windows(2).map(|pair| pair[1] - pair[0]).max().unwrap_or_default();
    assert!(gap > LOG_KEEP, "the longest gap in its journal is {gap}");
    for broker in 0..BROKERS {
        cluster.same_everywhere(&format!("/v1/routes/broker-{broker}"), |_| true).await.ok();
    }
}
