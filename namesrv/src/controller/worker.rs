//! The leader watches all groups. It asks the other replicas about a group only if the heartbeats it received leave doubt.

use std::sync::Arc;
use std::time::Duration;

use futures_util::{StreamExt as _, stream};
use signpost_raft::machine::Term;
use tokio::sync::broadcast::error::RecvError;
use tokio::time::{Instant, sleep};

use super::calls::GroupState;
use super::evidence::GroupEvidence;
use super::notices::Notices;
use super::troubles::Troubles;
use crate::log::{Role, Status};
use crate::routes::RegistrationEvent::{Began, Unregistered};
use crate::routes::command::RouteCommand;
use crate::routes::group::Group;
use crate::service::NameService;

/// The pause between two checks while any group is in doubt.
const INTERVAL: Duration = Duration::from_millis(250);
/// The longest pause while no group is in doubt.
const CALM_INTERVAL: Duration = Duration::from_secs(2);
/// Checking a thousand groups costs as much as several hundred heartbeats. So while all groups are healthy, checks are
/// skipped until the tables or the heartbeats' revision change, a master may count as silent, or this time has passed.
const SKIPPED_FOR_MAX: Duration = Duration::from_secs(10);
/// The first pause after a wake-up; it then doubles. It is short because other replicas see the event a moment later.
const FIRST_PAUSE: Duration = Duration::from_millis(10);
/// The pause between two sweeps of the heartbeats.
const SWEEP_INTERVAL: Duration = Duration::from_secs(60);
/// The pause between two records of the logs of a healthy group. Each record is an entry of the Raft log.
const RECORD_INTERVAL: Duration = Duration::from_mins(5);
/// How long the changes of one group may take.
const DEADLINE: Duration = Duration::from_secs(2);
const GROUPS_AT_ONCE: usize = 128;

impl NameService {
    /// Keeps this replica's heartbeats, and elects masters while it leads.
    pub(crate) async fn run_controller(self: Arc<Self>) {
        let leading = async { tokio::join!(self.watch_groups(), self.record_logs()) };
        tokio::join!(self.keep_heartbeats(), leading, self.wake_role_waiters());
    }

    /// Records the logs that have grown, in case all brokers and replicas lose power together.
    async fn record_logs(&self) {
        loop {
            sleep(RECORD_INTERVAL).await;
            let mut states = self.select_groups(|_, _| true);
            if states.is_empty() || self.log.status().role != Role::Leader {
                continue;
            }
            self.gather_groups(&mut states).await;
            let record = |GroupState { name, group, evidence, .. }| async move {
                let Some(change) = evidence.next_record(&group, false) else { return };
                let (caller, cluster) = (self.own_caller("controller"), group.cluster.clone());
                let command = RouteCommand::ChangeGroup { cluster, name, change };
                // If this write fails, the next round records the logs.
                self.proposals.write(&caller, command, None, Instant::now() + DEADLINE).await.ok();
            };
            stream::iter(states).for_each_concurrent(GROUPS_AT_ONCE, record).await;
        }
    }

    /// Keeps the clock running, records which brokers unregister or return, and forgets old heartbeats.
    async fn keep_heartbeats(&self) {
        let (controller, mut changes) = (&self.controller, self.registrations.subscribe());
        let mut swept = Duration::ZERO;
        loop {
            let change = tokio::time::timeout(2 * INTERVAL, changes.recv()).await;
            let now = controller.now();
            match change {
                Ok(Ok(Some(change))) if matches!(change.what, Began | Unregistered) => {
                    let at = (change.what == Unregistered).then_some(now);
                    let (name, address) = (&change.key.name, &change.address);
                    if controller.heartbeats.lock().set_unregistered(name, address, at) {
                        controller.news.notify_one();
                    }
                }
                // Events were missed. The tables show which brokers have returned, and closed connections show a stop.
                Ok(Ok(None) | Err(RecvError::Lagged(_))) => {
                    for live in self.published.load().tables.registrations() {
                        let (name, address) = (&live.key.name, &live.address);
                        controller.heartbeats.lock().set_unregistered(name, address, None);
                    }
                }
                Ok(Err(RecvError::Closed)) => return,
                _ => {}
            }
            if now >= swept + SWEEP_INTERVAL {
                let view = self.reads.view_unchecked();
                controller.heartbeats.lock().sweep(now, |name| Some(view.tables.group(name)?));
                let mut memory = controller.memory.lock();
                memory.last_heard.retain(|name, _| view.tables.group(name).is_some());
                swept = now;
            }
        }
    }

    async fn watch_groups(self: &Arc<Self>) {
        let mut status = self.log.watch();
        while status.wait_for(|status| status.role == Role::Leader).await.is_ok() {
            // A new leader first applies all entries of the former one. Otherwise it might choose from an outdated in-sync set.
            let Ok(round) = self.rounds.confirm(Instant::now() + DEADLINE).await else {
                sleep(FIRST_PAUSE).await;
                continue;
            };
            // The role alone would not show that another replica has led during a pause.
            let still_leads =
                |status: &Status| status.role == Role::Leader && status.term == round.term;
            let (mut notices, mut troubles) = (Notices::default(), Troubles::default());
            let (mut last_inputs, mut calm_until, mut pause) = (None, Instant::now(), FIRST_PAUSE);
            while still_leads(&status.borrow()) {
                let inputs =
                    Some((self.published.applied(), self.controller.heartbeats.lock().revision));
                if inputs == last_inputs && Instant::now() < calm_until {
                    troubles.follow(self, &[]);
                } else {
                    let calm_for =
                        self.look_at_groups(round.term, &mut notices, &mut troubles).await;
                    calm_until = Instant::now() + calm_for.min(SKIPPED_FOR_MAX);
                    last_inputs = inputs;
                }
                pause = pause.min((calm_until - Instant::now()).clamp(INTERVAL, CALM_INTERVAL));
                pause = tokio::select! {
                    () = sleep(pause) => 2 * pause,
                    // Connections that end one after the other must not keep the leader busy.
                    () = self.controller.news.notified() => {
                        sleep(FIRST_PAUSE / 5).await;
                        FIRST_PAUSE
                    }
                };
            }
            troubles.end(&self.alarms);
        }
    }

    /// Checks all groups. Returns the time until a master can time out, or zero if a group needs another check.
    async fn look_at_groups(
        self: &Arc<Self>,
        term: Term,
        notices: &mut Notices,
        troubles: &mut Troubles,
    ) -> Duration {
        // Silence counts from this leader's first check.
        drop(self.controller.memory(self.log.watch().borrow().term));
        let mut calm_for = Duration::MAX;
        notices.forget_others(&self.reads.view_unchecked().tables);
        let mut wanted = self.select_groups(|name, group| {
            let calm = self.calm_for(name, group);
            let undisturbed = calm.filter(|_| notices.are_all_sent(name, group));
            calm_for = calm_for.min(undisturbed.unwrap_or_default());
            calm.is_none() || notices.is_due(name, group)
        });
        if !wanted.is_empty() {
            self.gather_groups(&mut wanted).await;
        }
        let reconciled = wanted.into_iter().map(|state| self.reconcile_watched(state, term));
        let done = stream::iter(reconciled.collect::<Vec<_>>()).buffer_unordered(GROUPS_AT_ONCE);
        let states: Vec<_> = done.inspect(|state| notices.send_due(self, state)).collect().await;
        troubles.follow(self, &states);
        calm_for
    }

    /// The time until the master of a group counts as silent, if it sends no more heartbeats. `None` means that the
    /// heartbeats at this replica suggest a failure, or that the group needs a change.
    fn calm_for(&self, name: &str, group: &Group) -> Option<Duration> {
        let now = self.controller.now();
        let evidence = GroupEvidence::new(group, self.controller.heartbeats.lock().of(name, now));
        let master = evidence.of(group, group.master()?).filter(|heard| heard.is_alive())?;
        let is_well = group.preferred.is_none_or(|id| group.master() == Some(id))
            && !evidence.has_lost_messages(group, master.beat.id)
            && self.next_group_change(name, group, &evidence, None).is_none();
        is_well.then(|| master.beat.timeout - master.age)
    }

    async fn reconcile_watched(&self, mut state: GroupState, term: Term) -> GroupState {
        if self.next_group_change(&state.name, &state.group, &state.evidence, None).is_some() {
            let (name, deadline) = (state.name.clone(), Instant::now() + DEADLINE);
            // The tables refuse the election if the master epoch has changed, or the member has left the in-sync set.
            let reconciled = match self.controller.locks.lock(&name, deadline).await {
                Ok(_guard) => self.reconcile_group(&mut state, None, term, deadline).await,
                Err(error) => Err(error),
            };
            if let Err(error) = reconciled {
                tracing::debug!(broker = name, %error, "a group was not changed");
            }
        }
        state
    }
}
