//! One request to one replica, and its answer byte for byte.

use std::net::SocketAddr;
use std::time::Duration;

use hyper::Method;
use signpost_local::http::{self, Answer, Request};

const TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Debug, Clone, PartialEq, Eq, derive_more::Deref)]
pub(crate) struct Answered(Answer);

impl Answered {
    /// What must be the same on every replica: the status, `Signpost-Modified` and the body. For a 404 only the status
    /// counts, because the index since which something is missing depends on the snapshot that a replica started from.
    pub(crate) fn content(&self) -> (u16, Option<u64>, String) {
        match self.status {
            404 => (404, None, String::new()),
            status => (status, self.modified(), self.text()),
        }
    }

    /// This answer, which must be a success.
    pub(crate) fn ok(self) -> Self {
        assert_eq!(self.status, 200, "{}", self.text());
        self
    }
}

pub(crate) async fn get(replica: SocketAddr, path: &str) -> Result<Answered, String> {
    request(replica, Method::GET, path, None).await
}

/// Any request without a body, with the admin token if given.
pub(crate) async fn request(
    replica: SocketAddr,
    method: Method,
    path: &str,
    token: Option<&str>,
) -> Result<Answered, String> {
    let request = Request { token: token.map(str::to_owned), ..Request::new(method, path, None) };
    let sent = http::send(replica, &request, TIMEOUT).await;
    sent.map(Answered).map_err(|error| format!("{replica}: {error}"))
}
