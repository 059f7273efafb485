//! What tests and benchmarks share. No released package depends on it, except for its tests.
//!
//! | module | holds |
//! | --- | --- |
//! | [`certificates`] | a certificate authority, and keys that it has certified |
//! | [`credentials`] | enforces access control in the cluster of a benchmark |
//! | [`group_broker`] | brokers that speak to a controller |
//! | [`harness`] | runs the tests of a program that cannot have the usual harness |
//! | [`logs`] | what a test's own thread logs |
//! | [`memory`] | how much memory a piece of work takes |
//! | [`name_cluster`] | a name cluster in memory, which fails as a test wants it to |
//! | [`needs`] | tools and time that a test needs; without them it is skipped, but in CI most missing tools fail it |
//! | [`nonsense`] | requests that make no sense, and damaged bytes |
//! | [`pipes`] | connections in memory: a listener, and the end that a test holds |
//! | [`power_cut`] | what a disk holds after a power cut, replayed from a record of the system calls |
//! | [`random`] | random numbers that are the same for the same seed |
//! | [`report`] | what benchmarks print: rounds, medians, ratios, goals |
//! | [`requests`] | requests of RocketMQ's protocol, as clients make them, and a server that answers them by a function |
//! | [`small_disk`] | a full disk for one program |
//! | [`stock_broker`] | the requests that a stock broker sends to a name server |
//! | [`wait`] | conditions with deadlines |

#![allow(missing_docs, reason = "only this workspace uses it, and most names say enough")]
#![allow(clippy::print_stderr, clippy::print_stdout, reason = "tests report to whoever runs them")]

pub mod certificates;
pub mod credentials;
pub mod group_broker;
pub mod harness;
pub mod logs;
pub mod memory;
pub mod name_cluster;
pub mod needs;
pub mod nonsense;
pub mod pipes;
pub mod power_cut;
pub mod random;
pub mod report;
pub mod requests;
pub mod small_disk;
pub mod stock_broker;
pub mod wait;

/// Asserts that a text, or the message of an error, contains each of these parts.
#[track_caller]
pub fn assert_contains(text: &impl std::fmt::Display, parts: &[&str]) {
    for part in parts {
        assert!(text.to_string().contains(part), "{part:?} is not in: {text}");
    }
}

/// The bytes with these hexadecimal digits. White space between the digits is ignored.
pub fn hex(text: &str) -> bytes::BytesMut {
    hex::decode(text.replace(char::is_whitespace, "")).expect("digits").into_iter().collect()
}

/// Listens on a free port of this machine, and returns its address too.
pub async fn listen() -> (tokio::net::TcpListener, String) {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    let address = listener.local_addr().expect("it is bound").to_string();
    (listener, address)
}
