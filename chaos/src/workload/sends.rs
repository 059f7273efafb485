//! Producers, which find the embedded brokers through the name cluster and send messages to them.

use std::time::Duration;

use signpost_producer::{Message, Producer, SendError, SendStatus};
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use super::recorder::Recorder;
use crate::history::{self, Answer, Call, Outcome, Place};

/// The client number of the first producer. Workers and auditors have lower numbers.
const FIRST_PRODUCER: u64 = 1_000_000;

/// Sends one message after the other until it is stopped. The `number` distinguishes its messages from those of others.
pub async fn send(
    number: u64,
    producer: &Producer,
    topic: &str,
    pause: Duration,
    recorder: &Recorder,
    stop: &CancellationToken,
) {
    for count in (1_u64..).take_while(|_| !stop.is_cancelled()) {
        let (id, began) = (format!("{number}-{count}"), recorder.now());
        let outcome = send_one(producer, topic, &id).await;
        let call = Call::Send(history::Message { topic: topic.to_owned(), id });
        recorder.record(FIRST_PRODUCER + number, 0, began, call, outcome);
        sleep(pause).await;
    }
}

/// Sends a message whose body is `id`. Only `SEND_OK` acknowledges it.
pub(crate) async fn send_one(producer: &Producer, topic: &str, id: &str) -> Outcome {
    match producer.send(&Message::new(topic, id.to_owned())).await {
        Ok(sent) if sent.status == SendStatus::Ok => {
            let place = Some(Box::new(Place::of(&sent.queue, sent.queue_offset)));
            let (attempts, body) = (sent.attempts, sent.queue.broker_name.into_bytes());
            Outcome::Answered(Answer { found: true, body, attempts, place, ..Answer::default() })
        }
        Ok(sent) => Outcome::Unknown(format!("{:?}", sent.status)),
        Err(error @ SendError::Unknown { .. }) => Outcome::Unknown(error.to_string()),
        Err(error) => Outcome::Refused(error.to_string()),
    }
}
