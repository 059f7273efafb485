//! A replica that is started again serves local reads with no peer up, marked as such, and refuses
//! linearizable ones.

use crate::support::brokers::register;
use crate::support::cluster::{Cluster, Settings};

#[tokio::test]
async fn a_lone_replica_serves_local_reads() {
    let cluster = Cluster::start(Settings::default()).await;
    register(&cluster.client(), "broker-a", &["topic"], (1, 1)).await.expect("registered");
    let local = "/v1/routes/topic?consistency=local";
    cluster.note_committed().await;
    let before = cluster.same_everywhere(local, |_| true).await.ok();
    for id in cluster.ids() {
        cluster.kill_all();
        cluster.launch(id);
        let alone = cluster.same_everywhere(local, |seen| seen.status != 503).await;
        assert_eq!(alone.content(), before.content(), "replica {id}, alone");
        let ahead = format!("{local}&min_index={}", before.index().expect("an index") + 1000);
        let (refused, ahead) =
            tokio::join!(cluster.get(id, "/v1/routes/topic"), cluster.get(id, &ahead));
        assert_eq!(refused.status, 503, "{}", refused.text());
        assert_eq!(ahead.status, 503, "it has not got that far: {}", ahead.text());
    }
}

#[tokio::test]
async fn a_lone_replica_is_ready_after_a_while_without_a_leader() {
    let cluster = Cluster::start(Settings::default()).await;
    cluster.note_committed().await;
    // One that remembers another as its leader: the worse case.
    let id = cluster.follower().await;
    cluster.kill_all();
    cluster.launch(id);
    cluster.ready(id).await;
    assert_eq!(cluster.get(id, "/readyz?quorum").await.status, 503);
}
