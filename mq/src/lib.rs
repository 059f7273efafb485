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
//! | `brokers.rs` | the requests to brokers; reads their tables of offsets |
//! | [`Error`] (`error.rs`) | why a call has failed |
//!
//! `docs/CONSUMER.md` in the repository has a whole program, and says what is promised.
//!
//! ```rust,no_run
//! # async fn example() -> Result<(), Box<dyn std::error::Error>> {
//! // Or the namesrvAddr of stock name servers: "ns1:9876;ns2:9876".
//! let mq = signpost_mq::connect("http://127.0.0.1:8876").await?;
//! mq.create_topic("orders", 4).await?;
//! mq.producer()?.send(&signpost_mq::Message::new("orders", "42 paper clips")).await?;
//!
//! let mut consumer = mq.consumer("billing").subscribe("orders", "*").start().await?;
//! let order = consumer.recv().await;
//! println!("{}", order.text()?);
//! order.ack();
//! consumer.close().await?;
//! # Ok(()) }
//! ```

mod brokers;
mod client;
mod consumer;
mod error;
mod groups;
mod name_servers;
mod topics;

pub use brokers::StartFrom;
pub use client::{Client, Options, connect};
pub use consumer::{
    Allocation, AllocationFn, Consumer, ConsumerBuilder, Delivery, PullConsumer, QueueStatus,
    Received,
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

/// Makes the doctests compile the examples of the manual.
#[cfg(doctest)]
#[doc = include_str!("../../docs/CONSUMER.md")]
struct Manual;
