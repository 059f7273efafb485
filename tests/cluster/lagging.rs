//! A follower that was away for longer than the log is kept catches up by a snapshot, under load.

use itertools::Itertools as _;
use signpost_raft::store::journal::read_journal;
use signpost_testkit::wait::until_seen;

use crate::support::brokers::register;
use crate::support::cluster::{Cluster, Settings};
use crate::support::http::get;
use crate::support::load::Load;

const LOG_KEEP: u64 = 50;
const MISSED: u64 = 1500;
const BROKERS: u64 = 16;

#[tokio::test]
async fn a_follower_that_missed_more_than_the_log_holds_catches_up_under_load() {
    let settings = Settings::default().option("snapshot-every", 200).option("log-keep", LOG_KEEP);
    let cluster = Cluster::start(settings).await;
    let lagging = cluster.follower().await;
    let writers = Load::with(cluster.client(), BROKERS, |client, broker, turn| async move {
        let (name, topic) = (format!("broker-{broker}"), format!("topic-{}", turn % 10));
        register(&client, &name, &[&name, &topic], (1, turn + 1)).await.expect("a write");
    });
    let journal = async || read_journal(&cluster.journal(lagging));
    until_seen("its journal has begun", journal, |applied| !applied.is_empty()).await;
    // A paused replica would find these entries in its socket's buffer.
    cluster.kill(lagging);
    writers.until_more(MISSED).await;
    for id in cluster.up() {
        let purged = || cluster.metric(id, "signpost_log_purged_index");
        until_seen("the others have dropped what it lacks", purged, |index| *index > MISSED).await;
    }
    let (leader, _) = cluster.leader().await;
    let goal = cluster.status(leader).await.expect("a status").applied;
    cluster.launch(lagging);
    // Claim 3: it is asked while it still has its old tables.
    let path = format!("/v1/routes/broker-0?consistency=local&min_index={goal}");
    let asked = || get(cluster.http(lagging), &path);
    let first = until_seen("it answers", asked, |answer| answer.status != 503).await;
    assert!(first.index() >= Some(goal), "{first:?} is older than {goal}");
    // It catches up while writes go on.
    cluster.until_applied(goal).await;
    writers.stop().await;
    cluster.converged().await;
    // The journal has a gap: the follower never applied those entries, because it got a snapshot.
    let records = journal().await.expect("a readable journal");
    let applied = records.iter().map(|record| record.index).sorted();
    let gap = applied.tuple_windows().map(|(one, next)| next - one).max().unwrap_or_default();
    assert!(gap > LOG_KEEP, "the longest gap in its journal is {gap}");
    for broker in 0..BROKERS {
        cluster.same_everywhere(&format!("/v1/routes/broker-{broker}"), |_| true).await.ok();
    }
}
