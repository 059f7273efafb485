//! The clients of a run: producers, a reader of the group's progress, and pull consumers. The members of the group are
//! processes of their own, and write down in one file what they have handled.

use std::fs::{File, OpenOptions};
use std::io::{self, BufRead as _, BufReader, Write as _};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use signpost_mq::{Client, Error, MessageQueue, Options, Producer, Received};
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use super::events::{Event, History, Place};
use super::{GROUP, TOPIC};
use crate::history::Failure;
use crate::random::Random;
use crate::stored;
use crate::workload::sends::send_one;

const PULL_GROUP: &str = "chaos-pulls";
/// Clients of a `namesrvAddr` have routes that are up to this old. So they go on using masters that were replaced.
const ROUTE_POLL: Duration = Duration::from_secs(3);
const SEND_PAUSE: Duration = Duration::from_millis(30);
/// Messages in work at once.
const CONCURRENCY: usize = 64;
/// Progress is stored often, so that a kill often finds it just behind a message that is in work.
const COMMIT_INTERVAL: Duration = Duration::from_millis(200);
/// Between two looks at the progress or tries to join, and the time for which a pull consumer reads.
const PAUSE: Duration = Duration::from_millis(200);

pub(super) async fn connect(addresses: &str) -> Result<Client, Error> {
    Client::connect(addresses, Options { route_poll: ROUTE_POLL, ..Options::default() }).await
}

/// Sends one message after the other until it is stopped. The `sender` distinguishes them from those of others.
pub(super) async fn send(
    sender: usize,
    producer: &Producer,
    history: &History,
    stop: &CancellationToken,
) {
    for count in (1_u64..).take_while(|_| !stop.is_cancelled()) {
        let id = format!("{sender}-{count}");
        history.add(match send_one(producer, TOPIC, &id).await {
            Ok(sent) => {
                Event::Acknowledged { id, place: Place::of(&sent.queue, sent.queue_offset) }
            }
            Err(Failure::Refused(why)) => Event::Refused { id, why },
            Err(Failure::Unknown(why)) => Event::Unknown { id, why },
        });
        sleep(SEND_PAUSE).await;
    }
}

/// Writes down what the consumer processes have handled, and the progress that brokers tell of their group.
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

/// Reads these queues with one short-lived pull consumer after the other. A member of a group stores its progress in
/// the background. Only a pull consumer learns which progress was acknowledged, and its successor shows what is left of it.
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

/// Works as a member of the run's group until it is stopped. Messages take different times, so they are finished out of
/// order. Each is appended to the file `handled` before it is acknowledged.
pub async fn consume(addresses: &str, handled: &Path, stop: CancellationToken) -> io::Result<()> {
    let file = Arc::new(OpenOptions::new().append(true).open(handled)?);
    let join = || async {
        let builder = connect(addresses).await?.consumer(GROUP).subscribe(TOPIC, "*");
        builder.commit_interval(COMMIT_INTERVAL).start().await
    };
    let consumer = loop {
        match stop.run_until_cancelled(join()).await {
            Some(Ok(consumer)) => break consumer,
            Some(Err(error)) => tracing::warn!(%error, "the group cannot be joined yet"),
            None => return Ok(()),
        }
        sleep(PAUSE).await;
    };
    let mut random = Random::fork(std::process::id().into(), 0);
    let handler = move |message: Received| {
        let takes = if random.percent(2) { random.millis(300, 900) } else { random.millis(0, 20) };
        let file = Arc::clone(&file);
        async move {
            sleep(takes).await;
            append(&file, &handled_event(GROUP, &message))
        }
    };
    if let Err(error) = consumer.run(CONCURRENCY, stop.cancelled(), handler).await {
        tracing::warn!(%error, "the last progress was not stored");
    }
    Ok(())
}

fn handled_event(group: &str, message: &Received) -> Event {
    Event::Handled {
        group: group.to_owned(),
        id: stored::id_of(message.record()),
        place: Place::of(message.queue(), message.offset()),
    }
}

/// A kill may tear a write. The line break in front keeps the torn line apart from the next one.
fn append(mut file: &File, event: &Event) -> io::Result<()> {
    file.write_all(format!("\n{}\n", serde_json::to_string(event)?).as_bytes())
}

/// Reads the file of handled messages as it grows.
pub(super) struct HandledFile {
    reader: BufReader<File>,
    line: String,
}

impl HandledFile {
    /// Creates it, empty.
    pub(super) fn create(path: &Path) -> io::Result<HandledFile> {
        File::create(path)?;
        Ok(HandledFile { reader: BufReader::new(File::open(path)?), line: String::new() })
    }

    /// What was appended since the last call. A torn line is left out, because its message was never acknowledged.
    fn news(&mut self) -> io::Result<Vec<Event>> {
        let mut events = Vec::new();
        while self.reader.read_line(&mut self.line)? > 0 && self.line.ends_with('\n') {
            events.extend(serde_json::from_str::<Event>(&self.line).ok());
            self.line.clear();
        }
        Ok(events)
    }
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn a_torn_line_hides_no_other_and_an_unfinished_one_is_read_later() {
        let dir = tempfile::tempdir().expect("a directory of the test's own");
        let path = dir.path().join("handled");
        let mut read = HandledFile::create(&path).expect("created");
        let mut file = OpenOptions::new().append(true).open(&path).expect("opened");
        let event =
            Event::Handled { group: "g".into(), id: "1".into(), place: Place::new("a", 0, 0) };
        let line = serde_json::to_string(&event).expect("JSON");
        let (begin, end) = line.split_at(9);
        write!(file, "\n{begin}").expect("written");
        append(&file, &event).expect("written");
        write!(file, "\n{begin}").expect("written");
        assert_eq!(read.news().expect("read"), std::slice::from_ref(&event));
        writeln!(file, "{end}").expect("written");
        assert_eq!(read.news().expect("read"), [event]);
    }
}
