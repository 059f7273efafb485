//! Commands that are proposed at the same time go into the log in batches.

use futures_util::future::{FutureExt as _, join_all, join3};
use signpost_raft::replica::ProposeError;

use crate::cluster::{Cluster, leader, propose, soon, until};
use crate::machine::SLOW;
use crate::membership::take_over;

#[tokio::test]
async fn each_command_of_a_batch_gets_its_own_outcome() {
    let (_cluster, nodes) = Cluster::of([1, 2, 3]).simulated().await;
    let lead = leader(&nodes).await;
    // These are more commands than one batch and the queue for the next batch can hold.
    let words: Vec<String> = (0..600).map(|number| format!("word {number}")).collect();
    let outcomes = join_all(words.iter().map(|word| lead.propose(word))).await;
    let applied = lead.words().words;
    for (word, outcome) in words.iter().zip(outcomes) {
        let outcome = outcome.expect("it is acknowledged");
        assert_eq!(applied.get(&outcome.index), Some(word));
        assert_eq!(outcome.outcome, applied.range(..=outcome.index).count() as u64);
    }
}

#[tokio::test]
async fn a_batch_that_is_not_committed_keeps_no_later_command_out_of_the_log() {
    let (cluster, nodes) = Cluster::patient([1, 2, 3]).simulated().await;
    let lead = leader(&nodes).await;
    cluster.stall_disks_except(lead);
    let last_index = || lead.replica.log_counters().last_index;
    let before = last_index();
    let later = async {
        until("the first command is appended", || last_index() > before).await;
        lead.propose("later").await
    };
    tokio::select! {
        first = lead.propose("first") => panic!("no quorum has synced it: {first:?}"),
        later = later => panic!("no quorum has synced it: {later:?}"),
        () = until("the later command is appended", || last_index() > before + 1) => {}
    }
}

#[tokio::test]
async fn beyond_the_limit_a_command_is_refused_unless_it_has_no_deadline() {
    let mut cluster = Cluster::patient([1, 2, 3]);
    cluster.common.proposals_max = 1;
    let (_cluster, nodes) = cluster.simulated().await;
    let lead = leader(&nodes).await;
    let patient = lead.replica.propose_until_known("patient".into(), None);
    let mut all = Box::pin(join3(lead.propose("first"), lead.propose("second"), patient));
    assert_eq!(lead.while_paused(|| all.as_mut().now_or_never()), None);
    let (first, second, patient) = all.await;
    first.expect("it has the only place");
    assert_eq!(second, Err(ProposeError::Overloaded));
    patient.expect("it has waited for that place");
    assert_eq!(lead.values(), ["before", "first", "patient"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn who_has_an_answer_finds_it_in_the_tables() {
    let (_cluster, nodes) = Cluster::patient([1]).simulated().await;
    for count in 2..=101 {
        let written = nodes[0].propose(SLOW).await.expect("committed");
        let published = nodes[0].words();
        assert!(published.applied >= written.index, "{written:?} was answered first");
        assert_eq!((&*published.words[&written.index], written.outcome), (SLOW, count));
    }
}

#[tokio::test]
async fn a_command_of_an_earlier_term_is_refused_although_the_same_replica_leads_again() {
    let (_cluster, nodes) = Cluster::patient([1, 2, 3]).simulated().await;
    let lead = leader(&nodes).await;
    let other = nodes.iter().find(|node| node.id() != lead.id()).expect("three replicas");
    let earlier = lead.replica.status().term;
    take_over(lead, other).await;
    propose([other], "between").await;
    assert_eq!(lead.propose("no").await, Err(ProposeError::NotLeader { leader: Some(other.id()) }));
    take_over(other, lead).await;
    propose([lead], "again").await;
    let (late, current, any) = tokio::join!(
        lead.replica.propose_until_known("late".into(), Some(earlier)),
        lead.replica.propose("current".into(), Some(lead.replica.status().term), soon()),
        lead.propose("any"),
    );
    assert_eq!(late, Err(ProposeError::NotLeader { leader: None }));
    assert_eq!(lead.replica.propose("late".into(), Some(earlier), soon()).await, late);
    assert_eq!(current.expect("its own term").index + 1, any.expect("the same batch").index);
    assert_eq!(lead.values(), ["before", "between", "again", "current", "any"]);
}
