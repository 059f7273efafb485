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
//! `docs/CONSUMER.md` in the repository says what is promised.
//!
//! ```rust,no_run
//! //! Sends a message and receives it.
//!
//! use std::error::Error;
//!
//! use signpost_mq::Message;
//!
//! #[tokio::main]
//! async fn main() -> Result<(), Box<dyn Error>> {
//!     // Or the namesrvAddr of stock name servers: "ns1:9876;ns2:9876".
//!     let order = send_and_receive("http://127.0.0.1:8876").await?;
//!     assert_eq!(order, "42 paper clips");
//!     Ok(())
//! }
//!
//! pub(crate) async fn send_and_receive(addresses: &str) -> Result<String, Box<dyn Error>> {
//!     let mq = signpost_mq::connect(addresses).await?;
//!     mq.create_topic("orders", 4).await?;
//!     mq.producer()?.send(&Message::new("orders", "42 paper clips").with_tag("new")).await?;
//!
//!     let mut consumer = mq.consumer("billing").subscribe("orders", "new || paid").start().await?;
//!     let order = consumer.recv().await;
//!     let text = order.text()?;
//!     order.ack();
//!     consumer.close().await?;
//!     Ok(text)
//! }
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

/// Has the examples of the manual compiled.
#[cfg(doctest)]
#[doc = include_str!("../../docs/CONSUMER.md")]
struct Manual;
