//! The clients of a run: producers, a reader of the group's progress, and pull consumers.

use std::io;
use std::time::Duration;

use signpost_mq::{Client, Error, MessageQueue, Producer};
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use super::consumer::{HandledFile, handled_event};
use super::events::{Event, History};
use super::{GROUP, TOPIC};
use crate::history::Place;
use crate::workload::sends::send_one;

const PULL_GROUP: &str = "chaos-pulls";
const SEND_PAUSE: Duration = Duration::from_millis(30);
/// The pause between two checks of the progress, and the time for which a pull consumer reads.
const PAUSE: Duration = Duration::from_millis(200);

/// Sends one message after the other until it is stopped. `sender` makes their ids differ from those of other senders.
pub(super) async fn send(
    sender: usize,
    producer: &Producer,
    history: &History,
    stop: &CancellationToken,
) {
    for count in (1_u64..).take_while(|_| !stop.is_cancelled()) {
        let id = format!("{sender}-{count}");
        let outcome = send_one(producer, TOPIC, &id).await;
        history.add(Event::of_send(id, outcome));
        sleep(SEND_PAUSE).await;
    }
}

/// Records what the consumer processes have handled, and the progress that brokers report for their group.
pub(super) async fn watch_group(
    client: &Client,
    mut file: HandledFile,
    history: &History,
    stop: &CancellationToken,
) -> io::Result<()> {
    loop {
        let told = stop.run_until_cancelled(client.consumer_groups(Some(GROUP))).await;
        // The file is read after the answer. So it has every message that the progress may rightly have passed.
        file.news()?.into_iter().for_each(|event| history.add(event));
        let Some(told) = told else { return Ok(()) };
        let (groups, _unreached) = told.unwrap_or_default();
        let queues = groups.iter().flat_map(|group| &group.queues);
        for one in queues.filter(|one| one.queue.topic == TOPIC) {
            let place = Place::of(&one.queue, one.progress);
            history.add(Event::Progress { group: GROUP.to_owned(), place });
        }
        sleep(PAUSE).await;
    }
}

/// Reads these queues with one short-lived pull consumer after the other. A group member stores its progress in the
/// background, so only a pull consumer learns which progress was acknowledged. The next one shows whether it was kept.
pub(super) async fn pull(
    client: &Client,
    queues: &[MessageQueue],
    history: &History,
    stop: &CancellationToken,
) {
    while !stop.is_cancelled() {
        if let Err(error) = pull_once(client, queues, history).await {
            tracing::debug!(%error, "a pull consumer has failed");
        }
        sleep(PAUSE).await;
    }
}

async fn pull_once(
    client: &Client,
    queues: &[MessageQueue],
    history: &History,
) -> Result<(), Error> {
    let mut consumer = client.consumer(PULL_GROUP).start_pull().await?;
    consumer.assign(queues.to_vec()).await?;
    let places = |held: Vec<signpost_mq::QueueStatus>| -> Option<Vec<Place>> {
        held.iter().map(|one| Some(Place::of(&one.queue, one.progress?))).collect()
    };
    // A commit to a queue whose progress was not read would hide a loss.
    let Some(begins) = places(consumer.queues()) else { return Ok(()) };
    let group = || PULL_GROUP.to_owned();
    for place in begins {
        history.add(Event::Progress { group: group(), place });
    }
    sleep(PAUSE).await;
    for message in consumer.poll(usize::MAX, Duration::ZERO).await {
        history.add(handled_event(PULL_GROUP, &message));
    }
    let Some(ends) = places(consumer.queues()) else { return Ok(()) };
    let committed = consumer.commit().await;
    for place in ends {
        history.add(match committed {
            Ok(()) => Event::Committed { group: group(), place },
            Err(_) => Event::CommitUnknown { group: group(), place },
        });
    }
    committed
}
