//! RocketMQ for Rust programs: a producer, consumers and topic calls. They speak to brokers directly, and find them
//! through a Signpost name cluster or through stock name servers.
//!
//! | module | holds |
//! | --- | --- |
//! | [`connect`], [`Client`], [`Options`] (`client.rs`) | where routes come from, TLS and credentials; makes all else |
//! | [`Consumer`], [`PullConsumer`] (`consumer/`) | a member of a consumer group; a reader of queues that the program chooses |
//! | [`producer`] | the crate `signpost-producer` |
//! | `topics.rs`, [`GroupStatus`] (`groups.rs`) | creates, lists and deletes topics; members and lag of consumer groups |
//! | `name_servers.rs` | asks stock name servers, and polls their routes |
//! | `brokers.rs`, `bodies.rs` | the requests to brokers; reads their tables of offsets (pure) |
//! | [`Error`] (`error.rs`) | why a call has failed |
//!
//! `docs/CONSUMER.md` in the repository says what is promised.
//!
//! ```no_run
#![doc = include_str!("../examples/orders.rs")]
//! ```

mod bodies;
mod brokers;
mod client;
mod consumer;
mod error;
mod groups;
mod name_servers;
mod topics;

pub use client::{Client, Options, connect};
pub use consumer::{
    Allocation, AllocationFn, Consumer, ConsumerBuilder, Delivery, PullConsumer, QueueStatus,
    Received, StartFrom,
};
pub use error::Error;
pub use groups::{GroupMember, GroupStatus, QueueLag};
/// The HTTP client of a name cluster, for all that [`Client`] does not offer.
pub use signpost_client as names;
pub use signpost_client::{Secret, tls};
/// All of the producer: its configuration, selectors and hooks.
pub use signpost_producer as producer;
pub use signpost_producer::{Message, MessageQueue, Producer, ProducerConfig, SendError, Sent};
pub use signpost_remoting::SigningKey;

/// Has the examples of the manual compiled.
#[cfg(doctest)]
#[doc = include_str!("../../docs/CONSUMER.md")]
struct Manual;
