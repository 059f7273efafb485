//! The route tables as a pure state machine, so that every replica comes to the same tables.
//!
//! | module | holds |
//! | --- | --- |
//! | [`command`] | what is proposed, and what applying it answers; the types of names |
//! | `apply` | **the entry point for every command**; it calls the command's rules |
//! | `tables`, `row` | the tables and what can be asked of them; their rows |
//! | `admission` | whether a write may be made, for `apply` and for the leader's check |
//! | `content` | what a broker registered last, as hashes, and how a new registration differs |
//! | `register`, `removal`, `topics`, `kv` | the rules of each command |
//! | `access` | who may ask for which command ([`crate::access`]) |
//! | `drains` | brokers to which producers send nothing for a while |
//! | [`group`], `groups` | the rules of broker groups; what an election does to routes |
//! | `history`, `events` | the last changes, and what is said of each |
//! | `pace`, `early` | commands with many topics are applied in steps, and readers see their result early |
//! | `write` | one setter for each kind of row; each also updates the digest, the lookup table by broker name, and the list of changes |
//! | `removed` | what is remembered of brokers and topics that are gone |
//! | `changes` | what has changed since the last publication |
//! | `route` | the answer to "where is this topic?" |
//! | `snapshot`, `check` | the tables as sections and back; all invariants |
//! | `topic_list` | the topics of a registration and their queues, packed so that they are decoded fast |
//! | `planted` | bugs in applying and restoring, for tests |

mod access;
pub(crate) mod admission;
mod apply;
pub(crate) mod changes;
mod check;
pub mod command;
pub(crate) mod content;
mod drains;
pub(crate) mod early;
mod events;
pub mod group;
mod groups;
mod history;
mod kv;
pub(crate) mod pace;
pub(crate) mod planted;
mod register;
mod removal;
mod removed;
mod route;
mod row;
mod snapshot;
pub(crate) mod tables;
mod topic_list;
mod topics;
mod write;

pub(crate) use self::changes::{Changes, RegistrationChange};
pub(crate) use self::events::{Action, span};
pub(crate) use self::history::Event;
pub use self::kv::{KV_NAME_BYTES_MAX, KV_VALUE_BYTES_MAX};
pub(crate) use self::route::BrokerData;
pub(crate) use self::row::{
    BROKER_IDS_MAX, BrokerRow, Drain, FILTER_SERVERS_MAX, Name, Registration, Slot,
};
pub(crate) use self::tables::KnownBrokers;
pub use self::tables::RouteTables;

#[cfg(feature = "fake-log")]
pub use self::pace::hashes;
/// What tests and checkers use, beside [`RouteTables`]. `namesrv/tests/routes_model` compares the tables with a
/// model that shares no code with them.
pub use self::{
    admission::Admission,
    changes::RegistrationEvent,
    kv::ORDER_TOPIC_CONFIG,
    pace::{Pace, at_once},
    route::RouteView,
    row::TopicRow,
};
