//! What a reply changes.

use std::time::Duration;

use super::{InFlight, Lease, Phase, SentRequest, Timer};
use crate::client::Claim;
use crate::lease::{
    INCARNATION_LIMIT, MAX_PAUSE, MAX_SPREAD, MIN_PAUSE, Refusal, Reply, StopCause,
};

impl Lease {
    /// Takes the reply to the request of the last step.
    pub(crate) fn replied(&mut self, now: Duration, reply: Reply) {
        let Some(InFlight { kind, sent_at }) = self.in_flight.take() else { return };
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
            // A patch does not renew the lease.
            Reply::Patched(_) => self.write.failures = 0,
            Reply::Unregistered => {
                self.phase = Phase::Stopped(StopCause::Asked { unregistered: true });
            }
            Reply::Refused(refusal) if self.phase == Phase::Leaving => match kind {
                SentRequest::Register => {
                    self.may_be_registered |= refusal == Refusal::Unknown;
                    self.unregister_or_stop();
                }
                _ => self.leaving_refused(now, refusal),
            },
            Reply::Refused(refusal) => self.refused(now, kind, refusal),
        }
    }

    fn refused(&mut self, now: Duration, kind: SentRequest, refusal: Refusal) {
        match refusal {
            Refusal::Superseded(highest) => {
                self.raise_to =
                    self.above(highest).filter(|_| matches!(kind, SentRequest::Register));
                if self.raise_to.is_some() {
                    self.need_registration();
                    self.back_off_write(now, None);
                    return;
                }
                (self.epoch, self.held_until) = (None, None);
                self.phase = Phase::Stopped(StopCause::Superseded);
            }
            Refusal::Gone | Refusal::OtherHistory => {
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
                self.need_registration();
                self.back_off_write(now, None);
            }
            Refusal::NotDone(pause) => match kind {
                SentRequest::Heartbeat => self.back_off_renewal(now, pause),
                SentRequest::Patch(mut change) => {
                    change.extend(std::mem::take(&mut self.pending));
                    self.pending = change;
                    self.back_off_write(now, pause);
                }
                SentRequest::Register | SentRequest::Unregister => self.back_off_write(now, pause),
            },
            Refusal::Unknown => {
                match kind {
                    SentRequest::Heartbeat => return self.back_off_renewal(now, None),
                    SentRequest::Patch(_) => self.need_registration(),
                    SentRequest::Register => self.may_be_registered = true,
                    SentRequest::Unregister => {}
                }
                self.back_off_write(now, None);
            }
        }
    }

    fn leaving_refused(&mut self, now: Duration, refusal: Refusal) {
        match refusal {
            // That registration is gone. A later one with an unknown outcome may have been executed. It is removed by
            // its incarnation alone.
            Refusal::Gone if self.epoch.is_some() => self.epoch = None,
            // What is registered now belongs to another process.
            Refusal::Gone | Refusal::Superseded(_) | Refusal::OtherHistory => {
                self.phase = Phase::Stopped(StopCause::Asked { unregistered: true });
            }
            Refusal::Stale(highest) => {
                self.overtake(highest);
                self.back_off_write(now, None);
            }
            Refusal::NotDone(pause) => self.back_off_write(now, pause),
            Refusal::Unknown => self.back_off_write(now, None),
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

    /// Continues above the highest seq that the name service knows of this incarnation.
    fn overtake(&mut self, highest: Option<Claim>) {
        if let Some(highest) = highest.filter(|known| known.incarnation == self.claim.incarnation) {
            self.claim.seq = self.claim.seq.max(highest.seq);
        }
    }

    fn renewed(&mut self, sent_at: Duration, ttl_ms: u64) {
        self.ttl = Duration::from_millis(ttl_ms.max(1));
        self.held_until = Some(sent_at + self.ttl);
        let pause = self.jitter.between(self.ttl / 4, self.ttl / 3);
        self.renew = Timer { at: sent_at + pause, failures: 0 };
    }

    fn back_off_renewal(&mut self, now: Duration, asked: Option<Duration>) {
        self.renew = self.backed_off(self.renew, now, asked);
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
