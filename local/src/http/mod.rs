//! One HTTP request to one replica, and what came of it. `signpost-client` would repeat a failed request at
//! another replica; here the caller sees each outcome, and knows which replica gave it.
//!
//! Errors are sentences. The functions of this file open a connection for each request; a [`Caller`] keeps its own.

mod caller;
mod message;

use std::fmt::Display;
use std::time::Duration;

use signpost_client::types::ClusterStatus;

pub use self::caller::{Caller, Connect, Tcp};
pub use self::message::{Answer, Reply, Request};

/// Makes one request over a connection of its own.
pub async fn send(
    address: impl Display + Send,
    request: &Request,
    within: Duration,
) -> Result<Answer, String> {
    Caller::new(Tcp).send(address, request, within).await
}

/// Reads `path` over a connection of its own.
pub async fn get(
    address: impl Display + Send,
    path: &str,
    within: Duration,
) -> Result<Answer, String> {
    send(address, &Request::get(path), within).await
}

/// Whether a replica says that it is ready.
pub async fn is_ready(address: impl Display + Send, within: Duration) -> bool {
    get(address, "/readyz", within).await.is_ok_and(|answer| answer.status == 200)
}

/// Asks a replica for its status.
pub async fn status(
    address: impl Display + Send,
    within: Duration,
) -> Result<ClusterStatus, String> {
    read_status(&get(address, "/v1/cluster", within).await?)
}

/// Reads the status in an answer to `GET /v1/cluster`.
pub fn read_status(answer: &Answer) -> Result<ClusterStatus, String> {
    match answer.status {
        200 => serde_json::from_slice(&answer.body).map_err(|error| error.to_string()),
        status => Err(format!("status {status}: {}", answer.text())),
    }
}
