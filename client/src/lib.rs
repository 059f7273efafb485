//! A client for the HTTP API of a name cluster.
//!
//! | module | holds |
//! | --- | --- |
//! | [`types`] | the bodies and headers of the HTTP API: the crate `signpost-api` |
//! | [`Client`] (`client.rs`, `client/`) | the calls |
//! | [`RouteWatch`] (`watch.rs`) | routes as they change |
//! | [`LeaseKeeper`] (`keeper.rs`, `keeper/`, `lease.rs`, `lease/`) | keeps a broker registered: the task, and its rules |
//! | `call.rs`, `call/` | one call: its request, attempts, hedging, definite and unknown outcomes |
//! | `connection.rs` | one attempt, and whether its request was sent |
//! | `replicas.rs` | which replica to ask |
//! | `session.rs` | the highest index of all answers, and the history that it belongs to |
//! | [`Answer`], [`CallError`] (`outcome.rs`) | the result of a call |
//! | [`Options`] (`options.rs`), [`Dial`] (`transport.rs`) | deadlines and limits; how to connect, also over TLS |
//! | `token.rs` | the token that shows who is calling |
//! | `jitter.rs` | random pauses, so that clients do not all call at once |
//!
//! Whichever replica answers:
//!
//! - A call ends within its deadline. It does not fail because one replica is dead or hangs, except for a write that
//!   has reached that replica and must not be repeated.
//! - A call succeeds, fails (it was surely not executed), or has an unknown outcome (it may have been, at most once).
//! - A read is not older than any earlier answer, except with [`ReadMode::AnyLocal`].
//! - If the cluster has another history than before (a restored backup), the client reports it and forgets its indices.

mod call;
mod client;
mod connection;
mod jitter;
mod keeper;
mod lease;
mod options;
mod outcome;
mod replicas;
mod session;
mod token;
mod transport;
mod watch;

pub use client::backup::BackupDownload;
pub use client::{BrokerIdentity, CallResult, Claim, Client, EventQuery, ReadMode};
pub use keeper::{Incarnations, LeaseKeeper, LeaseOptions, LeaseStatus};
pub use lease::{StopCause, TopicChange};
pub use options::{DURATION_MAX, Options, OptionsError};
pub use outcome::{Answer, CallError, Cause, Consistency, Freshness};
pub use session::History;
/// The bodies and headers of the HTTP API.
pub use signpost_api as types;
pub use signpost_api::Secret;
/// Certificates and keys, for [`TlsDialer`].
pub use signpost_tls as tls;
pub use transport::{BoxedStream, Dial, Dialing, Stream, TcpDialer, TlsDialer};
pub use watch::{RouteTable, RouteWatch, WatchError, WatchOptions};
