//! What the clients do, and the history of it. Simulations use the public modules too, over their own network.
//!
//! | module | holds |
//! | --- | --- |
//! | [`settings`] | what all clients of a run share: where the replicas are, how they are reached, and the names of topics, keys and brokers |
//! | [`requests`] | the HTTP request of each call, and what its reply means |
//! | [`recorder`] | the history, as it grows |
//! | [`session`] | one client: it calls, records and remembers |
//! | [`mix`] | chooses a client's next call |
//! | `workers` | the clients of a chaos run at work |
//! | `crowds` | brokers that only keep their leases, storms of registrations, and a registration of megabytes |
//! | [`sends`] | producers, which send messages to the embedded brokers |
//! | [`stock`] | stock brokers, on port 9876, with processes that start and end |
//! | [`remoting`] | a connection that speaks RocketMQ's protocol |

pub(crate) mod crowds;
pub mod mix;
pub mod recorder;
pub mod remoting;
pub mod requests;
pub mod sends;
pub mod session;
pub mod settings;
pub mod stock;
pub(crate) mod workers;
