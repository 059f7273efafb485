//! A machine's sections as one stream of bytes (each after its length, 4 bytes, little-endian), cut
//! into chunks of equal size.

use std::io;

use bytes::{Buf as _, BytesMut};
use xxhash_rust::xxh3::Xxh3Default;

use super::{SECTION_BYTES_MAX, SnapshotData};
use crate::disk::invalid_data;
use crate::machine::Section;

const LENGTH_BYTES: usize = 4;

/// Adds a section to the stream.
pub(super) fn add(stream: &mut Vec<u8>, section: &[u8]) -> io::Result<()> {
    let length = u32::try_from(section.len()).unwrap_or(u32::MAX);
    if section.len() > SECTION_BYTES_MAX {
        return Err(io::Error::other(format!(
            "the machine froze a section of {length} bytes; {SECTION_BYTES_MAX} are allowed"
        )));
    }
    stream.extend(length.to_le_bytes());
    stream.extend_from_slice(section);
    Ok(())
}

/// The sections of a snapshot, one at a time. It ends early when something is wrong;
/// [`Sections::verify`] tells.
pub(crate) struct Sections {
    data: SnapshotData,
    next_chunk: u32,
    pending: BytesMut,
    bytes: u64,
    hasher: Xxh3Default,
    error: Option<io::Error>,
}

impl Sections {
    pub(super) fn new(data: SnapshotData) -> Sections {
        let (pending, hasher) = (BytesMut::new(), Xxh3Default::new());
        Sections { data, next_chunk: 0, pending, bytes: 0, hasher, error: None }
    }

    /// Whether all that was given is what was once written: to be asked after the last section,
    /// and before anybody sees what was made of them.
    ///
    /// # Errors
    /// `InvalidData` when it is not; what the disk says when it failed.
    pub(crate) fn verify(mut self) -> io::Result<()> {
        while self.next().is_some() {}
        if let Some(error) = self.error {
            return Err(error);
        }
        let header = self.data.header();
        let digest = self.hasher.digest128();
        if self.bytes != header.bytes || digest != header.stream_digest {
            return Err(wrong(format!(
                "its {} bytes have the digest {digest:032x}, it was written with {} and {:032x}",
                self.bytes, header.bytes, header.stream_digest
            )));
        }
        Ok(())
    }

    fn read(&mut self) -> io::Result<Option<Section>> {
        if self.pending.is_empty() && self.next_chunk == self.data.header().chunks {
            return Ok(None);
        }
        self.fill(LENGTH_BYTES)?;
        let length = self.pending.get_u32_le() as usize;
        if length > SECTION_BYTES_MAX {
            return Err(wrong(format!("a section claims {length} bytes")));
        }
        self.fill(length)?;
        Ok(Some(self.pending.split_to(length).to_vec()))
    }

    /// Reads chunks until so many bytes are pending.
    fn fill(&mut self, bytes: usize) -> io::Result<()> {
        while self.pending.len() < bytes {
            if self.next_chunk == self.data.header().chunks {
                return Err(wrong("it ends within a section".to_owned()));
            }
            let chunk = self.data.chunk(self.next_chunk)?;
            self.next_chunk += 1;
            self.bytes += chunk.len() as u64;
            self.hasher.update(&chunk);
            self.pending.extend_from_slice(&chunk);
        }
        Ok(())
    }
}

impl Iterator for Sections {
    type Item = Section;

    fn next(&mut self) -> Option<Section> {
        if self.error.is_some() {
            return None;
        }
        self.read().unwrap_or_else(|error| {
            self.error = Some(error);
            None
        })
    }
}

fn wrong(what: String) -> io::Error {
    invalid_data(format!("the snapshot is damaged: {what}"))
}
