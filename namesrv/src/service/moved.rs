//! If a replica starts at an address that differs from the membership's, it tells the leader its new address. While
//! there is no leader, each replica that hears of the address dials it: the election may need the one that has moved.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use tokio::time::{Instant, timeout};

use super::NameService;
use super::forwarding::{Reply, mismatch};
use super::request::Request;
use crate::answers::Written;
use crate::errors::{ServiceError, Unavailable};
use crate::log::Status;

/// How long the leader may take to check the address and to write it into the membership.
const MOVE_TIMEOUT: Duration = Duration::from_secs(5);

/// The pause after the first failure. It doubles up to [`PAUSE_MAX`].
const PAUSE_MIN: Duration = Duration::from_millis(100);
const PAUSE_MAX: Duration = Duration::from_secs(5);

/// Failures are logged as warnings once the pause exceeds this, because an election would have ended by then.
const PAUSE_USUAL: Duration = Duration::from_secs(1);

impl NameService {
    /// Tells the leader the address of this replica whenever the membership has another one.
    pub(crate) async fn run_address_updates(self: Arc<Self>) {
        let mut status = self.log.watch();
        let mut pause = PAUSE_MIN;
        loop {
            let moved = status.wait_for(|status| status.moved_to.is_some());
            let Ok(moved) = moved.await.map(|status| status.clone()) else { return };
            let reply = self.report_move(&moved).await;
            match reply.and_then(|answer| answer.try_into().map_err(|_| mismatch::<Written>())) {
                Ok(Written { index, .. }) => {
                    pause = PAUSE_MIN;
                    let learnt = status.wait_for(|status| status.membership_index >= index);
                    timeout(MOVE_TIMEOUT, learnt).await.ok();
                    continue;
                }
                Err(error) => warn_of_move(&moved, &error, pause),
            }
            // A new leader is told at once.
            let other_leader = status.wait_for(|status| status.leader != moved.leader);
            timeout(pause, other_leader).await.ok();
            pause = (pause * 2).min(PAUSE_MAX);
        }
    }

    /// If this request names a member's address while no leader is known, this replica checks whether the member answers
    /// there, and then dials it there.
    pub(super) async fn check_new_member_address(&self, request: &Request) {
        if let Request::AddMember { id, peer } = request
            && self.log.status().leader.is_none()
        {
            self.log.look_for(*id, peer).await;
        }
    }

    async fn report_move(self: &Arc<Self>, status: &Status) -> Reply {
        let Status { node_id, leader, members, moved_to, .. } = status;
        let peer = moved_to.clone().unwrap_or_default();
        let request = Request::AddMember { id: *node_id, peer };
        let deadline = Instant::now() + MOVE_TIMEOUT;
        if *leader == Some(*node_id) {
            return self.execute_here(None, request, deadline).await;
        }
        // A leader that dials this replica's former address is not known here. So all other members are asked, and
        // the answer of the one that leads counts.
        let others = members.iter().map(|member| member.id).filter(|id| id != node_id);
        let asked = others.map(|id| self.send(id, request.clone(), deadline));
        let not_leader = |reply: &Reply| {
            let error = reply.as_ref().err();
            matches!(error, Some(ServiceError::Unavailable(Unavailable::NotLeader { .. })))
        };
        let mut replies = join_all(asked).await.into_iter().flatten();
        let of_leader = replies.find(|reply| !not_leader(reply));
        of_leader.unwrap_or(Err(Unavailable::NoLeader.into()))
    }
}

fn warn_of_move(status: &Status, error: &ServiceError, pause: Duration) {
    let member = status.members.iter().find(|member| member.id == status.node_id);
    let (known, given) = (member.map(|member| &*member.peer), status.moved_to.as_deref());
    if pause <= PAUSE_USUAL {
        return tracing::debug!(%error, known, given, "the leader does not know the new address yet");
    }
    tracing::warn!(
        %error, known, given,
        "no leader could be told where this replica is now; `signpost cluster move {} HOST:PORT` does it too",
        status.node_id
    );
}
