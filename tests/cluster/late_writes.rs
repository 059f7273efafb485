//! Claim 5: a late unregister with an old epoch removes nothing; a late PUT of the former process,
//! or from before its DELETE, changes nothing. This also holds after a failover, and after a restart of all replicas.

use signpost_client::Claim;
use signpost_client::types::Conflict;

use crate::support::brokers::{identity, register};
use crate::support::cluster::{Cluster, Settings};

#[tokio::test]
async fn late_writes_change_nothing() {
    // What guards against late writes has to be in the snapshots too.
    let settings = Settings::default().option("snapshot-every", 5).option("log-keep", 0);
    let cluster = Cluster::start(settings).await;
    let client = cluster.client();
    let put = async |claim, topic: &str| register(&client, "broker-a", &[topic], claim).await;
    let delete = async |(incarnation, seq), epoch| {
        let claim = Some(Claim { incarnation, seq });
        client.unregister(&identity("broker-a"), claim, Some(epoch)).await.map(|done| done.value)
    };
    let old = put((1, 1), "old").await.expect("registered").epoch;
    let same = put((1, 2), "topic").await.expect("other topics").epoch;
    assert_eq!(same, old, "a change of topics keeps the epoch");
    let present = put((2, 1), "topic").await.expect("the next process").epoch;
    assert!(present > old);
    let route = cluster.same_everywhere("/v1/routes/topic", |_| true).await.ok();

    for trouble in [Trouble::None, Trouble::Failover, Trouble::RestartOfAll] {
        trouble.make(&cluster).await;
        // The former process sends delayed PUTs, and a new one.
        for (seq, topic) in [(1, "old"), (2, "topic"), (9, "old")] {
            let refused = put((1, seq), topic).await.expect_err("superseded");
            assert_eq!(refused.conflict(), Some(Conflict::Superseded), "{refused}");
        }
        // A DELETE with the old epoch removes nothing even in the name of the present process.
        for claim in [(1, 10), (2, 2)] {
            let refused = delete(claim, old).await.expect_err("another registration is meant");
            let conflict = refused.conflict();
            std::assert_matches!(
                conflict,
                Some(Conflict::Moved | Conflict::Superseded),
                "{refused}"
            );
        }
        // A retry of what is registered is no change either.
        let retried = put((2, 1), "topic").await.expect("a retry");
        assert_eq!(retried.epoch, present);
        let after = cluster.same_everywhere("/v1/routes/topic", |seen| seen.status != 503).await;
        assert_eq!(after.content(), route.content(), "after {trouble:?}");
        assert_eq!(cluster.read(1, "/v1/routes/old").await.status, 404);
    }

    delete((2, 3), present).await.expect("its own goodbye");
    for trouble in [Trouble::None, Trouble::Failover, Trouble::RestartOfAll] {
        trouble.make(&cluster).await;
        // These PUTs have a seq from before the DELETE, and the DELETE's own seq.
        for seq in [1, 3] {
            let late = put((2, seq), "topic").await.expect_err("removed since");
            std::assert_matches!(late.status(), Some(409 | 410), "{late}");
        }
        let late = put((1, 2), "topic").await.expect_err("superseded");
        assert_eq!(late.conflict(), Some(Conflict::Superseded), "{late}");
        delete((2, 3), present).await.expect("already gone under that epoch");
        for id in cluster.ids() {
            let gone = cluster.read(id, "/v1/routes/topic").await;
            assert_eq!(gone.status, 404, "after {trouble:?}: {}", gone.text());
        }
    }
    // A write with a higher seq is accepted.
    let anew = put((2, 4), "topic").await.expect("a later write").epoch;
    assert!(anew > present);
    cluster.same_everywhere("/v1/routes/topic", |_| true).await.ok();
}

#[derive(Debug, Clone, Copy)]
enum Trouble {
    None,
    Failover,
    RestartOfAll,
}

impl Trouble {
    async fn make(self, cluster: &Cluster) {
        match self {
            Trouble::None => {}
            Trouble::Failover => {
                let leader = cluster.kill_leader().await;
                cluster.leader().await;
                cluster.start_replica(leader).await;
            }
            Trouble::RestartOfAll => {
                cluster.kill_all();
                cluster.start_all().await;
                cluster.leader().await;
            }
        }
    }
}
