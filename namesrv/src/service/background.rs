//! What a replica does besides answering calls: it runs background tasks, and reacts to each change of the tables.

use std::sync::atomic::Ordering;
use std::sync::{Arc, OnceLock, Weak};

use signpost_raft::machine::{NodeId, Term};
use tokio::time::{Instant, timeout_at};

use super::NameService;
use crate::lessor::ROUND_INTERVAL;
use crate::log::{Role, Status};
use crate::machine::ChangeSink;
use crate::routes::command::ExpiryCause;
use crate::routes::{RegistrationChange, RegistrationEvent};

fn leadership(status: &Status) -> (Term, Role, Option<NodeId>) {
    (status.term, status.role, status.leader)
}

impl NameService {
    pub(crate) fn spawn_tasks(self: &Arc<Self>) {
        self.spawn(Arc::clone(self).run_first_catch_up());
        let this = Arc::clone(self);
        self.spawn(
            Arc::clone(&self.lessor).run_scanner(move |key| this.registration_locks.is_in_use(key)),
        );
        self.spawn(Arc::clone(self).run_rounds());
        self.spawn(Arc::clone(self).run_address_updates());
        self.spawn(Arc::clone(self).run_inquiries());
        self.spawn(Arc::clone(self).run_alarms());
        self.spawn(Arc::clone(self).run_topics());
        self.spawn(Arc::clone(self).run_drains());
        self.spawn(Arc::clone(self).run_controller());
        let (mut status, published) = (self.log.watch(), Arc::clone(&self.published));
        self.spawn(async move {
            if status.wait_for(|status| status.caught_up).await.is_ok() {
                published.set_caught_up();
            }
        });
        let (mut status, this) = (self.log.watch(), Arc::clone(self));
        self.spawn(async move {
            if status.wait_for(|status| status.removed).await.is_ok() {
                this.reads.end_waits();
            }
        });
    }

    /// Waits until a background task has panicked. The replica must then end: without its scanner, for example, it would
    /// seem healthy and expire nobody. A panic in a client's call fails only that call.
    pub async fn panicked(&self) {
        self.background.panicked.cancelled().await;
    }

    /// Runs a background task until it ends or the service stops.
    pub(crate) fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        self.background.spawn(task);
    }

    /// Confirms read-index rounds regularly, and at once when the leadership changes. The leader needs regular rounds
    /// because a long gap between two rounds restarts the ttl of its leases, which delays expiries. On every replica,
    /// the rounds keep the quorum age (the time since the last confirmed round) low.
    async fn run_rounds(self: Arc<Self>) {
        let mut status = self.log.watch();
        loop {
            let begun = Instant::now();
            let before = leadership(&status.borrow_and_update());
            let interval = match before.1 {
                Role::Leader => self.lessor.round_interval(),
                _ => ROUND_INTERVAL,
            };
            if before.2.is_some() {
                let patience = interval.max(self.config.timings.election_timeout_max);
                match self.rounds.confirm(begun + patience).await {
                    Ok(round) => self.lessor.note_round(&round),
                    Err(error) => tracing::debug!(%error, "a background round was not confirmed"),
                }
            }
            let changed = status.wait_for(|status| leadership(status) != before);
            if let Ok(Err(_)) = timeout_at(begun + interval, changed).await {
                return; // The log is gone.
            }
        }
    }

    /// Raises and ends the alarms that follow from the state of the log.
    async fn run_alarms(self: Arc<Self>) {
        let mut status = self.log.watch();
        let mut trouble = None;
        loop {
            let changed = status.wait_for(|status| status.trouble != trouble);
            let Ok(now) = changed.await.map(|status| status.trouble.clone()) else { return };
            self.alarms.follow(now.as_ref());
            trouble = now;
        }
    }

    /// Returns the callback for newly published tables. It does nothing until `service` is set. The log calls it between
    /// two applies, so it must be quick.
    pub(crate) fn change_sink(service: Arc<OnceLock<Weak<Self>>>) -> ChangeSink {
        Box::new(move |changes, view| {
            let Some(service) = service.get().and_then(Weak::upgrade) else { return };
            service.access.refresh();
            // The lessor is told first, so that a registration has its lease before waiting reads are woken.
            service.lessor.observe(changes, &view.tables);
            service.reads.observe(changes, view);
            for change in &changes.registrations {
                service.record(change);
                // It is no error if nobody listens.
                service.registrations.send(Some(change.clone())).ok();
            }
            if changes.everything {
                service.registrations.send(None).ok();
            }
        })
    }

    /// Counts a registration that has begun or ended, and logs it.
    fn record(&self, change: &RegistrationChange) {
        let RegistrationChange { key, epoch, address, index, what } = change;
        let counters = &self.counters;
        let (counter, event, cause) = match what {
            RegistrationEvent::Began => (&counters.registered, "registered", "request"),
            RegistrationEvent::Superseded => {
                (&counters.superseded, "superseded", "a newer process")
            }
            RegistrationEvent::Unregistered => (&counters.unregistered, "unregistered", "request"),
            RegistrationEvent::AddressReused => {
                let cause = "its address was registered elsewhere";
                (&counters.unregistered, "unregistered", cause)
            }
            RegistrationEvent::Deposed => {
                (&counters.superseded, "superseded", "its group has elected another master")
            }
            RegistrationEvent::Expired(ExpiryCause::Silent) => {
                (&counters.expired_silent, "expired", "silent for its whole ttl")
            }
            RegistrationEvent::Expired(ExpiryCause::Closed) => {
                (&counters.expired_closed, "expired", "closed all its connections")
            }
        };
        counter.fetch_add(1, Ordering::Relaxed);
        tracing::info!(
            cluster = %key.cluster, broker = %key.name, id = key.id, address = %address,
            epoch, index, cause, "broker {event}"
        );
    }
}
