//! Begins and ends drains, and counts their time.
//!
//! Every replica times each drain with its own monotonic clock, so that a new leader can continue. The leader logs the
//! remaining time once a minute. So a new leader that was down, frozen or cut off prolongs a drain by at most a minute,
//! plus the time without a quorum.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use signpost_raft::blocking::run_blocking;
use signpost_raft::machine::Index;
use tokio::time::{Instant, sleep, timeout_at};

use super::NameService;
use crate::access::Caller;
use crate::answers::{Written, name_some};
use crate::errors::{ServiceError, Unavailable};
use crate::log::Role;
use crate::routes::command::{BrokerName, DrainChange, Name, RouteCommand};
use crate::routes::{Drain, RouteTables};
use crate::topics::is_of_brokers;

/// The pause between two checks of the drains.
const LOOK_INTERVAL: Duration = Duration::from_millis(500);
/// The time between two log entries that say how much of a drain is left.
const COUNT_INTERVAL: Duration = Duration::from_secs(60);
/// A proposed change keeps other changes of drains waiting for at most this time after its deadline.
const OUTCOME_WITHIN: Duration = Duration::from_secs(60);

/// What a replica knows of drains beside the tables.
#[derive(Debug, Default)]
pub(crate) struct DrainClocks {
    /// The instant at which each drain had the `left_ms` of its row. The key is the log index of the entry that set `left_ms`.
    counted: Mutex<BTreeMap<Index, Instant>>,
    /// Drains begin one at a time. Otherwise two brokers could each leave a topic to the other.
    beginning: Arc<tokio::sync::Mutex<()>>,
}

impl DrainClocks {
    /// How long ago this replica counted the drain, or first saw its latest count.
    fn age(&self, drain: &Drain) -> Duration {
        self.counted.lock().entry(drain.counted).or_insert_with(Instant::now).elapsed()
    }

    /// How long a drain will still last.
    pub(crate) fn left(&self, drain: &Drain) -> Duration {
        Duration::from_millis(drain.left_ms).saturating_sub(self.age(drain))
    }
}

impl NameService {
    pub(super) async fn lead_drain(
        self: &Arc<Self>,
        caller: &Caller,
        broker: BrokerName,
        begin: Option<(u64, String)>,
        force: bool,
        deadline: Instant,
    ) -> Result<Written, ServiceError> {
        let guard = timeout_at(deadline, Arc::clone(&self.drains.beginning).lock_owned()).await;
        let guard = guard.map_err(|_| ServiceError::overloaded("changes of drains"))?;
        let term = self.rounds.confirm_as_leader(deadline).await?.term;
        self.require_finished_upgrade()?;
        let view = self.published.load();
        if let Some((for_ms, _)) = begin
            && !force
        {
            let missing = self.lessor.kept_by_brake();
            run_blocking(|| self.refuse_unsafe_drain(&view.tables, &broker, for_ms, &missing))?;
        }
        let change = match begin {
            Some((for_ms, reason)) => DrainChange::Begin { for_ms, reason },
            None => DrainChange::End,
        };
        let command = RouteCommand::ChangeDrain { broker, change };
        if deadline <= Instant::now() {
            return Err(Unavailable::NoQuorum.into());
        }
        // The entry may be applied after its caller has given up, and the next check must see it.
        let (this, caller) = (Arc::clone(self), caller.clone());
        let writing = tokio::spawn(async move {
            let (_guard, deadline) = (guard, deadline + OUTCOME_WITHIN);
            this.proposals.write(&caller, command, Some(term), deadline).await
        });
        let written = timeout_at(deadline, writing).await.ok().and_then(Result::ok);
        written.unwrap_or_else(|| Err(ServiceError::unknown("the change is not applied yet")))
    }

    /// Times all drains. The leader also logs the remaining time, and ends those that are over.
    pub(super) async fn run_drains(self: Arc<Self>) {
        loop {
            let view = self.published.load();
            let drains: BTreeMap<Index, _> = (view.tables.drains())
                .map(|(broker, drain)| (drain.counted, (broker.to_string(), Arc::clone(drain))))
                .collect();
            let applied = view.applied;
            drop(view);
            self.drains.counted.lock().retain(|at, _| *at > applied || drains.contains_key(at));
            for (broker, drain) in drains.into_values() {
                let is_due =
                    self.drains.left(&drain).is_zero() || self.drains.age(&drain) >= COUNT_INTERVAL;
                if is_due && self.log.status().role == Role::Leader {
                    self.count_drain(broker, &drain).await;
                }
            }
            sleep(LOOK_INTERVAL).await;
        }
    }

    async fn count_drain(&self, broker: BrokerName, drain: &Drain) {
        let (now, left) = (Instant::now(), self.drains.left(drain));
        let left_ms = u64::try_from(left.as_micros().div_ceil(1_000)).unwrap_or(u64::MAX);
        let change = DrainChange::Count { counted: drain.counted, left_ms };
        let command = RouteCommand::ChangeDrain { broker, change };
        let deadline = now + self.config.timings.call_timeout;
        match self.proposals.write(&self.own_caller("count-drain"), command, None, deadline).await {
            Ok(written) => drop(self.drains.counted.lock().insert(written.index, now)),
            Err(error) => tracing::debug!(%error, "the time of a drain was not written down"),
        }
    }

    /// Refuses a drain after which producers could not send to a topic at all, or would still send to this broker. The
    /// error names both, because forcing the drain overrides both. The `missing` brokers do not count as writable. A drain
    /// may always be shortened.
    pub(crate) fn refuse_unsafe_drain(
        &self,
        tables: &RouteTables,
        broker: &str,
        for_ms: u64,
        missing: &BTreeSet<BrokerName>,
    ) -> Result<(), ServiceError> {
        let left = tables.drain(broker).map(|drain| self.drains.left(drain));
        if left >= Some(Duration::from_millis(for_ms)) {
            return Ok(());
        }
        let with_order_conf = self.config.order_message_enable;
        let mut reasons = Vec::new();
        let last =
            tables.written_only_to(broker, missing).filter(|topic| !is_of_brokers(tables, topic));
        if let Some(topics) = name_some(last.map(AsRef::as_ref)) {
            reasons.push(format!(
                "{broker} has the last writable queues of {topics}: create queues on another broker \
                 first, or force the drain, and sends will fail"
            ));
        }
        let is_pinned = |topic: &&Name| tables.is_pinned_to(topic, broker, with_order_conf);
        if let Some(topics) =
            name_some(tables.topics_of(broker).filter(is_pinned).map(AsRef::as_ref))
        {
            reasons.push(format!(
                "{broker} is in the order configuration or static mapping of {topics}, so \
                 producers would still send to it: take it out there first, or force the drain"
            ));
        }
        if reasons.is_empty() {
            Ok(())
        } else {
            Err(Unavailable::Refused(reasons.join("; ")).into())
        }
    }
}
