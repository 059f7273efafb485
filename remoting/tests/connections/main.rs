//! Connections, over a network in memory whose clock stands still while all tasks wait, and over TCP.

mod client;
mod frame_memory;
mod net;
mod proxied;
mod server;
mod tls;

use std::time::Duration;

const SECOND: Duration = Duration::from_secs(1);
