//! Replaces a leader at once when its process has ended, without waiting for an election timeout.
//!
//! ```text
//! its connections close (contact) ─▶ its port refuses, or another process of it answers
//!     ─▶ ask the other voters, each of which finds out for itself ─▶ a quorum agrees (rules)
//!     ─▶ the voter with the longest log stands for election, in spite of leases
//! ```
//!
//! In openraft, the message of a leadership transfer lets a replica stand in spite of leases. A replica sends that
//! message to itself, with the vote that it held when the leader's connections closed. Logs and votes are checked as
//! in any election, and no read relies on leases. So a wrong finding can cost availability, but never data.
//!
//! A frozen leader or a lost host refuses no connection. The election timeout finds them.

mod rules;

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use openraft::raft::TransferLeaderRequest;
use tokio::time::{Instant, sleep, timeout_at};

use self::rules::{Candidacy, Finding, decide};
use crate::contact::LostLeader;
use crate::peer::dial::DialError;
use crate::peer::message::{PeerRequest, PeerResponse};
use crate::shared::Core;
use crate::types::{LogId, Membership, State, Vote};

/// A process that ends closes its connections before its port. So the port may accept a connection for a moment.
const REDIAL_INTERVAL: Duration = Duration::from_millis(1);

/// How long to wait for the other voters when a quorum has answered.
const LATE_ANSWERS: Duration = Duration::from_millis(20);

/// Replaces each leader that is lost.
pub(crate) async fn run(core: Arc<Core>) {
    let mut losses = core.contact.lost();
    loop {
        let lost = *losses.borrow_and_update();
        if let Some(lost) = lost {
            replace(&core, &lost).await;
        }
        if losses.changed().await.is_err() {
            return;
        }
    }
}

/// The last log id and the effective membership, or `None` if the replica no longer holds this vote.
async fn view(core: &Core, vote: Vote) -> Option<(Option<LogId>, Membership)> {
    let read = move |state: &State| {
        let membership = state.membership_state.effective().membership();
        (*state.vote_ref() == vote).then(|| (state.log_ids.last().copied(), membership.clone()))
    };
    core.read_state(read).await.flatten()
}

/// Finds out whether the leader's process has ended, and what the other voters find. Stands for election if the rules
/// choose this replica.
async fn replace(core: &Core, lost: &LostLeader) {
    let me = core.node_id();
    let Finding::Gone(last) = find(core, lost).await else { return };
    let Some((_, membership)) = view(core, lost.vote).await else { return };
    let configs = membership.get_joint_config();
    let leader = lost.vote.leader_id.voted_for;
    let mut findings = BTreeMap::from([(me, Finding::Gone(last)), (leader, Finding::NotGone)]);
    let deadline = Instant::now() + core.config.election_timeout_max;
    let mut asked: FuturesUnordered<_> = membership
        .voter_ids()
        .filter(|id| !findings.contains_key(id))
        .filter_map(|id| Some((id, membership.get_node(&id)?)))
        .map(|(id, peer)| async move {
            let request = PeerRequest::LeaderGone { vote: lost.vote };
            match core.calls.request(id, peer, &request, deadline).await {
                Ok(PeerResponse::LeaderGone { last }) => (id, Finding::Gone(last)),
                _ => (id, Finding::NotGone),
            }
        })
        .collect();
    let candidacy = loop {
        match decide(me, configs, &findings, false) {
            Candidacy::Undecided => {}
            decided => break decided,
        }
        let has_quorum = decide(me, configs, &findings, true) == Candidacy::Stand;
        let until = if has_quorum { Instant::now() + LATE_ANSWERS } else { deadline };
        match timeout_at(until, asked.next()).await {
            Ok(Some((id, finding))) => findings.insert(id, finding),
            Ok(None) | Err(_) => break decide(me, configs, &findings, true),
        };
    };
    if candidacy != Candidacy::Stand || !core.contact.is_still(lost) {
        tracing::info!(
            leader,
            "the leader has closed its connections to this replica, which waits for the next leader"
        );
        return;
    }
    tracing::info!(leader, "the leader's process has ended: this replica stands for election");
    let transfer = TransferLeaderRequest::new(lost.vote, me, last);
    match core.raft.handle_transfer_leader(transfer).await {
        Ok(Ok(())) => {}
        Ok(Err(error)) => tracing::debug!(%error, "this replica does not stand for election"),
        Err(error) => tracing::debug!(%error, "this replica is stopping"),
    }
}

/// Answers another voter, which has found that the process of the leader with this vote has ended.
pub(crate) async fn answer(core: &Core, vote: Vote) -> PeerResponse {
    let mut losses = core.contact.lost();
    let is_same = |lost: &Option<LostLeader>| lost.is_some_and(|lost| lost.vote == vote);
    // The connections close one after the other, and what has arrived over them is written to the disk first. So the
    // leader may be heard once more after a first loss.
    let deadline = Instant::now() + core.config.election_timeout_min / 2;
    loop {
        let seen = async { *losses.wait_for(is_same).await.ok()? };
        let Ok(Some(lost)) = timeout_at(deadline, seen).await else {
            return PeerResponse::LeaderNotGone;
        };
        match find(core, &lost).await {
            Finding::Gone(last) => return PeerResponse::LeaderGone { last },
            Finding::NotGone if core.contact.is_still(&lost) => {
                return PeerResponse::LeaderNotGone;
            }
            Finding::NotGone => {}
        }
    }
}

/// What this replica itself finds about a leader that has closed its connections.
async fn find(core: &Core, lost: &LostLeader) -> Finding {
    if !has_ended(core, lost).await {
        return Finding::NotGone;
    }
    // This leader, or a new one, may have been heard meanwhile.
    match view(core, lost.vote).await {
        Some((last, _)) if core.contact.is_still(lost) => Finding::Gone(last),
        _ => Finding::NotGone,
    }
}

/// Whether nobody listens at the leader's address, or another process of the same replica does. In the second case the
/// replica has restarted, because two processes cannot use one disk.
async fn has_ended(core: &Core, lost: &LostLeader) -> bool {
    let leader = lost.vote.leader_id.voted_for;
    let Some((_, membership)) = view(core, lost.vote).await else { return false };
    let Some(peer) = membership.get_node(&leader) else { return false };
    let deadline = Instant::now() + core.config.election_timeout_min;
    while core.contact.is_still(lost) {
        let process = core.dialer.process_at(&peer.peer, leader);
        match timeout_at(deadline, process).await {
            Ok(Ok(process)) => {
                return process.is_some() && lost.process.is_some() && process != lost.process;
            }
            Ok(Err(DialError::Io(error))) => match error.kind() {
                io::ErrorKind::ConnectionRefused => return true,
                io::ErrorKind::ConnectionReset
                | io::ErrorKind::ConnectionAborted
                | io::ErrorKind::UnexpectedEof
                | io::ErrorKind::BrokenPipe => sleep(REDIAL_INTERVAL).await,
                _ => return false,
            },
            Ok(Err(DialError::Refused { .. })) | Err(_) => return false,
        }
    }
    false
}
