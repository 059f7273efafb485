//! What a replica has applied, for checkers to replay: two replicas' journals, or one's before and
//! after a restart, must agree wherever they overlap.

use std::fs::{File, OpenOptions};
use std::io::{self, BufWriter, Write};
use std::path::Path;

use bytes::{Buf as _, Bytes};
use serde::{Deserialize, Serialize};

use crate::codec::{self, RECORD_BYTES_MAX};
use crate::disk::invalid_data;
use crate::machine::Index;

/// One applied command.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct JournalRecord {
    /// Its log index. A restart applies the entries after the snapshot again, so an index may occur
    /// more than once, with the same contents each time.
    pub index: Index,
    /// The command, encoded ([`codec::decode`]).
    pub command: Bytes,
    /// Its outcome, encoded.
    pub outcome: Bytes,
    /// The digest of the machine's tables after it.
    pub digest: u128,
}

/// A journal in a file, each record after its length and checksum (4 bytes each, little-endian).
/// After an error the replica goes on without a journal.
#[derive(Debug)]
pub(crate) struct Journal {
    pub(super) file: BufWriter<File>,
}

impl Journal {
    /// Opens a replica's journal. `None` means that the file is damaged, or its disk is full. That must not keep the
    /// replica down, because only checkers need the journal, and a power cut may damage it: it is never synced.
    ///
    /// # Errors
    /// The path is not an ordinary file, or the file cannot be opened.
    pub(crate) fn open(path: &Path) -> io::Result<Option<Journal>> {
        use io::ErrorKind::{InvalidData, StorageFull};
        match Self::append_to(path) {
            Err(error) if matches!(error.kind(), InvalidData | StorageFull) => {
                tracing::error!(
                    path = %path.display(), %error,
                    "the replica runs without its journal; to begin another one, move the file away and start again"
                );
                Ok(None)
            }
            opened => opened.map(Some),
        }
    }

    /// Opens a file for appending, and removes a last record that a crash has left incomplete.
    ///
    /// # Errors
    /// An I/O error or a damaged record; or the path is a pipe or a device, which cannot be read to its end.
    pub(crate) fn append_to(path: &Path) -> io::Result<Journal> {
        if path.exists() && !path.is_file() {
            let text = "a journal must be an ordinary file";
            return Err(io::Error::new(io::ErrorKind::InvalidInput, text));
        }
        let whole_bytes = if path.exists() { scan(&std::fs::read(path)?)?.1 } else { 0 };
        let file = OpenOptions::new().append(true).create(true).open(path)?;
        if whole_bytes == 0 && file.metadata()?.len() > 0 {
            return Err(invalid_data(
                "it does not begin with a record, so it may be another kind of file",
            ));
        }
        file.set_len(whole_bytes)?;
        Ok(Journal { file: BufWriter::new(file) })
    }

    pub(super) fn record(&mut self, record: &JournalRecord) -> io::Result<()> {
        let body = codec::encode(record).map_err(io::Error::other)?;
        let length = u32::try_from(body.len()).map_err(io::Error::other)?;
        self.file.write_all(&length.to_le_bytes())?;
        self.file.write_all(&crc32fast::hash(&body).to_le_bytes())?;
        self.file.write_all(&body)
    }

    /// Called after each batch, before its outcomes are answered.
    pub(super) fn flush(&mut self) -> io::Result<()> {
        self.file.flush()
    }
}

/// Reads a journal. A last record that was cut short by a crash is left out.
///
/// # Errors
/// `InvalidData` when another record is damaged; otherwise the operating system's error.
pub fn read_journal(path: &Path) -> io::Result<Vec<JournalRecord>> {
    Ok(scan(&std::fs::read(path)?)?.0)
}

/// The complete records, and their total size in bytes.
fn scan(bytes: &[u8]) -> io::Result<(Vec<JournalRecord>, u64)> {
    let mut records = Vec::new();
    let mut at = 0;
    while let Some(mut header) = bytes.get(at..at + 8) {
        let (length, checksum) = (header.get_u32_le(), header.get_u32_le());
        let damaged = |what: &str| {
            invalid_data(format!("the journal's record at byte {at} is damaged: {what}"))
        };
        if u64::from(length) > RECORD_BYTES_MAX {
            return Err(damaged("it is too long"));
        }
        let Some(body) = bytes.get(at + 8..at + 8 + length as usize) else { break };
        if crc32fast::hash(body) != checksum {
            return Err(damaged("its checksum does not fit"));
        }
        records.push(codec::decode(body).map_err(|error| damaged(&error.to_string()))?);
        at += 8 + length as usize;
    }
    Ok((records, at as u64))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn record(index: Index) -> JournalRecord {
        let command = Bytes::from(vec![index as u8; 10]);
        JournalRecord { index, command, outcome: Bytes::new(), digest: u128::from(index) << 70 }
    }

    #[test]
    fn records_come_back_and_a_torn_end_is_cut_off() {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let path = dir.path().join("journal");
        let append = |indices: &[Index]| {
            let mut journal = Journal::append_to(&path).expect("opened");
            indices.iter().for_each(|index| journal.record(&record(*index)).expect("recorded"));
            journal.flush().expect("flushed");
        };
        append(&[1, 2, 3]);
        let whole = std::fs::read(&path).expect("read");
        std::fs::write(&path, &whole[..whole.len() - 5]).expect("torn");
        assert_eq!(read_journal(&path).expect("read"), [record(1), record(2)]);

        append(&[4]);
        assert_eq!(read_journal(&path).expect("read"), [record(1), record(2), record(4)]);

        let mut damaged = whole;
        damaged[20] ^= 1;
        std::fs::write(&path, damaged).expect("damaged");
        let error = read_journal(&path).expect_err("it is damaged").to_string();
        assert!(error.contains("at byte 0 is damaged: its checksum"), "{error}");
    }

    #[test]
    fn a_damaged_journal_is_left_as_it_is_and_keeps_no_replica_down() {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let path = dir.path().join("journal");
        assert!(Journal::open(&path).expect("opened").is_some());
        // After a power cut a file may end in zeros. The other file is no journal, but looks like a torn record.
        for content in [&[0; 4096][..], b"notes"] {
            std::fs::write(&path, content).expect("written");
            assert!(Journal::open(&path).expect("no reason to stop").is_none());
            assert_eq!(std::fs::read(&path).expect("read"), content);
        }
        assert!(Journal::open(dir.path()).is_err(), "a wrong option is still refused");
    }

    #[test]
    fn a_device_is_no_journal() {
        for path in ["/dev/full", "/dev/zero"] {
            let error = Journal::append_to(Path::new(path)).expect_err(path);
            assert_eq!(error.kind(), io::ErrorKind::InvalidInput, "{path}: {error}");
        }
    }
}
