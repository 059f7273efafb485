//! What a broker last registered, as hashes, and how a new registration differs from it.
//!
//! A new registration is compared with this and not with the route tables. Otherwise a wiped permission or a deleted
//! topic would come back with the next repeat (docs/GUARANTEES.md, "Registrations").

use imbl::OrdMap;
use serde::Serialize;
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use super::command::{
    DataVersion, Name, Patch, Protocol, QueueConfig, QueueMapping, Register, Topic,
};
use super::pace::{Pace, count_hash};
use super::row::Registration;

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

    pub(crate) fn len(&self) -> usize {
        self.hashes.len()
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

pub(super) fn hash_of<T: Serialize>(value: &T) -> u64 {
    let bytes = signpost_raft::codec::encode(value)
        .expect("a part of a registration is smaller than the log record that carried it");
    xxh3_64(&bytes)
}

/// How a registration or a patch differs from the content that a live registration holds.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Difference<'a> {
    /// New or changed topics, with their hashes.
    pub topics: Vec<(&'a str, &'a QueueConfig, u64)>,
    /// Topics that the broker no longer has, sorted.
    pub gone: Vec<Name>,
    /// The new hash of everything except the topics.
    pub rest_hash: u64,
    /// Whether anything other than the topics differs.
    pub rest_changed: bool,
}

impl<'a> Difference<'a> {
    pub(crate) fn is_empty(&self) -> bool {
        self.topics.is_empty() && self.gone.is_empty() && !self.rest_changed
    }

    /// What `register` changes in `live`. Without a base its topics are the whole content over HTTP, and are merged
    /// on 9876. `has_its_queues` says whether the tables hold queues of a topic that the broker itself has
    /// registered.
    pub(super) async fn of_register(
        live: &Registration,
        register: &'a Register,
        filter_servers: &[String],
        has_its_queues: impl Fn(&str) -> bool,
        pace: &mut Pace,
    ) -> Self {
        let content = &live.content;
        // RocketMQ 5.x, RouteInfoManager.registerBroker: with an unchanged data version, only unknown topics are taken.
        let known_stay =
            register.protocol == Protocol::Remoting && register.data_version == live.data_version;
        // A topic that is deleted and created again as it was has the same hash. So if the registration is new in any way,
        // a listed topic counts as created again if the tables lack its queues.
        let may_return =
            |topic: &str| register.protocol == Protocol::Remoting && !has_its_queues(topic);
        let mut topics = Vec::new();
        for (topic, queues) in register.topics.iter() {
            pace.row().await;
            let known = content.get(topic);
            if known_stay && known.is_some() {
                continue;
            }
            let hash = topic_hash(queues, register.mappings.get(topic));
            if known != Some(hash) || may_return(topic) {
                topics.push((topic, queues, hash));
            }
        }
        let gone = if register.base.is_none() && register.protocol == Protocol::Http {
            unlisted(content.hashes.keys(), register.topics.names(), pace).await
        } else {
            let gone = register.gone.iter().filter(|topic| !register.topics.contains(topic));
            known(content, gone, pace).await
        };
        let rest_hash = rest_hash_of(register, filter_servers);
        Self { topics, gone, rest_hash, rest_changed: rest_hash != live.rest_hash }
    }

    /// What `patch` changes in `live`.
    pub(super) async fn of_patch(
        live: &Registration,
        patch: &'a Patch,
        filter_servers: &[String],
        pace: &mut Pace,
    ) -> Self {
        let mut topics = Vec::new();
        for (topic, queues) in &patch.topics {
            pace.row().await;
            let Some(queues) = queues else { continue };
            let hash = topic_hash(queues, None);
            if live.content.get(topic) != Some(hash) {
                topics.push((topic.as_str(), queues, hash));
            }
        }
        let deleted = patch.topics.iter().filter(|(_, queues)| queues.is_none());
        let gone = known(&live.content, deleted.map(|(topic, _)| topic), pace).await;
        let rest_hash = hash_of(&Rest {
            protocol: live.protocol,
            address: &live.address,
            ha_address: &live.ha_address,
            data_version: patch.data_version.unwrap_or(live.data_version),
            lease_ttl_ms: live.lease_ttl_ms,
            enable_acting_master: live.enable_acting_master,
            zone: live.zone.as_deref(),
            filter_servers,
        });
        Self { topics, gone, rest_hash, rest_changed: rest_hash != live.rest_hash }
    }
}

/// The `names` that are not in `listed`. Both are sorted.
pub(super) async fn unlisted<'n>(
    names: impl Iterator<Item = &'n Name>,
    listed: impl Iterator<Item = &'n str>,
    pace: &mut Pace,
) -> Vec<Name> {
    let mut listed = listed.peekable();
    let mut unlisted = Vec::new();
    for name in names {
        pace.row().await;
        while listed.next_if(|topic| **topic < **name).is_some() {}
        if listed.peek().is_none_or(|topic| **topic != **name) {
            unlisted.push(name.clone());
        }
    }
    unlisted
}

/// The `topics` that are in `content`, sorted, each once.
async fn known<'b>(
    content: &Content,
    topics: impl Iterator<Item = &'b Topic>,
    pace: &mut Pace,
) -> Vec<Name> {
    let mut names = Vec::new();
    for topic in topics {
        pace.row().await;
        names.extend(content.hashes.get_key_value(topic.as_str()).map(|(name, _)| name.clone()));
    }
    names.sort();
    names.dedup();
    names
}

/// Everything that a registration says except its topics.
#[derive(Serialize)]
struct Rest<'a> {
    protocol: Protocol,
    address: &'a str,
    ha_address: &'a str,
    data_version: DataVersion,
    lease_ttl_ms: u64,
    enable_acting_master: Option<bool>,
    zone: Option<&'a str>,
    filter_servers: &'a [String],
}

/// The hash of `register` without its topics. `filter_servers` are those that are valid after it is applied.
pub(super) fn rest_hash_of(register: &Register, filter_servers: &[String]) -> u64 {
    hash_of(&Rest {
        protocol: register.protocol,
        address: &register.address,
        ha_address: &register.ha_address,
        data_version: register.data_version,
        lease_ttl_ms: register.lease_ttl_ms,
        enable_acting_master: register.enable_acting_master,
        zone: register.zone.as_deref(),
        filter_servers,
    })
}
