//! What the clients do, and the history of it.
//!
//! | module | holds |
//! | --- | --- |
//! | [`names`] | the topics, keys and brokers that a run uses; nothing of anybody else's |
//! | [`requests`] | the HTTP request of each call, and what its reply means |
//! | [`recorder`] | the history, as it grows |
//! | [`session`] | what every client does, also in simulations: calls, records, remembers |
//! | [`mix`] | chooses a client's next call, also in simulations |
//! | [`client`] | one client: shares topics and keys, writes and reads at any replica |
//! | [`dialer`] | how clients connect to replicas, and which token they show |
//! | [`fleet`] | a crowd of brokers that only keep their leases |
//! | [`sends`] | producers, which send messages to the embedded brokers |
//! | [`storm`] | hundreds of brokers that register at once |
//! | [`stock`] | stock brokers, on port 9876, with processes that start and end |
//! | [`large`] | a stock broker whose registration takes megabytes |
//! | [`intruder`] | a stock broker that nobody may register while access control is enforced |
//! | [`remoting`] | a connection that speaks RocketMQ's protocol |

pub(crate) mod client;
pub mod dialer;
pub(crate) mod fleet;
pub mod intruder;
pub(crate) mod large;
pub mod mix;
pub(crate) mod names;
pub mod recorder;
pub mod remoting;
pub mod requests;
pub mod sends;
pub mod session;
pub mod stock;
pub(crate) mod storm;

use std::net::SocketAddr;
use std::sync::Arc;

use signpost_raft::machine::NodeId;

/// Numbers and addresses of replicas, as they come and go.
pub(crate) type Replicas = Arc<dyn Fn() -> Vec<(NodeId, SocketAddr)> + Send + Sync>;
