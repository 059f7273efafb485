//! Records are handed to the store here. In a broker group, their acknowledgement also waits until
//! the in-sync set has them.

use std::time::Duration;

use tokio::sync::watch;
use tokio::time::timeout;

use crate::service::Service;
use crate::store::{AppendFuture, Confirmed, MessageOffsets, Store, StoreError};

/// A send waits for the slaves for `slave_lag_max` plus this time. In this time the in-sync set can shrink.
const CONFIRM_GRACE: Duration = Duration::from_secs(5);

/// An append that waits for the store, and in a group also for the slaves.
pub(crate) struct PendingConfirmation {
    appending: AppendFuture,
    /// The confirm offset's updates, and the master epoch in which the records must be confirmed. None outside a group.
    replication: Option<(watch::Receiver<Confirmed>, i32)>,
    time_limit: Duration,
}

impl PendingConfirmation {
    /// Removes the timeout, so that the wait for the slaves lasts until the epoch ends. This is for callers that would
    /// store the records again after a timeout.
    pub(crate) fn without_time_limit(self) -> Self {
        Self { time_limit: Duration::MAX, ..self }
    }

    /// Waits until the records may be acknowledged, and returns their offsets.
    pub(crate) async fn wait(self) -> Result<Vec<MessageOffsets>, StoreError> {
        let (offsets, copied) = self.stored().await?;
        copied.await.map(|()| offsets)
    }

    /// Waits only until this broker has stored the records. Returns their offsets, and the wait for the slaves.
    pub(crate) async fn stored(
        self,
    ) -> Result<(Vec<MessageOffsets>, impl Future<Output = Result<(), StoreError>>), StoreError>
    {
        let Self { appending, replication, time_limit } = self;
        let (offsets, end) = appending.with_end().await?;
        let copied = async move {
            let Some((mut confirmations, epoch)) = replication else { return Ok(()) };
            // The wait fails if the master epoch changes, because a new master may have put other records at these offsets.
            let decided = confirmations
                .wait_for(|confirmed| confirmed.epoch != epoch || confirmed.offset >= end);
            match timeout(time_limit, decided).await {
                Ok(Ok(confirmed)) if confirmed.epoch == epoch => Ok(()),
                _ => Err(StoreError::NotConfirmed),
            }
        };
        Ok((offsets, copied))
    }
}

impl Service {
    /// Calls `append` to hand records to the store. Every record that the broker acknowledges passes through here.
    pub(crate) fn begin_append(
        &self,
        append: impl FnOnce(&Store) -> Result<AppendFuture, StoreError>,
    ) -> Result<PendingConfirmation, StoreError> {
        let mut replication = None;
        if let Some(group) = &self.replication {
            let epoch = group.mastership().ok_or(StoreError::NotMaster)?.epoch;
            replication = Some((self.reader.confirmations(), epoch));
        }
        let time_limit = self.config.slave_lag_max.saturating_add(CONFIRM_GRACE);
        Ok(PendingConfirmation { appending: append(&self.store)?, replication, time_limit })
    }
}
