//! The topics of a registration, packed into two allocations.
//!
//! Readers of routes wait while a committed registration is decoded, and it may have 200,000 topics. A `BTreeMap` of
//! strings needs an allocation for each name and several times the memory, and touching new memory takes most of that time.

use std::borrow::Borrow;
use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::fmt;

use serde::de::{MapAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// The largest number of topics for which memory is reserved because the input announces them.
const RESERVED_MAX: usize = 256 * 1024;

/// A broker's share of a topic: RocketMQ's `QueueData` without the broker's name.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct QueueConfig {
    /// Queues that consumers read.
    pub read_queues: u32,
    /// Queues that producers write.
    pub write_queues: u32,
    /// 4 read, 2 write, 1 inherit.
    pub perm: u32,
    /// RocketMQ's `topicSysFlag`.
    pub sys_flag: u32,
    /// Whether it is ordered, as its owner says. This is kept for tools, and is not in a route's queue data.
    pub order: bool,
}

/// Topics with their queues, sorted by name, each name once. It is encoded like a map.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct TopicList {
    /// All names, one after the other.
    names: String,
    /// For each topic: where its name ends in `names`, and its queues.
    entries: Vec<(usize, QueueConfig)>,
}

impl TopicList {
    /// The number of topics.
    pub fn len(&self) -> usize {
        self.entries.len()
    }

    /// Whether there are no topics.
    pub fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// The topics and their queues, sorted by name.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = (&str, &QueueConfig)> {
        self.entries.iter().enumerate().map(|(at, (_, queues))| (self.name(at), queues))
    }

    /// The names, sorted.
    pub fn names(&self) -> impl Iterator<Item = &str> {
        self.iter().map(|(name, _)| name)
    }

    /// The queues of a topic.
    pub fn get(&self, topic: &str) -> Option<&QueueConfig> {
        let (mut from, mut to) = (0, self.len());
        while from < to {
            let middle = from.midpoint(to);
            match self.name(middle).cmp(topic) {
                Ordering::Less => from = middle + 1,
                Ordering::Greater => to = middle,
                Ordering::Equal => return Some(&self.entries[middle].1),
            }
        }
        None
    }

    /// Whether it has this topic.
    pub fn contains(&self, topic: &str) -> bool {
        self.get(topic).is_some()
    }

    fn name(&self, at: usize) -> &str {
        let start = at.checked_sub(1).map_or(0, |before| self.entries[before].0);
        &self.names[start..self.entries[at].0]
    }

    /// Sorts a list that was filled in any order. Of two entries with one name the later one stays, as in a map.
    fn sorted(self) -> Self {
        if self.names().is_sorted_by(|one, next| one < next) {
            return self;
        }
        let mut by_name = BTreeMap::new();
        by_name.extend(self.iter());
        by_name.into_iter().collect()
    }
}

impl<N: AsRef<str>, Q: Borrow<QueueConfig>> FromIterator<(N, Q)> for TopicList {
    fn from_iter<I: IntoIterator<Item = (N, Q)>>(topics: I) -> Self {
        let mut names = String::new();
        let entry = |(name, queues): (N, Q)| {
            names.push_str(name.as_ref());
            (names.len(), queues.borrow().clone())
        };
        let entries = topics.into_iter().map(entry).collect();
        Self { names, entries }.sorted()
    }
}

impl fmt::Debug for TopicList {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_map().entries(self.iter()).finish()
    }
}

impl Serialize for TopicList {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_map(self.iter())
    }
}

impl<'de> Deserialize<'de> for TopicList {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_map(ListVisitor)
    }
}

struct ListVisitor;

impl<'de> Visitor<'de> for ListVisitor {
    type Value = TopicList;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("a map of topics")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<TopicList, A::Error> {
        let mut names = String::new();
        let mut entries = Vec::with_capacity(map.size_hint().unwrap_or(0).min(RESERVED_MAX));
        // The names are borrowed from the input, which is always a slice.
        while let Some((name, queues)) = map.next_entry::<&str, _>()? {
            names.push_str(name);
            entries.push((names.len(), queues));
        }
        Ok(TopicList { names, entries }.sorted())
    }
}

#[cfg(test)]
mod tests {
    use itertools::Itertools as _;
    use signpost_raft::codec::{decode, encode};

    use super::*;

    const NAMES: [&str; 5] = ["", "a", "ab", "b", "ü"];

    /// Every sequence of up to four of these names. Each entry has other queues.
    fn sequences() -> impl Iterator<Item = Vec<(&'static str, QueueConfig)>> {
        let queues = |read_queues| QueueConfig { read_queues, ..crate::fake_log::queues() };
        (0..=4)
            .flat_map(|length| std::iter::repeat_n(NAMES, length).multi_cartesian_product())
            .map(move |names| names.into_iter().zip((0..).map(queues)).collect())
    }

    #[test]
    fn it_answers_and_is_encoded_like_a_map_whatever_the_order_of_its_entries() {
        for sequence in sequences() {
            let mut map = BTreeMap::new();
            map.extend(sequence.iter().cloned());
            let list: TopicList = sequence.iter().cloned().collect();
            for name in NAMES.into_iter().chain(["aa", "z"]) {
                assert_eq!(list.get(name), map.get(name), "{name:?} in {sequence:?}");
            }
            assert_eq!(encode(&list).expect("encoded"), encode(&map).expect("encoded"));
            // bincode encodes a sequence of pairs as it does a map.
            let unsorted = encode(&sequence).expect("encoded");
            assert_eq!(decode::<TopicList>(&unsorted).expect("decoded"), list);
            let json = serde_json::to_vec(&map).expect("JSON");
            assert_eq!(serde_json::from_slice::<TopicList>(&json).expect("read"), list);
        }
    }

    #[test]
    fn an_input_that_announces_more_topics_than_it_has_is_refused() {
        for announced in [1, u64::from(u32::MAX), u64::MAX] {
            assert!(decode::<TopicList>(&announced.to_le_bytes()).is_err(), "{announced}");
        }
    }
}
