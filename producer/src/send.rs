//! The send loop: how often a message is tried, at which broker, and until when. Each attempt has a deadline, and so has
//! the whole send. Source: RocketMQ `DefaultMQProducerImpl.sendDefaultImpl`, `MQClientAPIImpl.onExceptionImpl`.
//!
//! | mode | attempts | tried again after |
//! | --- | --- | --- |
//! | sync | 1 + `retries` | no connection, no answer, a `CheckForbiddenHook` that refuses, the codes of `retry_codes` |
//! | sync, fixed queue | 1 | |
//! | async | 1 + `async_retries` | no connection, no answer |
//! | one-way | 1 | |
//!
//! An order key or a selector fixes the queue of a message. An async send of such a message is retried at that queue, and
//! a sync send has one attempt. Other retries go to another broker, if there is one.
//! With `retry_not_store_ok`, a message without a fixed queue is also retried if it was stored, but its flush or
//! replication was not confirmed. Near the deadline the producer does not retry, unless an earlier attempt already has an
//! unknown outcome (`ATTEMPT_TIME_MIN`).
//!
//! When a stock producer retries an async send at another broker, the request header keeps the queue id and the broker
//! name of the first attempt. This producer writes a new header, with the queue id and the broker name of the retry.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::{Instant, sleep_until};

use crate::attempt::may_have_stored;
use crate::faults::FaultAvoidance;
use crate::hooks::CommunicationMode;
use crate::outcome::{Attempt, Cause, SendError, SendStatus, Sent};
use crate::outgoing::Outgoing;
use crate::producer::ProducerState;
use crate::queues::Destination;

/// An attempt that starts just before the deadline may be interrupted, and then its outcome is unknown. So a send stops
/// waiting for permits and stops retrying this long before its deadline (at most a tenth of `send_timeout`). If an
/// earlier outcome is already unknown, it retries until the deadline.
const ATTEMPT_TIME_MIN: Duration = Duration::from_millis(250);
/// The pause before each attempt after the third. Without it, a large number of retries would be a busy loop.
const RETRY_PAUSE: Duration = Duration::from_millis(10);
/// The most attempts that an error lists. This bounds a send's memory when its retries and time are unlimited.
const LISTED_ATTEMPTS_MAX: usize = 100;

impl ProducerState {
    /// Sends until a broker has stored the message, no attempt is left, or the deadline has passed. Returns one outcome
    /// for each message, and none for a one-way send.
    pub(crate) async fn deliver(&self, mut outgoing: Outgoing) -> Result<Vec<Sent>, SendError> {
        outgoing.compress(self.config.compression).await;
        let (outgoing, deadline) = (&outgoing, outgoing.deadline);
        let attempts = self.attempts(outgoing);
        // The attempts that failed, in order, and the brokers that have been tried, the latest last.
        let (mut failed, mut avoid) = (Vec::new(), Vec::new());
        let mut maybe_stored = false;
        // A broker has stored the message, but has not confirmed its flush or its copy on a slave.
        let mut stored = None;
        let mut last = Cause::Deadline;
        for number in 1..=attempts {
            if Instant::now() >= deadline {
                break;
            }
            let to = match &outgoing.fixed_queue {
                Some(fixed) if number == 1 => Ok(fixed.clone()),
                // The queue is looked up for each attempt, because the route may have changed since the last one.
                _ => self.choose(outgoing, &avoid).await,
            };
            let to = match to {
                Ok(to) => to,
                Err(cause) => {
                    last = cause;
                    break;
                }
            };
            // The attempt is timed from here, so that a wait for the route does not count as the broker's latency.
            let begun = Instant::now();
            let until = match number < attempts {
                true => deadline.min(begun + self.config.attempt_timeout),
                false => deadline,
            };
            let ended = self.attempt(outgoing, &to, number, until).await;
            let broker = to.queue.broker_name.clone();
            self.record(&broker, begun.elapsed(), &ended);
            match ended {
                Ok(sent) => {
                    let is_confirmed = sent.iter().all(|sent| sent.status == SendStatus::Ok);
                    // At a fixed queue, another attempt would only store the message there once more.
                    let may_go_elsewhere = outgoing.fixed_queue.is_none();
                    if is_confirmed || !(self.config.retry_not_store_ok && may_go_elsewhere) {
                        return Ok(sent);
                    }
                    stored = Some(sent);
                }
                Err(cause) => {
                    tracing::debug!(message_id = ?outgoing.message_ids.first(), %cause, broker,
                        attempt = number, "attempt to send failed");
                    maybe_stored |= may_have_stored(&cause);
                    let (queue, address) = (to.queue, to.address.to_string());
                    failed.truncate(LISTED_ATTEMPTS_MAX - 1);
                    failed.push(Attempt { queue, address, cause: cause.clone() });
                    last = cause;
                    let must_not_repeat = maybe_stored && !self.config.retry_unknown;
                    if must_not_repeat || !self.may_try_again(&last, outgoing.mode) {
                        break;
                    }
                }
            }
            if (3..attempts).contains(&number) {
                sleep_until(deadline.min(Instant::now() + RETRY_PAUSE)).await;
            }
            if !maybe_stored && Instant::now() >= self.latest_start(deadline) {
                break;
            }
            avoid.retain(|tried| *tried != broker);
            avoid.push(broker);
        }
        match stored {
            Some(stored) => Ok(stored),
            None if maybe_stored => Err(SendError::Unknown { cause: last, attempts: failed }),
            None => Err(SendError::Failed { cause: last, attempts: failed }),
        }
    }

    /// The last moment at which an attempt is worth beginning.
    pub(crate) fn latest_start(&self, deadline: Instant) -> Instant {
        deadline - ATTEMPT_TIME_MIN.min(self.config.send_timeout / 10)
    }

    /// Returns the maximum number of attempts for this send, including the first one.
    fn attempts(&self, outgoing: &Outgoing) -> u32 {
        let retries = match outgoing.mode {
            CommunicationMode::Async => self.config.async_retries,
            CommunicationMode::Sync if outgoing.fixed_queue.is_none() => self.config.retries,
            CommunicationMode::Sync | CommunicationMode::OneWay => 0,
        };
        retries.saturating_add(1)
    }

    fn may_try_again(&self, cause: &Cause, mode: CommunicationMode) -> bool {
        match cause {
            Cause::Transport { .. } => true,
            Cause::Broker { code, .. } => {
                mode == CommunicationMode::Sync && self.config.retry_codes.contains(code)
            }
            Cause::Forbidden { .. } => mode == CommunicationMode::Sync,
            _ => false,
        }
    }

    /// The queue for the next attempt.
    async fn choose(&self, outgoing: &Outgoing, avoid: &[String]) -> Result<Destination, Cause> {
        let topic = &outgoing.topic;
        let queues = self.routes.queues(topic, outgoing.deadline).await?;
        if let Some(Destination { queue, .. }) = &outgoing.fixed_queue {
            return queues.find(queue).ok_or_else(|| Cause::QueueGone(queue.clone()));
        }
        let (name, position) = (&*topic.name, topic.next_position());
        let preferred = self.faults.as_deref().map(Mutex::lock).and_then(|faults| {
            let now = Instant::now();
            let available = |broker: &str| faults.is_available(broker, now);
            let reachable = |broker: &str| faults.is_reachable(broker);
            queues
                .pick_among(name, position, avoid, available)
                .or_else(|| queues.pick_among(name, position, avoid, reachable))
        });
        let picked = preferred.or_else(|| queues.pick(name, position, avoid));
        picked.ok_or_else(|| Cause::NoRoute { topic: name.to_owned() })
    }

    /// Tells the fault table, if there is one, how an attempt ended.
    fn record(&self, broker: &str, latency: Duration, ended: &Result<Vec<Sent>, Cause>) {
        let Some(mut faults) = self.faults.as_deref().map(Mutex::lock) else { return };
        let FaultAvoidance { failure_latency, detector, .. } = faults.rules;
        let (latency, reachable) = match ended {
            Ok(_) | Err(Cause::Forbidden { .. }) => (latency, true),
            Err(Cause::Hook { .. }) => return,
            // A transport error marks the broker as unreachable only if a detector can probe it and
            // clear the mark. A broker's error answer always marks it, as in RocketMQ 5.x.
            Err(Cause::Transport { .. }) => (failure_latency, detector.is_none()),
            Err(_) => (failure_latency, false),
        };
        faults.record(broker, latency, reachable, Instant::now());
    }
}
