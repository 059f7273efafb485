//! What has changed in the tables since the last publication. It wakes waiting reads and is logged.
//!
//! This is not replicated. A replica that installs a snapshot only says that everything may have changed.

use std::collections::BTreeSet;
use std::sync::Arc;

use signpost_raft::machine::Index;

use super::command::{BrokerKey, ExpiryCause};
use super::row::Name;

/// How many changed routes are listed one by one.
pub(super) const ROUTES_MAX: usize = 1024;

/// What changed.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Changes {
    /// A snapshot replaced the tables: anything may have changed.
    pub everything: bool,
    /// Topics whose queues changed, appeared or went.
    pub topics: BTreeSet<Name>,
    /// More topics have changed than are in `topics`. A list of all would cost as much as the change itself.
    pub more_topics: bool,
    /// Broker names whose addresses, filter servers or flags changed. The routes of all their topics have changed
    /// with them.
    pub brokers: BTreeSet<Name>,
    /// Namespaces and keys of KV configuration.
    pub kv: BTreeSet<(Name, Name)>,
    /// Registrations that began or ended, in this order.
    pub registrations: Vec<RegistrationChange>,
}

/// A registration began or ended.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RegistrationChange {
    pub key: Arc<BrokerKey>,
    pub epoch: Index,
    pub address: Name,
    /// The log index at which this happened.
    pub index: Index,
    pub what: RegistrationEvent,
}

/// What happened to a registration.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RegistrationEvent {
    /// It began.
    Began,
    /// A newer process took its place.
    Superseded,
    /// Its owner or an operator removed it.
    Unregistered,
    /// Its lease ended.
    Expired(ExpiryCause),
    /// Its address was registered under another id or cluster of the same broker name.
    AddressReused,
    /// It was a master's registration, and the group has elected another master.
    Deposed,
}

impl Changes {
    pub(super) fn add_topic(&mut self, topic: Name) {
        if self.topics.len() < ROUTES_MAX {
            self.topics.insert(topic);
        } else if !self.more_topics {
            self.more_topics = !self.topics.contains(&topic);
        }
    }
}
