//! The index by key: RocketMQ's `IndexFile`, with fewer slots and entries in each file. This module has one file in
//! memory, and the format of its bytes. `index_files.rs` has all files.
//!
//! ```text
//! begin and end timestamp i64 ×2, begin and end physical offset i64 ×2, slots i32, count i32 |
//! slots i32 each: number of the last entry in the slot |
//! entries: key hash i32, physical offset i64, seconds since begin i32, number of the previous i32
//! ```
//! Entries are numbered from 1. The count in the header is the number of the next one.

use bytes::{Buf, BufMut};
use signpost_remoting::body::heartbeat::{hash_code, hash_code_on};

pub(super) const HEADER_BYTES: usize = 40;
const SLOT_BYTES: usize = 4;
pub(super) const ENTRY_BYTES: usize = 20;

/// A key of a message, to be added to the index.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Key {
    pub(super) hash: i32,
    pub(super) physical_offset: u64,
    pub(super) store_timestamp_ms: i64,
}

/// Hash of a key of a topic. Source: RocketMQ `IndexFile.indexKeyHashMethod`.
pub(super) fn key_hash(topic: &str, key: &str) -> i32 {
    // The hash of `topic#key`, without creating that string.
    hash_code_on(hash_code_on(hash_code(topic), "#"), key).checked_abs().unwrap_or(0)
}

/// The keys of a message, by its properties `UNIQ_KEY` and `KEYS`: its unique one, and each of those
/// that the application set.
pub(super) fn keys<'a>(
    unique: Option<&'a str>,
    keys: Option<&'a str>,
) -> impl Iterator<Item = &'a str> {
    let keys = keys.into_iter().flat_map(|keys| keys.split(' '));
    unique.into_iter().chain(keys).filter(|key| !key.is_empty())
}

/// How large an index file is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Shape {
    pub(super) slots: u32,
    /// The maximum number of entries, plus one that is never used.
    pub(super) entries: u32,
}

impl Shape {
    pub(super) fn bytes(self) -> u64 {
        self.entry_position(self.entries)
    }

    /// Where the slot of a key with this hash lies in the file.
    pub(super) fn slot_position(self, hash: i32) -> u64 {
        HEADER_BYTES as u64 + u64::from(hash.unsigned_abs() % self.slots.max(1)) * SLOT_BYTES as u64
    }

    pub(super) fn entry_position(self, number: u32) -> u64 {
        let slots_end = HEADER_BYTES as u64 + u64::from(self.slots) * SLOT_BYTES as u64;
        slots_end + u64::from(number) * ENTRY_BYTES as u64
    }
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Header {
    pub(super) begin_ms: i64,
    pub(super) end_ms: i64,
    pub(super) begin_physical: u64,
    pub(super) end_physical: u64,
    pub(super) slots: u32,
    /// Number of the next entry.
    pub(super) count: u32,
}

impl Header {
    pub(super) fn get(mut src: &[u8]) -> Self {
        Self {
            begin_ms: src.get_i64(),
            end_ms: src.get_i64(),
            begin_physical: src.get_u64(),
            end_physical: src.get_u64(),
            slots: src.get_u32(),
            count: src.get_u32(),
        }
    }

    pub(super) fn put(&self, mut dst: impl BufMut) {
        dst.put_i64(self.begin_ms);
        dst.put_i64(self.end_ms);
        dst.put_u64(self.begin_physical);
        dst.put_u64(self.end_physical);
        dst.put_u32(self.slots);
        dst.put_u32(self.count);
    }

    /// Whether an entry's message may have been stored in this time range. Entries store their time in whole seconds.
    pub(super) fn may_lie(&self, entry: &IndexEntry, begin_ms: i64, end_ms: i64) -> bool {
        let at_ms = self.begin_ms.saturating_add(i64::from(entry.seconds) * 1000);
        at_ms <= end_ms && at_ms.saturating_add(1000) >= begin_ms
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct IndexEntry {
    pub(super) hash: i32,
    pub(super) physical_offset: u64,
    /// Seconds since the file's first message. They are negative if the wall clock was set back since.
    pub(super) seconds: i32,
    /// Number of the entry before it in its slot; 0: none.
    pub(super) previous: u32,
}

impl IndexEntry {
    pub(super) fn all(bytes: &[u8]) -> impl Iterator<Item = Self> {
        bytes.as_chunks::<ENTRY_BYTES>().0.iter().map(|entry| Self::get(entry))
    }

    pub(super) fn get(mut src: &[u8]) -> Self {
        Self {
            hash: src.get_i32(),
            physical_offset: src.get_u64(),
            seconds: src.get_i32(),
            previous: src.get_u32(),
        }
    }
}

/// The file that is being filled, in memory.
#[derive(Debug)]
pub(super) struct Image {
    pub(super) shape: Shape,
    pub(super) header: Header,
    bytes: Vec<u8>,
}

impl Image {
    pub(super) fn new(shape: Shape) -> Self {
        let header = Header { slots: shape.slots, count: 1, ..Header::default() };
        let bytes = vec![0; usize::try_from(shape.entry_position(1)).unwrap_or(usize::MAX)];
        Self { shape, header, bytes }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.header.count == 1
    }

    pub(super) fn is_full(&self) -> bool {
        self.header.count >= self.shape.entries
    }

    /// Adds a key; there must be room.
    pub(super) fn add(&mut self, key: Key) {
        if self.is_empty() {
            self.header.begin_ms = key.store_timestamp_ms;
            self.header.begin_physical = key.physical_offset;
        }
        // The wall clock may have been set back.
        self.header.end_ms = self.header.end_ms.max(key.store_timestamp_ms);
        self.header.end_physical = key.physical_offset;
        let since = key.store_timestamp_ms.saturating_sub(self.header.begin_ms).div_euclid(1000);
        let seconds = i32::try_from(since.clamp(i32::MIN.into(), i32::MAX.into()));
        self.put(key.hash, key.physical_offset, seconds.unwrap_or_default());
    }

    fn put(&mut self, hash: i32, physical_offset: u64, seconds: i32) {
        let number = self.header.count;
        let slot = self.shape.slot_position(hash) as usize;
        let slot = &mut self.bytes[slot..slot + SLOT_BYTES];
        let previous = (&*slot).get_u32();
        slot.copy_from_slice(&number.to_be_bytes());
        self.bytes.put_i32(hash);
        self.bytes.put_u64(physical_offset);
        self.bytes.put_i32(seconds);
        self.bytes.put_u32(previous);
        self.header.count += 1;
    }

    /// Rebuilds a file's image from its header and the bytes of its entries from number 1 on. Returns `None` if they
    /// are inconsistent.
    pub(super) fn restore(shape: Shape, header: Header, entries: &[u8]) -> Option<Self> {
        let mut image = Self::new(shape);
        for IndexEntry { hash, physical_offset, seconds, .. } in IndexEntry::all(entries) {
            if hash < 0 {
                return None;
            }
            image.put(hash, physical_offset, seconds);
        }
        let written = shape.entry_position(1) as usize;
        let right = image.header.count == header.count && image.bytes[written..] == *entries;
        image.header = header;
        right.then_some(image)
    }

    /// The bytes of header and slots, with which the file begins.
    pub(super) fn head(&mut self) -> &[u8] {
        self.header.put(&mut self.bytes[..HEADER_BYTES]);
        &self.bytes[..self.shape.entry_position(0) as usize]
    }

    /// The bytes of the entries from a number on, and where they lie in the file.
    pub(super) fn entries_from(&self, number: u32) -> (u64, &[u8]) {
        let position = self.shape.entry_position(number);
        (position, &self.bytes[position as usize..])
    }

    /// Appends the log offsets of messages that may have a key with this hash and a time in this range, the latest first.
    pub(super) fn find(&self, hash: i32, begin_ms: i64, end_ms: i64, to: &mut Vec<u64>) {
        let slot = self.shape.slot_position(hash) as usize;
        let mut number = (&self.bytes[slot..]).get_u32();
        while number > 0 {
            let position = self.shape.entry_position(number) as usize;
            let entry = IndexEntry::get(&self.bytes[position..]);
            if entry.hash == hash && self.header.may_lie(&entry, begin_ms, end_ms) {
                to.push(entry.physical_offset);
            }
            number = entry.previous;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_is_restored_from_its_entries_and_not_from_others() {
        let shape = Shape { slots: 4, entries: 20 };
        let mut image = Image::new(shape);
        for n in 0..19 {
            assert!(!image.is_full());
            image.add(Key {
                hash: n % 6,
                physical_offset: 100 + n as u64,
                store_timestamp_ms: 5000 + i64::from(n) * 700,
            });
        }
        assert!(image.is_full());
        let find = |image: &Image, hash, begin_ms, end_ms| {
            let mut found = Vec::new();
            image.find(hash, begin_ms, end_ms, &mut found);
            found
        };
        assert_eq!(find(&image, 1, 0, i64::MAX), [113, 107, 101]);
        assert_eq!(find(&image, 1, 9_000, 10_000), [107]);
        assert!(find(&image, 9, 0, i64::MAX).is_empty());
        let (position, entries) = image.entries_from(1);
        assert_eq!(position, shape.entry_position(1));
        let mut wrong = entries.to_vec();
        let again = Image::restore(shape, image.header, entries).unwrap();
        assert_eq!(again.bytes[HEADER_BYTES..], image.bytes[HEADER_BYTES..]);
        wrong[19] ^= 1;
        assert!(Image::restore(shape, image.header, &wrong).is_none(), "a wrong chain");
        assert!(Image::restore(shape, image.header, &entries[..20]).is_none(), "some are missing");
    }

    #[test]
    fn hashes_are_never_negative() {
        for (topic, key) in
            [("T", "k"), ("%RETRY%g", "héé€😀"), ("T", ""), ("Topic", "a longer key")]
        {
            let expected = hash_code(&format!("{topic}#{key}")).checked_abs().unwrap_or(0);
            assert_eq!(key_hash(topic, key), expected);
        }
    }
}
