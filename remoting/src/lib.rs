//! RocketMQ's remoting protocol, which our name service, broker and producer use among each other and with stock
//! RocketMQ programs.
//!
//! | module | holds |
//! | --- | --- |
//! | [`command`] | [`RemotingCommand`], the content of a frame; [`ext`] its named fields, [`language`] the sender's language |
//! | [`code`], [`perm`] | request and response codes; the permission bits of topics |
//! | [`frame`] | reads and writes frames: length, header (JSON or binary), body |
//! | [`send`], [`pull`] | the typed headers of sending (codes 10, 310, 320) and pulling (11) messages |
//! | [`broker`], [`namesrv`] | the typed headers of all other requests to brokers and to name servers |
//! | [`controller`] | headers, bodies and response codes of a controller, which elects masters |
//! | [`body`] | the bodies of requests and responses: registrations, routes, lists |
//! | [`message`] | the stored message, its properties, ids, flags and batches (pure, shared by broker and clients) |
//! | [`signature`] | the signatures by which requests name their senders |
//! | [`prepared`] | the header of a frequent response, written once |
//! | [`proxy`] | the PROXY protocol, by which load balancers name their clients; [`networks`] ranges of addresses |
//! | `other_protocol` | [`OtherProtocol`]: recognises peers that speak TLS or HTTP, and refuses them in their protocol |
//! | [`connection`] | one TCP connection, on which both sides may send requests |
//! | [`listen`] | binds a server's port |
//! | [`server`] | [`serve`]: accepts connections, in plain text or with TLS, and hands requests to a [`Handler`] |
//! | [`client`] | [`Client`]: one connection to each address; errors say whether a request may have been carried out |
//!
//! The codecs use no clock, no randomness and no I/O. Connections work with any byte stream and with tokio's
//! clock, so that a simulation can run them.
//!
//! Sources: Apache RocketMQ 4.9.8 and 5.3.3 (`RemotingCommand`, `RocketMQSerializable`,
//! `NettyDecoder`, `MessageDecoder`); the classes are named where a rule comes from them.

pub mod body;
pub mod broker;
pub mod client;
pub mod code;
pub mod command;
pub mod connection;
pub mod controller;
pub mod ext;
mod fields;
pub mod frame;
mod header;
pub mod language;
pub mod listen;
pub mod message;
pub mod namesrv;
pub mod networks;
mod other_protocol;
pub mod perm;
pub mod prepared;
pub mod proxy;
pub mod pull;
mod raw_json;
pub mod send;
pub mod server;
pub mod signature;

pub use client::{Client, ClientOptions, DialTls, InvokeError};
pub use code::{request, response};
pub use command::{HeaderKind, PROTOCOL_VERSION, RemotingCommand};
pub use connection::{Connection, Handler, Ready, Reply};
pub use ext::ExtFields;
pub use frame::{FrameCodec, FrameError, FrameLimits};
pub use language::Language;
pub use networks::Network;
pub use other_protocol::OtherProtocol;
pub use prepared::Prepared;
pub use server::{ServerLimits, serve};
pub use signature::SigningKey;
