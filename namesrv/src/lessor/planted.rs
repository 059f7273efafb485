//! A wrapper around [`Lessor::heartbeat`], which holds three [planted bugs](signpost_raft::planted). Each acknowledges a
//! heartbeat that must wait or be refused.

use signpost_raft::planted::{Bug, planted};
use tokio::time::Instant;

use super::{Lessor, RenewalOutcome};
use crate::answers::{Heartbeat, Renewed};
use crate::errors::ServiceError;
use crate::log::{Role, Round};
use crate::machine::View;

impl Lessor {
    /// Renews a lease, with whichever of the bugs is planted.
    pub(crate) async fn heartbeat_with_bug(
        &self,
        heartbeat: &Heartbeat,
        deadline: Instant,
    ) -> Result<Renewed, ServiceError> {
        let (status, now) = (self.log.status(), Instant::now());
        if planted(Bug::DeposedLeaderAcknowledges) && status.role == Role::Leader {
            let (term, leader) = (status.term, self.node_id);
            let assumed = Round { index: 0, term, leader, started: now };
            if let Ok(RenewalOutcome::Renewed(renewed)) = self.renew(&assumed, heartbeat) {
                return Ok(renewed);
            }
        }
        let Heartbeat { key, incarnation, epoch } = heartbeat;
        let acknowledge = |view: &View| {
            let lease_ttl_ms =
                view.tables.registration_in_epoch(key, *incarnation, *epoch)?.lease_ttl_ms;
            Ok(Renewed { epoch: *epoch, lease_ttl_ms, index: view.applied })
        };
        let arrived = self.published.load();
        if planted(Bug::AcknowledgedWhileExpiring) {
            let round = self.rounds.confirm_early(deadline).await?;
            if let RenewalOutcome::Expiring(_) = self.renew(&round, heartbeat)? {
                return acknowledge(&arrived);
            }
        }
        match self.heartbeat(heartbeat, deadline).await {
            Err(ServiceError::Expired) if planted(Bug::InheritedExpiryOvertakes) => {
                acknowledge(&arrived)
            }
            answer => answer,
        }
    }
}
