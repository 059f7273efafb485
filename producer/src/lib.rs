//! A RocketMQ producer that finds its brokers through the name cluster. The crate `signpost-mq` offers it together with
//! consumers, and with stock name servers too.
//!
//! | module | holds |
//! | --- | --- |
//! | [`Producer`] (`producer.rs`) | the public API: sync, async, one-way and batch sends, and the end of the producer |
//! | `outgoing.rs` | checks a message, waits while too many sends are in flight, and compresses the body |
//! | `send.rs` | the send loop: attempts, retries at other brokers, two deadlines |
//! | `attempt.rs`, `brokers.rs` | one attempt; one request to a broker; both call the hooks |
//! | `routes.rs` | the route cache: a topic's own route, or that of `TBW102` if the topic does not exist yet |
//! | [`TopicQueues`] (`queues.rs`) | which queues of a route can be written, and which is next (pure) |
//! | [`QueueSelector`] (`selector.rs`) | to which queue an ordered message goes (pure) |
//! | [`FaultAvoidance`] (`faults.rs`) | which slow or failing brokers are avoided for a while (pure) |
//! | [`Compression`], [`decompress`] (`compression.rs`) | compresses and decompresses bodies (pure) |
//! | [`Hooks`] (`hooks.rs`) | functions of the program that are called for each message |
//! | `background.rs` | sends heartbeats to brokers, and unregisters the producer at the end; probes brokers that failed |
//! | [`Message`] (`message.rs`), [`split_into_batches`] (`batch.rs`) | a message, its check and properties; several messages together |
//! | [`Sent`], [`SendError`], [`Pending`] (`outcome.rs`) | how a send ended |
//! | [`ProducerConfig`] (`config.rs`) | deadlines, retries, limits |
//!
//! What happens to a message:
//!
//! 1. It is checked, and waits while too many sends are under way.
//! 2. Its body is compressed.
//! 3. The topic's queues are taken from the route cache, which a background task keeps up to date.
//!    A send waits only if the cache has no answer for its topic yet. If the topic does not exist
//!    yet, the default topic's route is used.
//! 4. The next writable queue of a master is chosen, the hooks are called, and the message is sent to the broker.
//! 5. If a failure allows a retry (`send.rs` has the table), the message goes to another broker, or to the same one if
//!    there is no other. A message with an order key or a selector never changes its queue.
//!
//! Sources: RocketMQ `DefaultMQProducerImpl`, `TopicPublishInfo`, `MQFaultStrategy`. Where 4.9 and 5.x differ, this
//! producer does as 5.x. It has no transactions.
//!
//! A message is *sent*, has *failed* (it was surely not stored), or its outcome is *unknown* (it may have been stored).
//! After an attempt with an unknown outcome the producer retries, as RocketMQ's producers do. So the message may be
//! stored twice, under one message id. [`ProducerConfig::retry_unknown`] turns that off.
//!
//! ```no_run
//! use signpost_client::{Client, Options};
//! use signpost_producer::{Message, Producer, ProducerConfig, SendError};
//!
//! # async fn example() -> Result<(), Box<dyn std::error::Error>> {
//! let replicas = ["http://127.0.0.1:8876", "http://127.0.0.1:8886", "http://127.0.0.1:8896"];
//! let names = Client::new(replicas, Options::default())?;
//! let config = ProducerConfig { group: "orders".into(), ..ProducerConfig::default() };
//! let producer = Producer::start(&names, config)?;
//!
//! let message = Message::new("orders", "42 paper clips").with_tag("new").with_key("order-7");
//! match producer.send(&message).await {
//!     Ok(sent) => println!("{} is at {} {}", sent.message_id, sent.queue, sent.queue_offset),
//!     Err(SendError::Failed { cause, .. }) => println!("surely not stored: {cause}"),
//!     Err(SendError::Unknown { cause, .. }) => println!("may have been stored: {cause}"),
//! }
//!
//! // Messages with the same order key go to the same queue, while the topic's queues stay the same.
//! for step in ["paid", "packed", "sent"] {
//!     producer.send(&Message::new("orders", step).with_order_key("order-7")).await?;
//! }
//!
//! // This send goes on in the background. Awaiting it returns its outcome.
//! let pending = producer.send_async(&message).await?;
//! println!("{:?}", pending.await);
//!
//! producer.close().await;
//! # Ok(())
//! # }
//! ```
//!
//! A producer that reaches brokers over TLS and signs its requests:
//!
//! ```no_run
//! use std::sync::Arc;
//!
//! use signpost_client::tls::{ServerCheck, TlsClient, TlsFiles, TlsKeys};
//! use signpost_producer::{Hooks, ProducerConfig};
//! use signpost_remoting::{ClientOptions, DialTls, SigningKey};
//!
//! # fn example(access_key: &str, secret_key: &str) -> Result<(), Box<dyn std::error::Error>> {
//! let keys = TlsKeys::load(TlsFiles::in_dir("/etc/orders/tls".as_ref()))?;
//! let tls = TlsClient::new(keys, ServerCheck::Host);
//! let config = ProducerConfig {
//!     brokers: ClientOptions::default().with_tls(tls, DialTls::Always),
//!     hooks: Hooks {
//!         rpc: vec![Arc::new(SigningKey::new(access_key, secret_key))],
//!         ..Hooks::default()
//!     },
//!     ..ProducerConfig::default()
//! };
//! # Ok(())
//! # }
//! ```

mod attempt;
mod background;
mod batch;
mod brokers;
mod compression;
mod config;
mod faults;
mod hooks;
mod message;
mod outcome;
mod outgoing;
mod producer;
mod queues;
mod routes;
mod selector;
mod send;

pub use batch::split_into_batches;
pub use compression::{Codec, Compression, DecompressError, decompress};
pub use config::{ConfigError, ProducerConfig};
pub use faults::{Detector, FaultAvoidance};
pub use hooks::{
    CheckForbiddenHook, CommunicationMode, HookError, Hooks, MessageType, RpcHook, SendContext,
    SendMessageHook,
};
pub use message::{InvalidMessage, Message};
pub use outcome::{Attempt, Cause, Pending, SendError, SendStatus, Sent};
pub use producer::Producer;
pub use queues::{MessageQueue, TopicQueues};
pub use selector::{ByKey, QueueSelector};
