//! The communication between replicas, all over one port.
//!
//! A connection begins with a handshake ([`hello`]), which says who speaks to whom and for what purpose, and binds
//! both ends to the cluster's uuid and to their disks. Numbered requests and responses follow. Each purpose has a
//! connection of its own, so that a large batch or a snapshot never delays a heartbeat.
//!
//! | module | contents |
//! | --- | --- |
//! | [`frame`] | frames of limited size |
//! | [`hello`] | the handshake and its rules |
//! | `version` | the version that two replicas speak, and the process at the other end |
//! | `identity` | what this replica says of itself |
//! | [`message`] | requests and responses |
//! | `addresses` | where each member is dialled |
//! | [`dial`] | dialling with a handshake |
//! | [`calls`] | both sides of the application's calls and of read-index requests, many at a time |
//! | `connection` | one call at a time, on a connection that outlives its callers |
//! | [`rpc`] | both sides of openraft's appends, votes and leadership transfers |
//! | `backpressure` | holds the leader back while a follower's disk or machine does not keep up |
//! | `commit_updates` | leaves out appends that only tell the commit index, when a batch follows |
//! | `snapshots` | both sides of a snapshot's transfer |
//! | [`server`] | accepts connections |
//! | `refusals` | logs refused connections |

use std::io;

pub(crate) mod addresses;
mod backpressure;
pub(crate) mod calls;
mod commit_updates;
mod connection;
pub(crate) mod dial;
mod frame;
pub mod hello;
pub(crate) mod identity;
pub(crate) mod message;
pub(crate) mod refusals;
pub(crate) mod rpc;
pub(crate) mod server;
mod snapshots;
pub(crate) mod version;

fn unexpected_request() -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, "a request that this connection is not for")
}
