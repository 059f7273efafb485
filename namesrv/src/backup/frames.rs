//! The file format of a backup: frames, each of which is checked before its content is parsed.
//! `docs/BACKUP.md` shows the layout.

use std::io::{self, Read};

use ring::digest::{Context, SHA256, SHA256_OUTPUT_LEN};
use signpost_raft::machine::SECTION_BYTES_MAX;

use super::BackupError;

const MAGIC: &[u8; 16] = b"SIGNPOST BACKUP\n";

/// The format that this release writes and reads.
const FORMAT: u32 = 1;

/// Encodes a backup file, with one piece for each frame. None of `frames` may be empty.
pub(super) fn encode(frames: impl Iterator<Item = Vec<u8>>) -> impl Iterator<Item = Vec<u8>> {
    let mut hash = Context::new(&SHA256);
    let mut beginning = [&MAGIC[..], &FORMAT.to_le_bytes()].concat();
    frames.chain([Vec::new()]).map(move |content| {
        let length = u32::try_from(content.len()).expect("sections are far below 4 GiB");
        let mut bytes = std::mem::take(&mut beginning);
        bytes.reserve(4 + content.len() + SHA256_OUTPUT_LEN);
        bytes.extend(length.to_le_bytes());
        bytes.extend_from_slice(&content);
        hash.update(&bytes);
        let checksum = hash.clone().finish();
        hash.update(checksum.as_ref());
        bytes.extend_from_slice(checksum.as_ref());
        bytes
    })
}

/// Reads frames, one at a time.
pub(super) struct FrameReader<R> {
    file: R,
    hash: Context,
    position: u64,
}

impl<R: Read> FrameReader<R> {
    /// Reads the beginning of a file.
    pub(super) fn open(file: R) -> Result<Self, BackupError> {
        let mut reader = Self { file, hash: Context::new(&SHA256), position: 0 };
        match reader.array() {
            Ok(magic) if magic == *MAGIC => {}
            Ok(_) | Err(BackupError::Truncated) => return Err(BackupError::NoBackup),
            Err(error) => return Err(error),
        }
        match u32::from_le_bytes(reader.array()?) {
            FORMAT => Ok(reader),
            other => Err(BackupError::Format(other)),
        }
    }

    /// The content of the next frame. `None` means that it is the empty last frame, and that no bytes follow it.
    pub(super) fn next_frame(&mut self) -> Result<Option<Vec<u8>>, BackupError> {
        let damaged = BackupError::Damaged { from: self.position };
        let length = u32::from_le_bytes(self.array()?) as usize;
        if length > SECTION_BYTES_MAX {
            return Err(damaged);
        }
        let mut content = vec![0; length];
        self.fill(&mut content)?;
        let computed = self.hash.clone().finish();
        if self.array::<SHA256_OUTPUT_LEN>()? != computed.as_ref() {
            return Err(damaged);
        }
        if !content.is_empty() {
            return Ok(Some(content));
        }
        let from = self.position;
        match self.array::<1>() {
            Err(BackupError::Truncated) => Ok(None),
            Err(error) => Err(error),
            Ok(_) => Err(BackupError::TooLong { from }),
        }
    }

    fn array<const N: usize>(&mut self) -> Result<[u8; N], BackupError> {
        let mut bytes = [0; N];
        self.fill(&mut bytes).map(|()| bytes)
    }

    fn fill(&mut self, bytes: &mut [u8]) -> Result<(), BackupError> {
        self.file.read_exact(bytes).map_err(|error| match error.kind() {
            io::ErrorKind::UnexpectedEof => BackupError::Truncated,
            _ => BackupError::Io(error),
        })?;
        self.hash.update(bytes);
        self.position += bytes.len() as u64;
        Ok(())
    }
}
