//! Resolves the addresses in options, with a time limit.

use std::net::SocketAddr;
use std::time::Duration;

use tokio::net::lookup_host;
use tokio::time::timeout;

/// How long a name may take to be resolved.
const PATIENCE: Duration = Duration::from_secs(3);

/// The sockets of a `host:port`, or why they cannot be found.
pub(crate) async fn sockets_of(address: &str) -> Result<Vec<SocketAddr>, String> {
    match timeout(PATIENCE, lookup_host(address)).await {
        Ok(Ok(found)) => Ok(found.collect()),
        Ok(Err(error)) => Err(error.to_string()),
        Err(_) => Err("no answer in time".to_owned()),
    }
}
