//! The program of a consumer process, and the file in which all of them write down what they have handled.

use std::fs::{File, OpenOptions};
use std::io::{self, BufRead as _, BufReader, Write as _};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use signpost_mq::{Client, Error, Options, Received};
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use super::events::Event;
use super::{GROUP, TOPIC};
use crate::history::Place;
use crate::random::Random;
use crate::stored;

/// Clients of a `namesrvAddr` have routes that are up to this old. So they go on using masters that were replaced.
const ROUTE_POLL: Duration = Duration::from_secs(3);
/// How many messages are handled at once.
const CONCURRENCY: usize = 64;
/// Progress is stored often, so that a kill often finds it just behind a message that is being handled.
const COMMIT_INTERVAL: Duration = Duration::from_millis(200);
const JOIN_PAUSE: Duration = Duration::from_millis(200);

pub(super) async fn connect(addresses: &str) -> Result<Client, Error> {
    Client::connect(addresses, Options { route_poll: ROUTE_POLL, ..Options::default() }).await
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
        stop.run_until_cancelled(sleep(JOIN_PAUSE)).await;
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

pub(super) fn handled_event(group: &str, message: &Received) -> Event {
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
    pub(super) fn create(path: &Path) -> io::Result<HandledFile> {
        File::create(path)?;
        Ok(HandledFile { reader: BufReader::new(File::open(path)?), line: String::new() })
    }

    /// What was appended since the last call. A torn line is left out, because its message was never acknowledged.
    pub(super) fn news(&mut self) -> io::Result<Vec<Event>> {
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
