//! A vote counts only when it is durable (Raft paper, figure 2). A voter that forgot its vote in a power cut could vote
//! a second time in the same term.

use std::time::Duration;

use signpost_raft::status::Role;
use signpost_testkit::wait::throughout;

use crate::cluster::{Cluster, take_leader};

/// The time of several elections.
const ELECTIONS: Duration = Duration::from_secs(3);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nobody_is_elected_by_votes_that_are_not_durable() {
    let (cluster, mut nodes) = Cluster::of([1, 2, 3]).simulated().await;
    let lead = take_leader(&mut nodes).await;
    cluster.stall_disks_except(&lead);
    lead.stop().await;

    throughout(ELECTIONS, || async {
        for node in &nodes {
            let status = node.replica.status();
            assert_ne!(status.role, Role::Leader, "elected by a vote that may be lost: {status:?}");
        }
    })
    .await;
}
