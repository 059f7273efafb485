//! Three empty replicas become one cluster, in every start order, with pauses between.

use std::collections::BTreeSet;
use std::time::Duration;

use signpost_testkit::wait::{throughout, until, until_true};

use crate::support::brokers::register;
use crate::support::cluster::{Cluster, Settings};

/// Longer than the interval at which an empty replica probes its peers, and longer than an election.
const PAUSE: Duration = Duration::from_millis(600);

#[tokio::test]
async fn any_start_order_makes_one_cluster() {
    for order in [[1, 2, 3], [1, 3, 2], [2, 1, 3], [2, 3, 1], [3, 1, 2], [3, 2, 1]] {
        let cluster = Cluster::prepare(Settings::default()).await;
        for (started, id) in order.into_iter().enumerate() {
            cluster.launch(id);
            until(&format!("replica {id} serves"), || cluster.status(id)).await;
            if started < 2 {
                // However long the last one takes, the others wait for it.
                throughout(PAUSE, async || {
                    for id in cluster.up() {
                        let status = cluster.status(id).await.expect("it serves");
                        assert_eq!((status.cluster, &*status.role), (None, "waiting"), "{order:?}");
                    }
                })
                .await;
            }
        }
        cluster.start_all().await;
        register(&cluster.client(), "broker-a", &["topic"], (1, 1)).await.expect("registered");
        cluster.same_everywhere("/v1/routes/topic", |_| true).await.ok();

        let mut uuids = BTreeSet::new();
        for id in cluster.ids() {
            let status = cluster.status(id).await.expect("a status");
            let members: Vec<(u64, &str)> =
                status.members.iter().map(|member| (member.id, &*member.role)).collect();
            assert_eq!(members, [(1, "voter"), (2, "voter"), (3, "voter")], "{order:?}");
            let disks = BTreeSet::from_iter(status.members.iter().map(|member| &member.disk_id));
            assert_eq!(disks.len(), 3, "{disks:?}");
            uuids.insert(status.cluster.expect("bootstrapped"));
        }
        assert_eq!(uuids.len(), 1, "{order:?}: {uuids:?}");
        let logs = || cluster.ids().into_iter().map(|id| cluster.log(id)).collect::<String>();
        until_true("it is logged", || logs().contains("bootstrapped the cluster")).await;
        assert_eq!(logs().matches("bootstrapped the cluster").count(), 1, "{order:?}");
    }
}
