//! Renewals by stock brokers: repeated registrations (103), heartbeats (904) and queries of the data version (322).

use tokio::time::Instant;

use super::{Lessor, RenewalOutcome};
use crate::answers::{Heartbeat, StockRenewal, StockRenewalAnswer};
use crate::errors::ServiceError;
use crate::log::Round;

impl Lessor {
    /// Renews the leases of stock brokers. One round confirms all of these renewals. The
    /// answers are in the order of the renewals. They say which registrations must be compared anew.
    ///
    /// # Errors
    /// No quorum answered in time. No lease was renewed.
    pub(crate) async fn renew_unchanged(
        &self,
        renewals: &[StockRenewal],
        deadline: Instant,
    ) -> Result<Vec<StockRenewalAnswer>, ServiceError> {
        let round = self.rounds.confirm(deadline).await?;
        renewals.iter().map(|renewal| self.renew_repeat(&round, renewal)).collect()
    }

    fn renew_repeat(
        &self,
        round: &Round,
        repeat: &StockRenewal,
    ) -> Result<StockRenewalAnswer, ServiceError> {
        let StockRenewal { key, epoch, content_digest } = repeat;
        let heartbeat = Heartbeat { key: key.clone(), incarnation: None, epoch: *epoch };
        match self.renew(round, &heartbeat) {
            Ok(RenewalOutcome::Renewed(_)) => {}
            Err(ServiceError::Unavailable(why)) => return Err(why.into()),
            Ok(_) | Err(_) => return Ok(StockRenewalAnswer::CompareAnew),
        }
        // These tables are at least as new as the round, so "unchanged" is true now.
        let view = self.published.load();
        let live = view.tables.registration(key).filter(|live| live.epoch == *epoch);
        Ok(match live {
            Some(live) if content_digest.is_none_or(|of| of == live.content_digest) => {
                StockRenewalAnswer::Unchanged { master: view.tables.master_of(key) }
            }
            _ => StockRenewalAnswer::CompareAnew,
        })
    }
}
