//! [`Delivery`]: a message that waits for its outcome.

use std::ops::Deref;
use std::sync::Arc;
use std::time::Duration;

use signpost_remoting::broker::SendBackHeader;
use tokio::time::sleep;

use super::Received;
use super::held::HeldQueue;
use super::marks::Mark;
use super::window::Ticket;
use crate::brokers::has_room_for_properties;
use crate::error::Error;

/// Two special delay levels: the broker chooses the delay, or there is no retry.
const BROKER_CHOOSES: i32 = 0;
const DEAD_LETTER: i32 = -1;
/// The pause before a message that the broker did not take back is delivered again. The Java client uses the same.
const NOT_TAKEN_PAUSE: Duration = Duration::from_secs(5);

/// A message that the group's progress waits for. It can be moved to any task or thread. Dropping it, as a panic or a
/// `?` does, is the same as [`Delivery::retry`].
#[derive(derive_more::Debug)]
#[must_use = "a message that is not acknowledged is delivered again"]
#[debug("Delivery({:?})", **self)]
pub struct Delivery {
    held: Arc<HeldQueue>,
    ticket: Ticket,
    /// It is taken out when the outcome is known.
    message: Option<Received>,
}

impl Deref for Delivery {
    type Target = Received;

    fn deref(&self) -> &Received {
        self.message.as_ref().expect("every outcome consumes the delivery")
    }
}

impl Delivery {
    pub(super) fn new(held: Arc<HeldQueue>, ticket: Ticket, message: Received) -> Self {
        Self { held, ticket, message: Some(message) }
    }

    /// The message is processed. The progress passes it when all before it in its queue are finished too.
    pub fn ack(self) {
        self.finish();
    }

    /// Acknowledges the message, and returns it.
    pub(super) fn finish(mut self) -> Option<Received> {
        self.held.finish(self.ticket);
        self.message.take()
    }

    /// Processing has failed. The broker delivers the message to the group again: after 10 s, and later each time. An
    /// ordered or broadcasting consumer retries it itself, after [`retry_pause`](super::ConsumerBuilder::retry_pause).
    /// After [`max_retries`](super::ConsumerBuilder::max_retries) it becomes a [dead letter](Self::dead_letter).
    pub fn retry(mut self) {
        self.fail(BROKER_CHOOSES);
    }

    /// Like [`Delivery::retry`], with one of the broker's delay levels: by default 1 is 1 s, 2 is 5 s, and 18 is 2 h. With
    /// 0 the broker chooses. A consumer that retries the message itself ignores the level.
    pub fn retry_at_level(mut self, level: u8) {
        self.fail(level.into());
    }

    /// The message can never be processed. It goes to the topic `%DLQ%<group>`. A broadcasting consumer only logs it.
    pub fn dead_letter(mut self) {
        self.fail(DEAD_LETTER);
    }

    /// The message was not tried, for example because the program is stopping. It comes again at once, here or at the
    /// queue's next holder, and that does not count as a retry.
    pub fn release(mut self) {
        let Some(message) = self.message.take() else { return };
        self.held.with(|state| {
            state.window.returned();
            state.window.put_back(self.ticket, message);
        });
    }

    fn fail(&mut self, level: i32) {
        if let Some(message) = self.message.take() {
            let failed = failed(Arc::clone(&self.held), self.ticket, message, level);
            self.held.shared.runtime.spawn(failed);
        }
    }
}

impl Drop for Delivery {
    fn drop(&mut self) {
        self.fail(BROKER_CHOOSES);
    }
}

/// Hands a failed message back to its broker, or delivers it again. The progress cannot pass it until the broker has it.
async fn failed(held: Arc<HeldQueue>, ticket: Ticket, mut message: Received, level: i32) {
    let (settings, queue) = (&held.shared.settings, &held.queue);
    let is_dead = level == DEAD_LETTER || message.retries() >= settings.max_retries();
    // A broker could take back only the whole record of a batch.
    let stays = settings.is_ordered || settings.is_broadcast || message.is_of_batch();
    let pause = if is_dead && settings.is_broadcast {
        tracing::warn!(%queue, offset = message.offset(), "a broadcast message is given up");
        return held.finish(ticket);
    } else if stays && !is_dead {
        settings.retry_pause
    } else {
        let header = SendBackHeader {
            offset: message.stored.physical_offset,
            group: settings.group.clone(),
            delay_level: if is_dead { DEAD_LETTER } else { level },
            origin_message_id: Some(message.id()),
            origin_topic: Some(message.topic().to_owned()),
            max_reconsume_times: Some(settings.max_retries().try_into().unwrap_or(i32::MAX)),
        };
        let sending = async {
            // A broker takes back whatever is at that log offset. If the log has lost its end, that is another message.
            // A message of a batch cannot be checked, because its queue offset is not that of its record.
            let (calls, mark) = (held.calls()?, Mark::of(&message.stored));
            if !message.is_of_batch() && mark.replaced_from(&held, &calls).await?.is_some() {
                return Ok(false);
            }
            let stored = &message.stored;
            match calls.send_back(header).await {
                // The broker may refuse for ever: it is read-only, has removed the message for its age, or has no room for
                // the properties that it would add. The queue's progress must still move on.
                Err(Error::Refused { .. }) if is_dead => calls.send_copy(stored, None).await?,
                // Redeliveries at this consumer would use up all retries within minutes.
                Err(Error::Refused { .. }) if has_room_for_properties(stored) => {
                    let level = if level == BROKER_CHOOSES { stored.retry_level() } else { level };
                    calls.send_copy(stored, Some(level)).await?
                }
                sent => sent?,
            }
            Ok(true)
        };
        match sending.await {
            Ok(true) => return held.finish(ticket),
            Ok(false) => {}
            Err(error) => held.note(Some(&error)),
        }
        NOT_TAKEN_PAUSE
    };
    held.with(|state| state.window.returned());
    message.failures_here = message.failures_here.saturating_add(1);
    if held.stop.run_until_cancelled(sleep(pause)).await.is_some() {
        held.with(|state| state.window.put_back(ticket, message));
    }
}
