//! The file in which all consumer processes write down what they have handled.

use std::fs::File;
use std::io::{self, BufRead as _, BufReader, Write as _};
use std::path::Path;

use signpost_mq::Received;

use super::events::{Event, Place};
use crate::stored;

pub(super) fn handled_event(group: &str, message: &Received) -> Event {
    Event::Handled {
        group: group.to_owned(),
        id: stored::id_of(message.record()),
        place: Place::of(message.queue(), message.offset()),
    }
}

/// A kill may tear a write. The line break in front keeps the torn line apart from the next one.
pub(super) fn append(mut file: &File, event: &Event) -> io::Result<()> {
    file.write_all(format!("\n{}\n", serde_json::to_string(event)?).as_bytes())
}

/// Reads that file as it grows.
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
    use std::fs::OpenOptions;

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
