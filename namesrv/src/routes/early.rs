//! Early tables show the result of a long command before it is applied, so that readers need not wait.
//!
//! What such a command does to one topic does not depend on any other topic. So early tables start with all of the
//! command's changes except those of topics, and a topic is updated only when a reader asks for it. The same functions
//! update the final tables, so both give the same answers at one index.

use std::sync::Arc;

use signpost_raft::machine::Index;

use super::command::{Protocol, Register};
use super::row::Name;
use super::tables::RouteTables;

/// Tables at an index that is still being applied.
pub struct EarlyTables {
    index: Index,
    /// Complete except for the topics.
    tables: RouteTables,
    change: ChangeOfTopics,
}

/// What a command does to each topic that it concerns.
pub(super) enum ChangeOfTopics {
    /// A registration has begun. Without `perm_mask` it brings no queues.
    Began { register: Arc<Register>, broker: Name, perm_mask: Option<u32> },
    /// The queues of a broker name change in all its topics.
    Name { broker: Name, change: NameChange },
}

/// How a broker name's queues change in all its topics.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum NameChange {
    Removed,
    Writable,
    ReadOnly,
}

impl EarlyTables {
    /// `tables` have everything that the command does, except this change of topics.
    pub(super) fn new(index: Index, mut tables: RouteTables, change: ChangeOfTopics) -> Self {
        // The list of changes is dropped, because nobody needs it here and each reader would copy it.
        tables.take_changes();
        Self { index, tables, change }
    }

    /// The index that is being applied.
    pub fn index(&self) -> Index {
        self.index
    }

    /// Tables in which these topics, and all data other than topics, are up to date. Other topics may be old.
    pub fn with<'t>(&self, topics: impl IntoIterator<Item = &'t str>) -> RouteTables {
        let mut tables = self.tables.clone();
        for topic in topics {
            let topic = tables.topic_name(topic);
            tables.change_topic(self.index, &topic, &self.change);
        }
        tables
    }
}

impl RouteTables {
    fn change_topic(&mut self, index: Index, topic: &Name, change: &ChangeOfTopics) {
        match change {
            ChangeOfTopics::Began { perm_mask: None, .. } => {}
            ChangeOfTopics::Began { register, broker, perm_mask: Some(perm_mask) } => {
                match register.topics.get(topic) {
                    Some(queues) => {
                        let mapping = register.mappings.get(&**topic);
                        self.register_queue(index, topic, broker, (queues, mapping), *perm_mask);
                    }
                    None if register.protocol == Protocol::Http => {
                        self.unregister_queue(index, topic, broker)
                    }
                    None => {}
                }
            }
            ChangeOfTopics::Name { broker, change: NameChange::Removed } => {
                self.take_queue(index, topic, broker);
            }
            ChangeOfTopics::Name { broker, change } => {
                self.set_write_bit(index, topic, broker, *change == NameChange::Writable);
            }
        }
    }
}
