//! A wrapper around the leader's dispatch, which holds [planted bugs](signpost_raft::planted) of registrations and
//! heartbeats. Without a bug it passes each call on.

use std::sync::Arc;

use signpost_raft::planted::{Bug, planted};
use tokio::time::Instant;

use super::NameService;
use super::forwarding::Reply;
use super::request::Request;
use crate::access::Caller;

fn has_heartbeat_bug() -> bool {
    planted(Bug::DeposedLeaderAcknowledges)
        || planted(Bug::InheritedExpiryOvertakes)
        || planted(Bug::AcknowledgedWhileExpiring)
}

/// See [`NameService::execute`].
pub(super) async fn execute(
    service: &Arc<NameService>,
    caller: &Caller,
    mut request: Request,
    deadline: Instant,
) -> Reply {
    match &mut request {
        Request::Heartbeat(heartbeat) if has_heartbeat_bug() => {
            return Ok(service.lessor.heartbeat_with_bug(heartbeat, deadline).await?.into());
        }
        Request::Register(register) if planted(Bug::LatePutWins) => {
            // A registration without a claim counts as the latest one.
            let highest = service.published.load().tables.highest_claim(&register.key);
            let lowest = highest.map_or(0, |highest| highest.incarnation);
            register.claim.take_if(|claim| claim.incarnation < lowest);
        }
        _ => {}
    }
    service.execute(caller, request, deadline).await
}
