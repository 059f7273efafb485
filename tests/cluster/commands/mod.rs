//! The `signpost` binary as a person or a script uses it: its arguments, its output and its exit codes.

mod config;
pub(crate) mod dev;
mod logs;
mod messages;
mod mistakes;
mod open_files;

use std::net::SocketAddr;

use signpost_local::ports::Ports;

use crate::support::consumers::members::Processed;

/// The bodies of what `signpost consume -o json` shows, in this order.
pub(crate) fn bodies(lines: &str) -> Vec<String> {
    let body = |line| serde_json::from_str::<Processed>(line).expect("a message").body;
    lines.lines().map(body).collect()
}

/// Addresses that nobody else has until the ports are dropped.
fn addresses<const N: usize>() -> (Ports, [SocketAddr; N]) {
    let mut ports = Ports::default();
    let addresses = [(); N].map(|()| ports.take().expect("a port"));
    (ports, addresses)
}
