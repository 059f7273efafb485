//! The lessor owns the leases of brokers: it renews them, and proposes the expiry of those that have run out.
//!
//! It runs on every replica, and acts only while its replica leads. Renewing a lease and marking it as expiring are
//! done under one lock, which is never held across an `await`. The rules that keep claim 7 ("a lease never ends
//! early") are in docs/GUARANTEES.md, "How 7 is kept":
//!
//! | rule | kept in |
//! | --- | --- |
//! | a heartbeat waits for a new read-index round, and is then checked against tables that have reached the round's index | [`Lessor::heartbeat`] |
//! | a new term, or a long gap between rounds, restarts each lease's ttl | [`Lessor::note_round_locked`], [`leases::Leases::confirm`] |
//! | no lease is renewed while its expiry is being decided | [`Lessor::renew`], [`expiry`] |
//! | an expiry needs a confirmed round; a silent broker must be overdue in two consecutive scans | [`expiry`] |
//!
//! `brake` stops expiries when too many brokers are missing at once.
//! `state` keeps leases and brake in step with the tables. `planted` holds bugs for tests.

mod brake;
mod expiry;
mod leases;
mod planted;
mod state;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use signpost_raft::machine::{Index, NodeId};
use tokio::time::{Instant, timeout_at};

use self::leases::{RoundEffect, ttl_of};
use self::state::{LessorState, PendingExpiry};
use crate::alarms::{Alarms, MASS_EXPIRY};
use crate::answers::{Heartbeat, Renewed, StockRenewal, StockRenewalAnswer, milliseconds};
use crate::background_tasks::BackgroundTasks;
use crate::config::{NodeConfig, Timings};
use crate::errors::{ServiceError, Unavailable};
use crate::log::{Log, ReadRounds, Round};
use crate::machine::PublishedTables;
use crate::routes::changes::Changes;
use crate::routes::command::{BrokerKey, BrokerName};
use crate::routes::tables::RouteTables;

/// The longest time between two background read-index rounds.
pub(crate) const ROUND_INTERVAL: Duration = Duration::from_secs(1);

/// Counters for metrics.
#[derive(Debug, Default)]
pub(crate) struct LessorCounters {
    pub(crate) renewed: AtomicU64,
    pub(crate) proposed_expiries: AtomicU64,
    pub(crate) scans: AtomicU64,
    pub(crate) long_gaps: AtomicU64,
}

/// The owner of one replica's leases.
pub(crate) struct Lessor {
    node_id: NodeId,
    timings: Timings,
    log: Arc<dyn Log>,
    rounds: Arc<ReadRounds>,
    published: Arc<PublishedTables>,
    alarms: Arc<Alarms>,
    state: Mutex<LessorState>,
    pub(crate) counters: LessorCounters,
    tasks: BackgroundTasks,
}

/// The outcome of a renewal that the tables did not refuse.
enum RenewalOutcome {
    /// The lease has its full ttl again.
    Renewed(Renewed),
    /// An expiry of this lease is being decided. Judge the renewal again when the outcome is known.
    Expiring(PendingExpiry),
    /// The round belongs to an earlier term than the leases. Judge the renewal again after a new round.
    Outdated,
}

impl Lessor {
    pub(crate) fn new(
        config: &NodeConfig,
        log: Arc<dyn Log>,
        rounds: Arc<ReadRounds>,
        published: Arc<PublishedTables>,
        alarms: Arc<Alarms>,
        tasks: BackgroundTasks,
    ) -> Self {
        Self {
            node_id: config.node_id,
            timings: config.timings,
            log,
            rounds,
            published,
            alarms,
            state: Mutex::new(LessorState::new(config)),
            counters: LessorCounters::default(),
            tasks,
        }
    }

    /// Renews a lease. Acknowledges it only if a quorum has confirmed this leader after the heartbeat arrived, and if the
    /// registration is in tables that have reached that round's index.
    ///
    /// # Errors
    /// Fails if the tables refuse the heartbeat, no quorum confirms this leader, or an expiry stays undecided.
    pub(crate) async fn heartbeat(
        &self,
        heartbeat: &Heartbeat,
        deadline: Instant,
    ) -> Result<Renewed, ServiceError> {
        let _permit = self.rounds.heartbeat_limit.acquire()?;
        loop {
            let round = self.rounds.confirm_early(deadline).await?;
            match self.renew(&round, heartbeat)? {
                RenewalOutcome::Renewed(renewed) => return Ok(renewed),
                RenewalOutcome::Expiring(outcome) => wait_for(outcome, deadline).await?,
                RenewalOutcome::Outdated if Instant::now() >= deadline => {
                    return Err(Unavailable::NoQuorum.into());
                }
                RenewalOutcome::Outdated => {}
            }
        }
    }

    /// Renews the leases of stock brokers, for repeated registrations (103), heartbeats (904) and queries of the data
    /// version (322). One round confirms all of these renewals. The answers are in the order of the renewals.
    /// Each says whether the replica must send the whole registration, so that the leader can compare it again.
    ///
    /// # Errors
    /// No quorum answered in time. No lease was renewed.
    pub(crate) async fn renew_stock_leases(
        &self,
        renewals: &[StockRenewal],
        deadline: Instant,
    ) -> Result<Vec<StockRenewalAnswer>, ServiceError> {
        let round = self.rounds.confirm_early(deadline).await?;
        renewals.iter().map(|renewal| self.renew_stock_lease(&round, renewal)).collect()
    }

    fn renew_stock_lease(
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
        let view = self.published.load_for(&[], round.index);
        let live = view.tables.registration(key).filter(|live| live.epoch == *epoch);
        Ok(match live {
            Some(live) if content_digest.is_none_or(|of| of == live.content_digest) => {
                StockRenewalAnswer::Unchanged { master: view.tables.master_of(key) }
            }
            _ => StockRenewalAnswer::CompareAnew,
        })
    }

    /// Renews the lease of a registration that the leader has found unchanged. Returns `None` if the caller must compare
    /// it again: the tables or the leadership have changed since, or this call waited for an expiry.
    ///
    /// # Errors
    /// The expiry of the lease was not decided in time.
    pub(crate) async fn renew_after_comparison(
        &self,
        round: &Round,
        heartbeat: &Heartbeat,
        deadline: Instant,
    ) -> Result<Option<Renewed>, ServiceError> {
        match self.renew(round, heartbeat) {
            Ok(RenewalOutcome::Renewed(renewed)) => Ok(Some(renewed)),
            Ok(RenewalOutcome::Expiring(outcome)) => {
                wait_for(outcome, deadline).await.map(|()| None)
            }
            Ok(RenewalOutcome::Outdated) | Err(_) => Ok(None),
        }
    }

    /// Checks a renewal against tables that have reached the round's index (possibly early tables), and renews the lease.
    ///
    /// # Errors
    /// Fails if the tables refuse the heartbeat, or if another replica leads.
    fn renew(&self, round: &Round, heartbeat: &Heartbeat) -> Result<RenewalOutcome, ServiceError> {
        self.rounds.require_own(round)?;
        let mut state = self.state.lock();
        let now = Instant::now();
        if !self.note_round_locked(&mut state, round, now) {
            return Ok(RenewalOutcome::Outdated);
        }
        // While the lock is held, this check sees every expiry. An expiry that this replica has proposed is either
        // applied in these tables or still pending. An expiry that an earlier leader has committed is applied in these
        // tables, because they have reached the round's index.
        let view = self.published.load_for(&[], round.index);
        let Heartbeat { key, incarnation, epoch } = heartbeat;
        let lease_ttl_ms =
            view.tables.registration_in_epoch(key, *incarnation, *epoch)?.lease_ttl_ms;
        if !state.leases.renew(key, *epoch, ttl_of(lease_ttl_ms), now) {
            return Ok(RenewalOutcome::Expiring(state.outcome_of(key, *epoch)));
        }
        self.counters.renewed.fetch_add(1, Ordering::Relaxed);
        let renewed = Renewed { epoch: *epoch, lease_ttl_ms, index: view.applied };
        Ok(RenewalOutcome::Renewed(renewed))
    }

    /// Renews a lease after a write to its registration has been applied, because the write counts as a heartbeat. If an
    /// expiry of the lease is being decided, this waits for the outcome, because the expiry may still remove the
    /// registration.
    ///
    /// # Errors
    /// [`ServiceError::Unknown`] if the registration is gone, or may be. Readers may have seen the write, so the
    /// caller must not be told that it failed.
    pub(crate) async fn renew_after_write(
        &self,
        key: &BrokerKey,
        epoch: Index,
        deadline: Instant,
    ) -> Result<(), ServiceError> {
        loop {
            let outcome = {
                let mut state = self.state.lock();
                let view = self.published.load();
                let live = view.tables.registration(key).filter(|live| live.epoch >= epoch);
                let Some(live) = live else {
                    return Err(ServiceError::unknown("written, but the lease has ended since"));
                };
                let ttl = ttl_of(live.lease_ttl_ms);
                // A later epoch means that the broker has registered anew after this write.
                if live.epoch > epoch || state.leases.renew(key, epoch, ttl, Instant::now()) {
                    return Ok(());
                }
                state.outcome_of(key, epoch)
            };
            wait_for(outcome, deadline).await.map_err(|_| {
                ServiceError::unknown("written, but the end of the lease is being decided")
            })?;
        }
    }

    /// Notes a round that was confirmed in the background.
    pub(crate) fn note_round(&self, round: &Round) {
        self.note_round_locked(&mut self.state.lock(), round, Instant::now());
    }

    /// Notes a confirmed round. Returns false if the round confirms another leader or belongs to an earlier term.
    fn note_round_locked(&self, state: &mut LessorState, round: &Round, now: Instant) -> bool {
        if round.leader != self.node_id {
            return false;
        }
        match leases::planted::confirm(&mut state.leases, round.term, round.started, now) {
            RoundEffect::Outdated => return false,
            RoundEffect::Continued => {}
            RoundEffect::NewTerm => {
                let view = self.published.load();
                if state.brake.rearm() {
                    self.alarms.clear(MASS_EXPIRY);
                }
                state.reconcile(&view.tables, Duration::ZERO, now);
                for (key, epoch) in state.pending.keys() {
                    state.leases.mark_expiring(key, *epoch, None);
                }
                tracing::info!(
                    term = round.term,
                    leases = state.leases.len(),
                    "this replica leads a new term: every lease restarts with its full ttl"
                );
            }
            RoundEffect::AfterLongGap { extended } => {
                self.counters.long_gaps.fetch_add(1, Ordering::Relaxed);
                tracing::warn!(
                    extended,
                    "no quorum confirmed this leader for a while: leases that may have missed heartbeats get their full ttl again"
                );
            }
        }
        true
    }

    /// Keeps the leases in step with the published tables. Followers do this too, so that a new leader knows which
    /// brokers were removed lately.
    pub(crate) fn observe(&self, changes: &Changes, tables: &RouteTables) {
        if changes.registrations.is_empty() && !changes.everything {
            return;
        }
        // `lag` estimates how old these changes are, so that the brake can ignore old removals. They were committed after
        // the last confirmed round began, so they are at most as old as that round. One interval is subtracted, because
        // the last round can be that old even on a replica that is up to date.
        let lag = self.rounds.quorum_age().unwrap_or(Duration::MAX).saturating_sub(ROUND_INTERVAL);
        self.state.lock().observe(changes, tables, lag, Instant::now());
    }

    /// Gives a lease to each registration that was published before [`Self::observe`] was first called.
    pub(crate) fn grant_initial_leases(&self) {
        let mut state = self.state.lock();
        state.reconcile(&self.published.load().tables, Duration::MAX, Instant::now());
    }

    /// The time between two rounds of the leader: [`ROUND_INTERVAL`], but at most 1/8 of the shortest ttl.
    pub(crate) fn round_interval(&self) -> Duration {
        ROUND_INTERVAL.min(self.ttl_min() / 8)
    }

    fn ttl_min(&self) -> Duration {
        self.state.lock().leases.ttl_min().unwrap_or(self.timings.lease_ttl)
    }

    /// How many milliseconds are left of the leases of these brokers. Only the leader knows that.
    pub(crate) fn left_ms(&self, keys: &[BrokerKey]) -> Vec<Option<u64>> {
        let (state, now) = (self.state.lock(), Instant::now());
        keys.iter().map(|key| state.leases.left(key, now).map(milliseconds)).collect()
    }

    /// The broker names whose master is missing, while the brake keeps it in the routes. Only the leader knows them.
    pub(crate) fn kept_by_brake(&self) -> BTreeSet<BrokerName> {
        let state = self.state.lock();
        if !state.brake.holds() {
            return BTreeSet::new();
        }
        let masters = state.leases.missing(Instant::now()).filter(|key| key.id == 0);
        masters.map(|key| key.name.clone()).collect()
    }

    /// The number of leases, and whether the brake holds.
    pub(crate) fn gauges(&self) -> (usize, bool) {
        let state = self.state.lock();
        (state.leases.len(), state.brake.holds())
    }
}

/// Waits until the outcome of an expiry is known. It fails if the deadline passes or the leadership changes before that.
async fn wait_for(mut outcome: PendingExpiry, deadline: Instant) -> Result<(), ServiceError> {
    match timeout_at(deadline, outcome.changed()).await {
        Ok(Ok(())) => Ok(()),
        _ => Err(Unavailable::ExpiryUndecided.into()),
    }
}

#[cfg(test)]
mod tests;
