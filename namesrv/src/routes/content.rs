//! What a broker last registered, as hashes.
//!
//! A new registration is compared with this and not with the route tables. Otherwise a wiped permission or a deleted
//! topic would come back with the next repeat (docs/GUARANTEES.md, "Registrations").

use imbl::OrdMap;
use serde::Serialize;
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use super::command::{Name, QueueConfig, QueueMapping};
use super::pace::count_hash;

/// A hash for each topic of a registration, and their sum.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Content {
    hashes: OrdMap<Name, u64>,
    sum: u64,
}

impl Content {
    /// The hash of this topic as it was registered.
    pub fn get(&self, topic: &str) -> Option<u64> {
        self.hashes.get(topic).copied()
    }

    /// How many topics there are.
    pub(crate) fn len(&self) -> usize {
        self.hashes.len()
    }

    /// This topic's name as it is stored here.
    pub(super) fn name(&self, topic: &str) -> Option<&Name> {
        self.hashes.get_key_value(topic).map(|(name, _)| name)
    }

    /// All topics and their hashes, sorted by topic.
    pub fn iter(&self) -> impl Iterator<Item = (&Name, u64)> {
        self.hashes.iter().map(|(topic, hash)| (topic, *hash))
    }

    pub(super) fn into_rows(self) -> impl Iterator<Item = (Name, u64)> + Send {
        self.hashes.into_iter()
    }

    pub(super) fn set(&mut self, topic: Name, hash: u64) {
        self.sum = self.sum.wrapping_add(share(&topic, hash));
        if let Some(before) = self.hashes.insert(topic.clone(), hash) {
            self.sum = self.sum.wrapping_sub(share(&topic, before));
        }
    }

    pub(super) fn remove(&mut self, topic: &str) {
        if let Some(hash) = self.hashes.remove(topic) {
            self.sum = self.sum.wrapping_sub(share(topic, hash));
        }
    }

    /// The sum, computed again from all topics.
    pub(super) fn recompute(&self) -> u64 {
        self.iter().fold(0, |sum, (topic, hash)| sum.wrapping_add(share(topic, hash)))
    }

    /// The digest of these topics and of the rest of the registration.
    pub(super) fn digest(&self, rest_hash: u64) -> u64 {
        self.sum.wrapping_add(rest_hash)
    }
}

/// A topic's part of the sum. It covers the name and the hash.
fn share(topic: &str, hash: u64) -> u64 {
    count_hash();
    xxh3_64_with_seed(topic.as_bytes(), hash)
}

/// The hash of what a registration says about one topic.
pub(crate) fn topic_hash(queues: &QueueConfig, mapping: Option<&QueueMapping>) -> u64 {
    count_hash();
    match mapping {
        None => xxh3_64(&queues.encoded()),
        Some(mapping) => hash_of(&(queues, mapping)),
    }
}

/// The hash of a part of a registration.
pub(super) fn hash_of<T: Serialize>(value: &T) -> u64 {
    let bytes = signpost_raft::codec::encode(value)
        .expect("a part of a registration is smaller than the log record that carried it");
    xxh3_64(&bytes)
}
