//! [Planted bugs](signpost_raft::planted) of registrations and heartbeats.

use signpost_raft::planted::{Bug, planted};
use tokio::time::Instant;

use super::NameService;
use super::forwarding::Reply;
use super::request::Request;

fn has_heartbeat_bug() -> bool {
    planted(Bug::DeposedLeaderAcknowledges)
        || planted(Bug::InheritedExpiryOvertakes)
        || planted(Bug::AcknowledgedWhileExpiring)
}

/// Changes the request or answers it, if a bug is planted. `None` means that the leader executes it as usual.
pub(super) async fn reply_with_bug(
    service: &NameService,
    request: &mut Request,
    deadline: Instant,
) -> Option<Reply> {
    match request {
        Request::Heartbeat(heartbeat) if has_heartbeat_bug() => {
            let renewed = service.lessor.heartbeat_with_bug(heartbeat, deadline).await;
            return Some(renewed.map(Into::into));
        }
        Request::Register(register) if planted(Bug::LatePutWins) => {
            // A registration without a claim counts as the latest one.
            let highest = service.published.load().tables.highest_claim(&register.key);
            let lowest = highest.map_or(0, |highest| highest.incarnation);
            register.claim.take_if(|claim| claim.incarnation < lowest);
        }
        _ => {}
    }
    None
}
