//! The state of a lease, what is to be done next, and what a reply changes.
//!
//! Renewals and writes have separate timers. Otherwise a write that is always refused, for example of a topic with a bad
//! name, would let the broker expire.

use std::collections::BTreeSet;
use std::mem::{replace, take};
use std::time::Duration;

use super::{
    ASSUMED_TTL, INCARNATION_LIMIT, MAX_PAUSE, MAX_SPREAD, MIN_PAUSE, Outgoing, Refusal, Reply,
    Step, StopCause, TopicChange,
};
use crate::client::Claim;
use crate::jitter::Jitter;
use crate::keeper::LeaseOptions;
use crate::types::{Heartbeat, Patch, Registration};

/// The state machine. Its driver asks for a [`Lease::step`], carries it out, passes the reply to [`Lease::replied`], and
/// asks again.
#[derive(Debug)]
pub(crate) struct Lease {
    /// The broker's registration, without incarnation and seq.
    content: Registration,
    takeover: bool,
    /// Incarnation and seq of the last write that was sent.
    claim: Claim,
    phase: Phase,
    /// Epoch of the present registration, as far as known.
    pub(crate) epoch: Option<u64>,
    /// A registration has been acknowledged at some time.
    was_registered: bool,
    /// The outcome of a registration is unknown.
    may_be_registered: bool,
    /// The incarnation under which this process continues, once it is stored.
    raise_to: Option<u64>,
    /// The whole content must be sent. This is always so while there is no epoch.
    registration_due: bool,
    /// The content has not changed since the last registration was sent. So it may be sent again with the same seq.
    content_sent: bool,
    /// Changes of topics that have not been sent yet.
    pending: TopicChange,
    /// The pending topics that were deleted and created again. Their deletion is sent first, in a patch of its own.
    /// Otherwise one with the same settings would count as unchanged, although its route may have been deleted.
    recreated: BTreeSet<String>,
    /// The request that has no reply yet, and when it was sent.
    in_flight: Option<(SentRequest, Duration)>,
    pub(crate) ttl: Duration,
    /// When the lease ends, as of the last acknowledged renewal.
    pub(crate) held_until: Option<Duration>,
    renew: Timer,
    write: Timer,
    jitter: Jitter,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Phase {
    Active,
    Leaving,
    Stopped(StopCause),
}

/// The keeper was told to stop, and this process has no registration any more.
const UNREGISTERED: Phase = Phase::Stopped(StopCause::Asked { unregistered: true });

/// When something is to be done next, and how often it has failed since it last succeeded.
#[derive(Debug, Clone, Copy, Default)]
struct Timer {
    at: Duration,
    failures: u32,
}

#[derive(Debug)]
enum SentRequest {
    Register,
    Heartbeat,
    Patch(TopicChange),
    Unregister,
}

impl Lease {
    /// The first step registers the broker.
    pub(crate) fn new(content: Registration, options: &LeaseOptions) -> Self {
        let LeaseOptions { incarnation, takeover, seed } = *options;
        Self {
            ttl: content.lease_ttl_ms.map_or(ASSUMED_TTL, Duration::from_millis),
            content,
            takeover,
            claim: Claim { incarnation, seq: 0 },
            phase: Phase::Active,
            epoch: None,
            was_registered: false,
            may_be_registered: false,
            raise_to: None,
            registration_due: true,
            content_sent: false,
            pending: TopicChange::default(),
            recreated: BTreeSet::new(),
            in_flight: None,
            held_until: None,
            renew: Timer::default(),
            write: Timer::default(),
            jitter: Jitter::new(seed),
        }
    }

    /// Whether the registration and all changes have been acknowledged.
    pub(crate) fn is_up_to_date(&self) -> bool {
        let writing = !matches!(self.in_flight, None | Some((SentRequest::Heartbeat, _)));
        !writing && !self.registration_due && !self.has_pending()
    }

    /// The broker's topics have changed. The change is sent when no request is in flight and the write timer is due.
    pub(crate) fn change(&mut self, change: TopicChange) {
        for (topic, config) in &change.topics {
            match config {
                Some(config) => self.content.topics.insert(topic.clone(), config.clone()),
                None => self.content.topics.remove(topic),
            };
        }
        self.content.data_version = change.data_version.or(self.content.data_version);
        self.add_pending(change);
        self.content_sent = false;
    }

    fn add_pending(&mut self, later: TopicChange) {
        for (topic, config) in later.topics {
            if config.is_some() && self.pending.topics.get(&topic) == Some(&None) {
                self.recreated.insert(topic.clone());
            }
            self.pending.topics.insert(topic, config);
        }
        self.pending.data_version = later.data_version.or(self.pending.data_version);
    }

    /// Makes the next heartbeat due now.
    pub(crate) fn renew_at_once(&mut self) {
        self.renew.at = Duration::ZERO;
    }

    /// Unregisters, and stops. If a registration is in flight, its reply is waited for. The replies to other requests are
    /// ignored: the unregistration has a higher seq and undoes them.
    ///
    /// Nothing is sent if the broker is certainly not registered.
    pub(crate) fn leave(&mut self) {
        if self.phase != Phase::Active {
            return;
        }
        self.write = Timer::default();
        if matches!(self.in_flight, Some((SentRequest::Register, _))) {
            self.phase = Phase::Leaving;
            return;
        }
        self.in_flight = None;
        self.unregister_or_stop();
    }

    fn unregister_or_stop(&mut self) {
        let must_unregister = self.epoch.is_some() || self.may_be_registered;
        self.phase = if must_unregister { Phase::Leaving } else { UNREGISTERED };
    }

    /// What to do at `now`. Must not be called between [`Step::Send`] and [`Lease::replied`].
    pub(crate) fn step(&mut self, now: Duration) -> Step {
        debug_assert!(self.in_flight.is_none(), "one request at a time");
        match self.phase {
            Phase::Stopped(cause) => Step::Stopped(cause),
            Phase::Leaving if now < self.write.at => Step::WaitUntil(self.write.at),
            Phase::Leaving => {
                self.claim.seq += 1;
                let (claim, epoch) = (self.claim, self.epoch);
                self.send(now, SentRequest::Unregister, Outgoing::Unregister { claim, epoch })
            }
            Phase::Active => self.step_active(now),
        }
    }

    /// Records whether [`Step::RaiseIncarnation`] has succeeded. If not, the broker registers under the old one and
    /// is refused again.
    pub(crate) fn incarnation_stored(&mut self, is_stored: bool) {
        if let Some(incarnation) = self.raise_to.take()
            && is_stored
        {
            self.claim = Claim { incarnation, seq: 0 };
        }
    }

    fn step_active(&mut self, now: Duration) -> Step {
        if let Some(incarnation) = self.raise_to {
            return Step::RaiseIncarnation(incarnation);
        }
        let renew_at = match self.next_heartbeat() {
            Some((at, beat)) if now >= at => return self.send(now, SentRequest::Heartbeat, beat),
            later => later.map_or(Duration::MAX, |(at, _)| at),
        };
        let has_writes = self.registration_due || self.has_pending();
        if !has_writes || now < self.write.at {
            let write_at = if has_writes { self.write.at } else { Duration::MAX };
            return Step::WaitUntil(write_at.min(renew_at));
        }
        match self.epoch.filter(|_| !self.registration_due) {
            Some(epoch) => self.send_patch(now, epoch),
            None => self.send_registration(now),
        }
    }

    /// The next heartbeat, and when it is due. `None` means that the broker is not registered.
    pub(crate) fn next_heartbeat(&self) -> Option<(Duration, Outgoing)> {
        let beat = Heartbeat { incarnation: Some(self.claim.incarnation), epoch: self.epoch? };
        Some((self.renew.at, Outgoing::Heartbeat(beat)))
    }

    /// Takes the reply to a heartbeat that was sent while a write is in flight. A refusal only leads to another try,
    /// because that write may have begun a new epoch.
    pub(crate) fn replied_during_write(&mut self, sent_at: Duration, now: Duration, reply: Reply) {
        let pause = match reply {
            Reply::Renewed(renewed) => return self.renewed(sent_at, renewed.lease_ttl_ms),
            Reply::Refused(Refusal::NotDone(pause)) => pause,
            _ => None,
        };
        self.retry_later(now, SentRequest::Heartbeat, pause);
    }

    fn send_registration(&mut self, now: Duration) -> Step {
        if !self.content_sent {
            self.claim.seq += 1;
            self.content_sent = true;
        }
        (self.pending, self.recreated) = Default::default();
        let registration = Registration {
            incarnation: Some(self.claim.incarnation),
            seq: Some(self.claim.seq),
            ..self.content.clone()
        };
        let takeover = self.takeover;
        self.send(now, SentRequest::Register, Outgoing::Register { registration, takeover })
    }

    fn send_patch(&mut self, now: Duration, epoch: u64) -> Step {
        self.claim.seq += 1;
        let change = if self.recreated.is_empty() {
            take(&mut self.pending)
        } else {
            let topics = take(&mut self.recreated).into_iter().map(|topic| (topic, None)).collect();
            TopicChange { topics, data_version: None }
        };
        let patch = Patch {
            incarnation: self.claim.incarnation,
            epoch,
            seq: self.claim.seq,
            data_version: change.data_version,
            topics: change.topics.clone(),
        };
        self.send(now, SentRequest::Patch(change), Outgoing::Patch(patch))
    }

    fn send(&mut self, now: Duration, kind: SentRequest, outgoing: Outgoing) -> Step {
        self.in_flight = Some((kind, now));
        Step::Send(outgoing)
    }

    fn has_pending(&self) -> bool {
        !self.pending.topics.is_empty() || self.pending.data_version.is_some()
    }

    /// Takes the reply to the request of the last step.
    pub(crate) fn replied(&mut self, now: Duration, reply: Reply) {
        let Some((kind, sent_at)) = self.in_flight.take() else { return };
        // The broker may be registered even after `Stale`: an earlier attempt may have been applied, and only the retry
        // refused.
        self.may_be_registered |= matches!(
            (&kind, &reply),
            (SentRequest::Register, Reply::Refused(Refusal::Unknown | Refusal::Stale(_)))
        );
        match reply {
            Reply::Registered(registered) => {
                self.epoch = Some(registered.epoch);
                self.was_registered = true;
                self.may_be_registered = false;
                self.registration_due = false;
                self.write.failures = 0;
                self.renewed(sent_at, registered.lease_ttl_ms);
            }
            Reply::Renewed(renewed) => self.renewed(sent_at, renewed.lease_ttl_ms),
            // The leader renews the lease for a patch, but its answer has no ttl. So the next heartbeat stays due as before.
            Reply::Patched(_) => self.write.failures = 0,
            Reply::Unregistered => self.phase = UNREGISTERED,
            Reply::Refused(refusal) if self.phase == Phase::Leaving => match kind {
                SentRequest::Register => self.unregister_or_stop(),
                _ => self.leaving_refused(now, refusal),
            },
            Reply::Refused(refusal) => self.refused(now, kind, refusal),
        }
    }

    fn refused(&mut self, now: Duration, kind: SentRequest, refusal: Refusal) {
        match refusal {
            Refusal::Superseded(highest) => {
                self.raise_to = self.above(highest);
                if self.raise_to.is_some() {
                    return self.register_later(now);
                }
                (self.epoch, self.held_until) = (None, None);
                self.phase = Phase::Stopped(StopCause::Superseded);
            }
            Refusal::Gone | Refusal::OtherHistory => {
                // A restored cluster may have the registration from its backup.
                self.may_be_registered |= refusal == Refusal::OtherHistory && self.epoch.is_some();
                (self.epoch, self.held_until) = (None, None);
                self.need_registration();
                if matches!(kind, SentRequest::Register) {
                    self.back_off_write(now, None);
                } else {
                    let spread = self.jitter.between(Duration::ZERO, MAX_SPREAD);
                    self.write = Timer { at: now + spread, failures: 0 };
                }
            }
            Refusal::Stale(highest) => {
                self.overtake(highest);
                self.register_later(now);
            }
            Refusal::NotDone(pause) => self.retry_later(now, kind, pause),
            Refusal::Unknown if matches!(kind, SentRequest::Patch(_)) => self.register_later(now),
            Refusal::Unknown => self.retry_later(now, kind, None),
        }
    }

    fn retry_later(&mut self, now: Duration, kind: SentRequest, asked: Option<Duration>) {
        match kind {
            SentRequest::Heartbeat => self.renew = self.backed_off(self.renew, now, asked),
            SentRequest::Patch(change) => {
                let later = replace(&mut self.pending, change);
                self.add_pending(later);
                self.back_off_write(now, asked);
            }
            SentRequest::Register | SentRequest::Unregister => self.back_off_write(now, asked),
        }
    }

    fn leaving_refused(&mut self, now: Duration, refusal: Refusal) {
        match refusal {
            // That epoch is gone, but a later registration or one from a backup may be there. It is removed by
            // its incarnation alone.
            Refusal::Gone | Refusal::OtherHistory if self.epoch.is_some() => self.epoch = None,
            // What is registered now belongs to another process.
            Refusal::Gone | Refusal::Superseded(_) => self.phase = UNREGISTERED,
            Refusal::Stale(highest) => {
                self.overtake(highest);
                self.back_off_write(now, None);
            }
            Refusal::NotDone(pause) => self.back_off_write(now, pause),
            Refusal::Unknown | Refusal::OtherHistory => self.back_off_write(now, None),
        }
    }

    /// The incarnation above the highest known one, if this process has never been registered.
    fn above(&self, highest: Option<Claim>) -> Option<u64> {
        let next = highest?.incarnation.checked_add(1)?;
        (!self.was_registered && next < INCARNATION_LIMIT).then_some(next)
    }

    /// The whole content must be sent under a new seq.
    fn need_registration(&mut self) {
        self.registration_due = true;
        self.content_sent = false;
    }

    /// Schedules a whole registration, with backoff.
    fn register_later(&mut self, now: Duration) {
        self.need_registration();
        self.back_off_write(now, None);
    }

    /// Continues above the highest seq that the name service knows of this incarnation.
    fn overtake(&mut self, highest: Option<Claim>) {
        if let Some(highest) = highest.filter(|known| known.incarnation == self.claim.incarnation) {
            self.claim.seq = self.claim.seq.max(highest.seq);
        }
    }

    fn renewed(&mut self, sent_at: Duration, ttl_ms: u64) {
        // A heartbeat that was sent later may have been answered already.
        let sent_at = self.held_until.map_or(sent_at, |until| sent_at.max(until - self.ttl));
        self.ttl = Duration::from_millis(ttl_ms.max(1));
        self.held_until = Some(sent_at + self.ttl);
        let pause = self.jitter.between(self.ttl / 4, self.ttl / 3);
        self.renew = Timer { at: sent_at + pause, failures: 0 };
    }

    fn back_off_write(&mut self, now: Duration, asked: Option<Duration>) {
        self.write = self.backed_off(self.write, now, asked);
    }

    fn backed_off(&self, timer: Timer, now: Duration, asked: Option<Duration>) -> Timer {
        let cap = MAX_PAUSE.min(self.ttl / 8).max(Duration::from_millis(1));
        let backoff = self.jitter.backoff(timer.failures, MIN_PAUSE.min(cap), cap);
        // `Retry-After` is obeyed, but not for so long that the lease ends.
        let asked = asked.map_or(Duration::ZERO, |asked| asked.min(self.ttl / 4));
        Timer { at: now + backoff + asked, failures: timer.failures.saturating_add(1) }
    }
}
