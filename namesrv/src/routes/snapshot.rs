//! The tables as a list of bounded sections, and back.
//!
//! A section is a list of records, each with its length before it. The first record holds the format and the digest.
//! Restoring computes the digest again, so that a snapshot that has lost a row is refused.

use std::sync::Arc;

use serde::{Deserialize, Serialize};
use signpost_raft::codec;
use signpost_raft::machine::{Index, SECTION_BYTES_MAX, Section, SectionIter};

use super::command::BrokerKey;
use super::history::{Event, History};
use super::row::{Name, Registration, Row, TopicRow};
use super::tables::RouteTables;
use super::write::stored_name;
use crate::access::{ACCESS_VERSION, AccessSettings};

/// A section is closed before it grows past this size. A larger record gets a section of its own.
const SECTION_BYTES: usize = 48 * 1024;

/// How many topics are in one content record. With RocketMQ's longest topic names the record still fits into a section.
const CONTENT_TOPICS: usize = 128;

/// The format that this build writes and reads.
const FORMAT: u32 = 1;

#[derive(Debug, Serialize, Deserialize)]
enum Record {
    Head {
        format: u32,
        digest: u128,
    },
    Row(Row),
    /// A part of what a live broker registered last. It follows the broker's `Row::Live`.
    Content {
        key: Arc<BrokerKey>,
        topics: Vec<(Name, u64)>,
    },
    /// The events that follow are all after this index. The digest does not cover them, so they have a checksum.
    History {
        floor: Index,
        checksum: u64,
    },
    Event(Arc<Event>),
}

impl RouteTables {
    /// All sections. Each is made when it is asked for, and shows nothing that is applied meanwhile.
    pub fn sections(&self) -> impl Iterator<Item = Section> + Send + use<> {
        let head = Record::Head { format: FORMAT, digest: self.digest() };
        let records = self.clone().into_rows().flat_map(|row| {
            let content =
                if let Row::Live(live) = &row { Some(content_records(live)) } else { None };
            std::iter::once(Record::Row(row)).chain(content.into_iter().flatten())
        });
        // The history is saved only after the upgrade is finished, because earlier releases cannot read it.
        let history = (self.cluster_version >= ACCESS_VERSION).then(|| {
            let history = self.history.clone();
            let events = history.clone().into_events().map(Record::Event);
            let head =
                move || Record::History { floor: history.floor(), checksum: history.checksum() };
            std::iter::once_with(head).chain(events)
        });
        pack(std::iter::once(head).chain(records).chain(history.into_iter().flatten()))
    }

    /// Replaces the tables by those in `sections`, as of log index `index`.
    ///
    /// # Errors
    /// A sentence that says what is wrong with the sections. The tables are then as they were.
    pub fn restore(&mut self, index: Index, sections: SectionIter<'_>) -> Result<(), String> {
        let mut restored = Self::with_fences_max(self.fences.max);
        restored.deletions.floor = index;
        restored.history = History::after(index);
        restored.changes = self.changes.clone();
        let (mut head, mut checksum) = (None, None);
        for (number, section) in sections.enumerate() {
            restored
                .load_section(&section, &mut head, &mut checksum)
                .map_err(|error| format!("section {number} of the route tables: {error}"))?;
        }
        restored.digest = head.ok_or("the route tables have no head record")?;
        restored.names = restored.derive_names();
        restored.check().map_err(|error| format!("the route tables were damaged: {error}"))?;
        // The first release saves no history, even if it runs after the upgrade was finished.
        if checksum.unwrap_or(History::after(index).checksum()) != restored.history.checksum() {
            return Err("the history of the route tables was damaged".into());
        }
        restored.changes.everything = true;
        *self = restored;
        Ok(())
    }

    fn load_section(
        &mut self,
        section: &[u8],
        head: &mut Option<u128>,
        history_checksum: &mut Option<u64>,
    ) -> Result<(), String> {
        if section.len() > SECTION_BYTES_MAX {
            return Err(format!("{} bytes, more than {SECTION_BYTES_MAX}", section.len()));
        }
        let mut rest = section;
        while !rest.is_empty() {
            let (length, after) = rest.split_first_chunk::<4>().ok_or("cut within a length")?;
            let length = u32::from_le_bytes(*length) as usize;
            let (bytes, after) = after.split_at_checked(length).ok_or("cut within a record")?;
            rest = after;
            match codec::decode(bytes).map_err(|error| error.to_string())? {
                Record::Head { format: FORMAT, digest } if head.is_none() => *head = Some(digest),
                Record::Head { format: FORMAT, .. } => return Err("a second head record".into()),
                Record::Head { format, .. } => {
                    return Err(format!("format {format}; this build reads {FORMAT}: upgrade it"));
                }
                _ if head.is_none() => return Err("a row before the head record".into()),
                Record::Row(row) => self.load_row(row)?,
                Record::Content { key, topics } => {
                    let live = self.live.get_mut(&key).ok_or("content before its registration")?;
                    let content = &mut Arc::make_mut(live).content;
                    for (topic, hash) in topics {
                        content.set(stored_name(&self.topics, &topic), hash);
                    }
                }
                Record::History { floor, checksum } => {
                    (self.history, *history_checksum) = (History::after(floor), Some(checksum));
                }
                Record::Event(event) => self.history.push(event),
            }
        }
        Ok(())
    }

    /// Puts one row into its table. `check` finds out whether the rows fit together.
    fn load_row(&mut self, row: Row) -> Result<(), String> {
        let is_second = match row {
            Row::ClusterVersion(version) => {
                self.cluster_version = version;
                false
            }
            Row::Topic { topic, modified, order_conf_modified } => {
                let row = TopicRow { queues: Vec::new(), modified, order_conf_modified };
                self.topics.insert(topic, Arc::new(row)).is_some()
            }
            Row::Queue { topic, broker, row } => {
                let broker = self.name(&broker);
                self.names.entry(broker.clone()).or_default();
                let topic = self.topics.get_mut(&topic).ok_or("queues before their topic")?;
                Arc::make_mut(topic).queues.push((broker, row));
                false
            }
            Row::Broker { name, row } => self.brokers.insert(self.name(&name), row).is_some(),
            Row::ClusterMember { cluster, broker } => {
                let broker = self.name(&broker);
                self.clusters.entry(cluster).or_default().insert(broker).is_some()
            }
            Row::Live(live) => self.live.insert(live.key.clone(), live).is_some(),
            Row::FilterServers { key, servers } => {
                self.filter_servers.insert(key, servers).is_some()
            }
            Row::KvNamespace(namespace) => self.kv.insert(namespace, imbl::OrdMap::new()).is_some(),
            Row::Kv { namespace, key, row } => {
                let rows = self.kv.get_mut(&namespace).ok_or("a key before its namespace")?;
                rows.insert(key, row).is_some()
            }
            Row::Fence { key, fence } => {
                let is_second = self.fence(&key).is_some();
                self.fences.add(key, fence.removed, fence.claim);
                is_second
            }
            Row::AccessSettings(settings) => {
                Arc::make_mut(&mut self.access).set_settings(settings) != AccessSettings::default()
            }
            Row::Credential { name, credential } => {
                Arc::make_mut(&mut self.access).set_credential(&name, Some(credential)).is_some()
            }
            Row::Drain { broker, drain } => self.drains.insert(broker, drain).is_some(),
            Row::Group { name, group } => self.groups.insert(name, group).is_some(),
        };
        if is_second { Err("a duplicate row".into()) } else { Ok(()) }
    }
}

fn content_records(live: &Arc<Registration>) -> impl Iterator<Item = Record> + Send + use<> {
    let key = live.key.clone();
    let mut topics = live.content.clone().into_rows();
    std::iter::from_fn(move || {
        let part: Vec<(Name, u64)> = topics.by_ref().take(CONTENT_TOPICS).collect();
        (!part.is_empty()).then(|| Record::Content { key: key.clone(), topics: part })
    })
}

fn pack(records: impl Iterator<Item = Record>) -> impl Iterator<Item = Section> {
    let frame = |record| {
        let bytes = codec::encode(&record)
            .expect("a record is smaller than the log record that carried its values");
        let length = u32::try_from(bytes.len()).expect("records are far below 4 GiB");
        [&length.to_le_bytes()[..], &bytes].concat()
    };
    let mut framed = records.map(frame).peekable();
    std::iter::from_fn(move || {
        let mut section = framed.next()?;
        while let Some(next) = framed.next_if(|next| section.len() + next.len() <= SECTION_BYTES) {
            section.extend(next);
        }
        Some(section)
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::routes::command::RouteCommand;

    #[test]
    fn what_the_first_release_saves_after_a_finished_upgrade_is_restored() {
        let mut tables = RouteTables::new();
        tables.apply(1, RouteCommand::SetClusterVersion(ACCESS_VERSION));
        let head = Record::Head { format: FORMAT, digest: tables.digest() };
        let records = std::iter::once(head).chain(tables.into_rows().map(Record::Row));
        let mut restored = RouteTables::new();
        restored.restore(1, &mut pack(records)).expect("it only lacks a history");
        assert_eq!(restored.cluster_version, ACCESS_VERSION);
    }
}
