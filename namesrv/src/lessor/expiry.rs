//! Ends the leases of brokers that are silent (a scanner finds them) or whose process is gone ([`crate::liveness`]
//! finds them). The expiry is a log entry, and HTTP heartbeats wait for its outcome.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream;
use itertools::Itertools as _;
use signpost_raft::machine::{Index, Term};
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

use super::brake::BrakeVerdict;
use super::leases::Leases;
use super::{Lessor, LessorState};
use crate::access::ACCESS_VERSION;
use crate::alarms::MASS_EXPIRY;
use crate::answers::name_some;
use crate::log::{ProposeError, Role, Round};
use crate::machine::{View, wall_clock_ms};
use crate::routes::command::{BrokerKey, Expire, ExpiryCause, RouteCommand, RouteOutcome};

/// The longest pause between two scans. A silent broker must be removed within ttl + 2 s (docs/GUARANTEES.md, claim 8).
/// Two pauses, two rounds and a commit must fit into these 2 s.
const SCAN_INTERVAL_MAX: Duration = Duration::from_millis(800);

/// One scan, or one check for ended processes, proposes at most this many expiries at once. Further expiries wait for
/// their turn, but their leases are already marked as expiring.
pub(super) const PROPOSALS_AT_ONCE: usize = 256;

impl Lessor {
    /// Scans the leases regularly. By default the first scan is 5 s after the start, as in RocketMQ
    /// (`RouteInfoManager.scanNotActiveBroker`). Later pauses are at most 1/8 of the shortest ttl.
    /// `is_registering` says whether a registration or patch of a broker is in progress at this replica.
    pub(crate) async fn run_scanner(self: Arc<Self>, is_registering: impl Fn(&BrokerKey) -> bool) {
        let mut pause = self.timings.first_scan;
        loop {
            // The scanner sleeps between scans, and does not make up for missed ones. Otherwise, after a pause of this
            // process, two scans in quick succession would find a lease overdue twice before its broker could renew it.
            sleep(pause).await;
            self.scan(&is_registering).await;
            pause = self.timings.scan_interval.min(SCAN_INTERVAL_MAX).min(self.ttl_min() / 8);
        }
    }

    /// Looks at the leases after a confirmed round, and ends those that were overdue at the previous scan too.
    async fn scan(self: &Arc<Self>, is_registering: impl Fn(&BrokerKey) -> bool) {
        let deadline = Instant::now() + SCAN_INTERVAL_MAX.max(self.timings.election_timeout_max);
        let is_leader = self.log.status().role == Role::Leader;
        let round = if is_leader { self.rounds.confirm_early(deadline).await.ok() } else { None };
        let mut state = self.state.lock();
        let state = &mut *state;
        if !is_leader {
            state.brake.rearm();
            state.brake.forget_old_removals(Instant::now());
            self.alarms.clear_releasable();
        }
        let Some(round) = round.filter(|round| round.leader == self.node_id) else {
            return state.leases.forget_suspects();
        };
        let now = Instant::now();
        if !self.note_round_locked(state, &round, now) {
            return;
        }
        self.counters.scans.fetch_add(1, Ordering::Relaxed);
        // Heartbeats write nothing, so most scans find the same tables as the previous one.
        let view = self.published.load();
        if state.reconciled_index.replace(view.applied) != Some(view.applied) {
            state.reconcile(&view.tables, Duration::ZERO, now);
        }
        // A registration or patch counts as a heartbeat, but a command with many topics can delay it. While such a command
        // is applied, a broker is not overdue if its own write waits at this leader, or if that command changes its row.
        let early = self.published.load_for(&[], round.index);
        let is_held_up = |key: &BrokerKey| {
            let row_in = |view: &View| view.tables.registration(key).map(Arc::as_ptr);
            view.applied < round.index && (is_registering(key) || row_in(&view) != row_in(&early))
        };
        let overdue = state.leases.overdue(now, is_held_up);
        self.begin_expiries(state, overdue, &round, ExpiryCause::Silent);
    }

    /// Records for each broker in `checked` whether its process has ended. Then proposes the expiry of each broker in `due`
    /// that has not renewed since `round` began, and returns these brokers. If the brake holds, it proposes none.
    pub(crate) fn expire_ended_processes<'b>(
        self: &Arc<Self>,
        round: &Round,
        checked: impl Iterator<Item = (&'b BrokerKey, Index, bool)>,
        due: Vec<(BrokerKey, Index)>,
    ) -> Vec<(BrokerKey, Index)> {
        let mut state = self.state.lock();
        if !self.note_round_locked(&mut state, round, Instant::now()) {
            return Vec::new();
        }
        for (key, epoch, has_ended) in checked {
            state.leases.set_process_ended(key, epoch, has_ended);
        }
        if due.is_empty() {
            return due;
        }
        self.begin_expiries(&mut state, due, round, ExpiryCause::Closed)
    }

    /// Proposes the expiry of these leases, unless the brake holds. Returns the leases whose expiry is proposed.
    fn begin_expiries(
        self: &Arc<Self>,
        state: &mut LessorState,
        mut brokers: Vec<(BrokerKey, Index)>,
        round: &Round,
        cause: ExpiryCause,
    ) -> Vec<(BrokerKey, Index)> {
        let verdict = state.brake.judge(&state.leases, Instant::now());
        self.report_brake(verdict, &state.leases);
        if !verdict.allows_removal() {
            return Vec::new();
        }
        if verdict == (BrakeVerdict::Recovered { was_released: false }) {
            state.leases.extend_missing(Instant::now());
            if cause == ExpiryCause::Silent {
                return Vec::new();
            }
        }
        let unless_renewed_after = (cause == ExpiryCause::Closed).then_some(round.started);
        brokers
            .retain(|(key, epoch)| state.leases.mark_expiring(key, *epoch, unless_renewed_after));
        for broker in &brokers {
            state.pending.insert(broker.clone(), watch::Sender::new(()));
        }
        if !brokers.is_empty() {
            let (lessor, due, term) = (Arc::clone(self), stream::iter(brokers.clone()), round.term);
            self.tasks.spawn(async move {
                let propose = |(key, epoch)| lessor.propose_expiry(key, epoch, cause, term);
                due.for_each_concurrent(PROPOSALS_AT_ONCE, propose).await;
            });
        }
        brokers
    }

    /// The expiry may enter the log only in the `term` of its decision, because a later leader may renew the lease.
    async fn propose_expiry(&self, key: BrokerKey, epoch: Index, cause: ExpiryCause, term: Term) {
        self.counters.proposed_expiries.fetch_add(1, Ordering::Relaxed);
        let expire = Expire { key: key.clone(), epoch, cause };
        let command = match self.published.peek().tables.cluster_version() >= ACCESS_VERSION {
            true => RouteCommand::ExpireAt { expire, time_ms: wall_clock_ms() },
            false => RouteCommand::Expire(expire),
        };
        // There is no deadline: the lease must stay marked until the outcome is known.
        let proposed = self.log.propose_until_known(command, Some(term)).await;
        if let Ok(applied) = &proposed
            && applied.outcome != RouteOutcome::Expired
        {
            tracing::info!(
                broker = %key.name, cluster = %key.cluster, id = key.id, epoch, index = applied.index,
                "an expiry was refused: the registration has a newer epoch or is gone"
            );
        }
        let mut state = self.state.lock();
        let waiting = state.pending.remove(&(key.clone(), epoch));
        match proposed {
            // This replica may have lost the leadership. The expiry counts as undecided until a later round shows
            // whether it was applied.
            Err(ProposeError::NotLeader { .. } | ProposeError::Unknown) => {
                state.leases.mark_expiry_unknown(&key, epoch, Instant::now());
            }
            // If it was applied, `LessorState::observe` has removed the lease. If it was not, the lease goes on.
            Ok(_) | Err(_) => {
                state.leases.cancel_expiry(&key, epoch);
                if let Some(waiting) = waiting {
                    waiting.send_replace(());
                }
            }
        }
    }

    /// Releases the brake and clears its alarm, at an operator's request. Returns false if the brake did not hold and
    /// there was no alarm.
    pub(crate) fn release_brake(&self) -> bool {
        let released = self.state.lock().brake.release();
        let cleared = self.alarms.clear(MASS_EXPIRY);
        if released {
            tracing::warn!("the mass-expiry brake was released by an operator");
        }
        released || cleared
    }

    fn report_brake(&self, verdict: BrakeVerdict, leases: &Leases) {
        let mut detail = match verdict {
            BrakeVerdict::Allowed => return,
            BrakeVerdict::Engaged(share) => {
                let (missing, registered) = (share.missing, share.registered);
                tracing::warn!(missing, registered, "mass-expiry brake holds");
                format!(
                    "{share}; no broker is removed until they return, an operator releases the brake, \
                     or --brake-hold has passed"
                )
            }
            BrakeVerdict::Holds(share) => format!("{share}; the brake holds, nothing is removed"),
            BrakeVerdict::TimedOut(share) => {
                let (missing, registered) = (share.missing, share.registered);
                tracing::warn!(missing, registered, "mass-expiry brake timed out");
                format!(
                    "{share}; --brake-hold has passed, so the missing brokers are being removed; \
                     release this alarm when you have seen it"
                )
            }
            BrakeVerdict::Recovered { was_released } => {
                tracing::info!(
                    "the number of missing brokers is back within the limit: the mass-expiry brake is off"
                );
                if !was_released {
                    self.alarms.clear(MASS_EXPIRY);
                }
                return;
            }
        };
        let routed = leases.missing(Instant::now()).map(|key| &*key.name).dedup();
        if let Some(names) = name_some(routed).filter(|_| !verdict.allows_removal()) {
            detail += &format!("; missing, but still in the routes: {names}");
        }
        self.alarms.raise(MASS_EXPIRY, detail);
    }
}
