//! The file that keeps a disk's mark ([`Disk::put_mark`](super::Disk::put_mark)) apart from its
//! tables.
//!
//! Two slots, each in its own block, are written in turn, so that a torn write damages only the older mark.
//! Of the valid slots, the one with the higher sequence number is read.
//!
//! ```text
//! crc32 of the rest: 4 bytes | sequence: 8 bytes | length: 2 bytes | the mark        (little-endian)
//! ```

use std::fs::{File, OpenOptions};
use std::io::{self, Read as _};
use std::os::unix::fs::FileExt as _;
use std::path::Path;
use std::sync::Arc;

use bytes::Buf as _;
use parking_lot::Mutex;

use super::{MARK_BYTES_MAX, invalid_data};

const BLOCK_BYTES: u64 = 4096;
const SLOTS: u64 = 2;
const HEADER_BYTES: usize = 14;
/// The unit that a drive writes atomically.
const SECTOR_BYTES: usize = 512;
const _: () = assert!(HEADER_BYTES + MARK_BYTES_MAX <= SECTOR_BYTES);

#[derive(Debug)]
pub(super) struct MarkFile {
    pub(super) file: Arc<File>,
    last: Mutex<Option<(u64, Vec<u8>)>>,
}

impl MarkFile {
    /// Opens the file, or makes an empty one of its full length. The directory is not synchronised.
    ///
    /// # Errors
    /// `InvalidData` when it holds marks and none is valid; otherwise the operating system's error.
    pub(super) fn open(path: &Path) -> io::Result<MarkFile> {
        let file =
            OpenOptions::new().read(true).write(true).create(true).truncate(false).open(path)?;
        let mut bytes = Vec::new();
        (&file).take(SLOTS * BLOCK_BYTES).read_to_end(&mut bytes)?;
        bytes.resize((SLOTS * BLOCK_BYTES) as usize, 0);
        let slots = bytes.chunks(BLOCK_BYTES as usize).map(|block| &block[..SECTOR_BYTES]);
        let last = slots.clone().filter_map(read_slot).max();
        if last.is_none() && slots.flatten().any(|byte| *byte != 0) {
            return Err(invalid_data(format!("no mark in {} is valid", path.display())));
        }
        if file.metadata()?.len() < SLOTS * BLOCK_BYTES {
            // Writing zeros allocates the blocks, so that no later mark needs free space or changes the file's extents.
            let whole = vec![0; (SLOTS * BLOCK_BYTES) as usize];
            if last.is_none() {
                file.write_all_at(&whole, 0)?;
            } else {
                file.set_len(SLOTS * BLOCK_BYTES)?;
            }
            file.sync_all()?;
        }
        Ok(MarkFile { file: Arc::new(file), last: Mutex::new(last) })
    }

    pub(super) fn get(&self) -> Option<Vec<u8>> {
        self.last.lock().as_ref().map(|(_, mark)| mark.clone())
    }

    pub(super) fn put(&self, mark: &[u8]) -> io::Result<()> {
        let mut last = self.last.lock();
        let sequence = last.as_ref().map_or(0, |(sequence, _)| *sequence) + 1;
        let length = u16::try_from(mark.len()).map_err(io::Error::other)?;
        let mut slot = vec![0; 4];
        slot.extend(sequence.to_le_bytes());
        slot.extend(length.to_le_bytes());
        slot.extend(mark);
        let checksum = crc32fast::hash(&slot[4..]);
        slot[..4].copy_from_slice(&checksum.to_le_bytes());
        self.file.write_all_at(&slot, (sequence % SLOTS) * BLOCK_BYTES)?;
        *last = Some((sequence, mark.to_vec()));
        Ok(())
    }
}

/// The sequence and the mark in a slot, unless it is empty or damaged.
fn read_slot(sector: &[u8]) -> Option<(u64, Vec<u8>)> {
    let mut rest = sector;
    let (checksum, sequence) = (rest.get_u32_le(), rest.get_u64_le());
    let length = usize::from(rest.get_u16_le());
    let mark = rest.get(..length)?;
    let is_valid = crc32fast::hash(&sector[4..HEADER_BYTES + length]) == checksum;
    is_valid.then(|| (sequence, mark.to_vec()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_mark_is_found_and_a_torn_one_leaves_the_one_before() {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let path = dir.path().join("synced");
        let file = MarkFile::open(&path).expect("made");
        assert_eq!(file.get(), None);
        let found = || MarkFile::open(&path).expect("opens").get().expect("a mark");
        for mark in [&b"first"[..], b"second, longer", b"third"] {
            file.put(mark).expect("put");
            assert_eq!(found(), mark);
        }
        // The third mark is in slot 1.
        let whole = std::fs::read(&path).expect("read");
        for torn in BLOCK_BYTES as usize..BLOCK_BYTES as usize + HEADER_BYTES + 5 {
            let mut bytes = whole.clone();
            bytes[torn] ^= 0x40;
            std::fs::write(&path, bytes).expect("torn");
            assert_eq!(found(), b"second, longer", "byte {torn}");
        }
        std::fs::write(&path, &whole[..BLOCK_BYTES as usize]).expect("cut");
        let file = MarkFile::open(&path).expect("opens");
        assert_eq!(found(), b"second, longer", "the file has grown again and kept its mark");
        file.put(b"third again").expect("put");
        assert_eq!(found(), b"third again");
    }

    #[test]
    fn marks_of_which_none_is_valid_are_damage() {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let path = dir.path().join("synced");
        MarkFile::open(&path).expect("made").put(b"mark").expect("put");
        let mut bytes = std::fs::read(&path).expect("read");
        bytes[BLOCK_BYTES as usize + 6] ^= 1;
        std::fs::write(&path, bytes).expect("damaged");
        let error = MarkFile::open(&path).expect_err("damaged");
        assert_eq!(error.kind(), io::ErrorKind::InvalidData);
        std::fs::write(&path, [0xff; 9000]).expect("damaged");
        assert!(MarkFile::open(&path).is_err());
    }
}
