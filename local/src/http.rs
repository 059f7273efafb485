//! One HTTP request to one replica, and its outcome. `signpost-client` would repeat a failed request at
//! another replica; here the caller sees each outcome, and knows which replica gave it.
//!
//! Errors are sentences. The free functions open a connection for each request; a [`Caller`] keeps its own.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::str::FromStr;
use std::sync::Arc;
use std::time::Duration;

use http_body_util::{BodyExt as _, Full, Limited};
use hyper::body::Bytes;
use hyper::client::conn::http1::{self, SendRequest};
use hyper::{HeaderMap, Method, header};
use hyper_util::rt::TokioIo;
use serde_json::Value;
use signpost_client::types::{ClusterStatus, headers};
use signpost_client::{Dial, Secret, TcpDialer};
use smart_default::SmartDefault;
use tokio::time::timeout;

/// How long a connection may take to come up, when its request has a deadline of its own.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(500);
/// How much longer than the deadline of its request a caller waits for the answer.
const DEADLINE_GRACE: Duration = Duration::from_millis(300);
/// The limit on the size of an answer's body.
const BODY_BYTES_MAX: usize = 64 << 20;

/// A request.
#[derive(Debug, Clone, Default)]
pub struct Request {
    /// Its method.
    pub method: Method,
    /// Path and query.
    pub path: String,
    /// The JSON body, if there is one.
    pub body: Option<Value>,
    /// The bearer token of this request. `None` means the dialer's token, if it has one.
    pub token: Option<String>,
}

impl Request {
    /// A `GET` of this path.
    pub fn get(path: impl Into<String>) -> Request {
        Request { path: path.into(), ..Request::default() }
    }

    /// A request with this method and body.
    pub fn new(method: Method, path: impl Into<String>, body: Option<Value>) -> Request {
        Request { method, path: path.into(), body, token: None }
    }

    fn build(
        &self,
        address: &str,
        deadline: Option<Duration>,
        default_token: Option<&Secret>,
    ) -> Result<hyper::Request<Full<Bytes>>, String> {
        let mut request = hyper::Request::builder()
            .method(&self.method)
            .uri(&self.path)
            .header(header::HOST, address);
        if let Some(deadline) = deadline {
            request = request.header(headers::DEADLINE_MS, deadline.as_millis().to_string());
        }
        if let Some(token) = self.token.as_deref().or(default_token.map(Secret::reveal)) {
            request = request.header(header::AUTHORIZATION, format!("Bearer {token}"));
        }
        if self.body.is_some() {
            request = request.header(header::CONTENT_TYPE, "application/json");
        }
        let body = self.body.as_ref().map(Value::to_string).unwrap_or_default();
        request.body(Full::new(Bytes::from(body))).map_err(|error| error.to_string())
    }
}

/// An answer, byte for byte.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Answer {
    /// The HTTP status.
    pub status: u16,
    /// The headers.
    pub headers: HeaderMap,
    /// The body.
    pub body: Bytes,
}

impl Answer {
    /// A header that is text.
    pub fn header(&self, name: &str) -> Option<&str> {
        self.headers.get(name)?.to_str().ok()
    }

    /// A header that is a whole number.
    pub fn number(&self, name: &str) -> Option<u64> {
        self.header(name)?.parse().ok()
    }

    /// The log index at which the answer was read.
    pub fn index(&self) -> Option<u64> {
        self.number(headers::INDEX)
    }

    /// The log index of the last change to the data that was read.
    pub fn modified(&self) -> Option<u64> {
        self.number(headers::MODIFIED)
    }

    /// The value of a metric without labels, in an answer to `GET /metrics`.
    pub fn metric<T: FromStr>(&self, name: &str) -> Option<T> {
        let text = self.text();
        let mut lines = text.lines();
        lines.find_map(|line| line.strip_prefix(name)?.strip_prefix(' ')?.trim().parse().ok())
    }

    /// The body as text.
    pub fn text(&self) -> String {
        String::from_utf8_lossy(&self.body).into_owned()
    }

    /// The body as JSON; `null` if it is none.
    pub fn json(&self) -> Value {
        serde_json::from_slice(&self.body).unwrap_or_default()
    }
}

/// The outcome of a request.
#[derive(Debug)]
pub enum Reply {
    /// The replica answered.
    Answered(Answer),
    /// The request was never sent.
    NotSent(String),
    /// The request may have arrived; no answer came.
    Lost(String),
}

impl Reply {
    /// The answer, or why there is none.
    pub fn answer(self) -> Result<Answer, String> {
        match self {
            Reply::Answered(answer) => Ok(answer),
            Reply::NotSent(why) | Reply::Lost(why) => Err(why),
        }
    }
}

/// Makes one request over a connection of its own.
pub async fn send(
    address: impl Display,
    request: &Request,
    within: Duration,
) -> Result<Answer, String> {
    Caller::default().send(address, request, within).await
}

/// Reads `path` over a connection of its own.
pub async fn get(address: impl Display, path: &str, within: Duration) -> Result<Answer, String> {
    send(address, &Request::get(path), within).await
}

/// Reads the status in an answer to `GET /v1/cluster`.
pub fn read_status(answer: &Answer) -> Result<ClusterStatus, String> {
    match answer.status {
        200 => serde_json::from_slice(&answer.body).map_err(|error| error.to_string()),
        status => Err(format!("status {status}: {}", answer.text())),
    }
}

/// Connects to replicas. By default it speaks plain text and has no token.
#[derive(Clone, SmartDefault)]
pub struct ReplicaDialer {
    /// TCP, TLS, or a simulated network.
    #[default(Arc::new(TcpDialer))]
    pub dial: Arc<dyn Dial>,
    /// The bearer token for all requests that have none of their own.
    pub token: Option<Secret>,
}

impl ReplicaDialer {
    /// A caller that asks one replica at a time.
    pub fn caller(&self) -> Caller {
        Caller { dialer: self.clone(), open: BTreeMap::new() }
    }
}

/// Makes requests over connections that it keeps, one for each replica.
#[derive(derive_more::Debug, Default)]
#[debug("{:?}", open.keys())]
pub struct Caller {
    dialer: ReplicaDialer,
    open: BTreeMap<String, SendRequest<Full<Bytes>>>,
}

impl Caller {
    /// Makes a request, which the replica must answer within `deadline`.
    pub async fn ask(
        &mut self,
        address: impl Display,
        request: &Request,
        deadline: Duration,
    ) -> Reply {
        let address = address.to_string();
        let built = match request.build(&address, Some(deadline), self.dialer.token.as_ref()) {
            Ok(built) => built,
            Err(why) => return Reply::NotSent(why),
        };
        let connection = timeout(CONNECT_TIMEOUT, self.connection(&address)).await;
        let sender = match connection.unwrap_or_else(|_| Err("no connection in time".into())) {
            Ok(sender) => sender,
            Err(why) => return Reply::NotSent(why),
        };
        match timeout(deadline + DEADLINE_GRACE, self.exchange(&address, sender, built)).await {
            Ok(Ok(answer)) => Reply::Answered(answer),
            Ok(Err(why)) => Reply::Lost(why),
            Err(_elapsed) => Reply::Lost("no answer in time".into()),
        }
    }

    /// Reads `path`. A connection that was kept may have been closed meanwhile; then the request is made once
    /// more, over a new one.
    pub async fn get(
        &mut self,
        address: impl Display,
        path: &str,
        within: Duration,
    ) -> Result<Answer, String> {
        self.send(address, &Request::get(path), within).await
    }

    /// Asks a replica for its status.
    pub async fn status(&mut self, host: &str, within: Duration) -> Result<ClusterStatus, String> {
        read_status(&self.get(host, "/v1/cluster", within).await?)
    }

    /// Makes a request, and repeats it as [`Caller::get`] does. So it must be safe for the request to arrive twice.
    pub async fn send(
        &mut self,
        address: impl Display,
        request: &Request,
        within: Duration,
    ) -> Result<Answer, String> {
        let address = address.to_string();
        let exchanges = async {
            loop {
                let is_kept = self.open.contains_key(&address);
                let sender = self.connection(&address).await?;
                let built = request.build(&address, None, self.dialer.token.as_ref())?;
                match self.exchange(&address, sender, built).await {
                    Err(_closed_meanwhile) if is_kept => {}
                    ended => return ended,
                }
            }
        };
        let answered = timeout(within, exchanges).await;
        answered.unwrap_or_else(|_| Err(format!("no answer within {within:?}")))
    }

    /// Takes the kept connection, or opens one.
    async fn connection(&mut self, address: &str) -> Result<SendRequest<Full<Bytes>>, String> {
        if let Some(mut sender) = self.open.remove(address)
            && sender.ready().await.is_ok()
        {
            return Ok(sender);
        }
        let stream = self.dialer.dial.dial(address).await.map_err(|error| error.to_string())?;
        let (sender, connection) =
            http1::handshake(TokioIo::new(stream)).await.map_err(|error| error.to_string())?;
        // This task ends with the connection. A caller that still waits for an answer then gets an error.
        tokio::spawn(connection);
        Ok(sender)
    }

    /// Makes a request, and keeps the connection if it is answered.
    async fn exchange(
        &mut self,
        address: &str,
        mut sender: SendRequest<Full<Bytes>>,
        request: hyper::Request<Full<Bytes>>,
    ) -> Result<Answer, String> {
        let response = sender.send_request(request).await.map_err(|error| error.to_string())?;
        let (head, body) = response.into_parts();
        let body = Limited::new(body, BODY_BYTES_MAX).collect().await;
        let body = body.map_err(|error| error.to_string())?.to_bytes();
        self.open.insert(address.to_owned(), sender);
        Ok(Answer { status: head.status.as_u16(), headers: head.headers, body })
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio::net::TcpListener;

    use super::*;

    #[tokio::test]
    async fn reads_go_over_one_connection_until_that_ends() {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let address = listener.local_addr().expect("an address");
        let serving = tokio::spawn(async move {
            for _connection in 0..2 {
                let (mut stream, _) = listener.accept().await.expect("a connection");
                // The first connection serves three requests, and the second serves one.
                for _request in 0..3 {
                    let mut request = [0; 1024];
                    if stream.read(&mut request).await.expect("a request") == 0 {
                        break;
                    }
                    let answer = b"HTTP/1.1 200 OK\r\ncontent-length: 2\r\n\r\nok";
                    stream.write_all(answer).await.expect("answered");
                }
            }
        });
        let mut caller = Caller::default();
        for _ in 0..4 {
            let answer = caller.get(address, "/readyz", Duration::from_secs(20)).await;
            assert_eq!(answer.expect("an answer").text(), "ok");
        }
        drop(caller);
        serving.await.expect("two connections, no more");
    }

    #[tokio::test]
    async fn a_request_that_was_not_sent_is_told_from_one_that_may_have_arrived() {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let address = listener.local_addr().expect("an address");
        let (mut caller, request) = (Caller::default(), Request::get("/"));
        let silent = caller.ask(address, &request, Duration::from_millis(1)).await;
        std::assert_matches!(silent, Reply::Lost(_));
        // A port that is bound and does not listen refuses, and no other test can get it.
        let closed = tokio::net::TcpSocket::new_v4().expect("a socket");
        closed.bind(([127, 0, 0, 1], 0).into()).expect("a port");
        let address = closed.local_addr().expect("an address");
        let refused = caller.ask(address, &request, Duration::from_secs(1)).await;
        std::assert_matches!(refused, Reply::NotSent(_));
    }

    #[test]
    fn metrics_are_found_by_their_whole_name() {
        let body = "# HELP signpost_term x\nsignpost_term_total 7\nsignpost_term 3\n".into();
        let answer = Answer { status: 200, headers: HeaderMap::new(), body };
        assert_eq!(answer.metric("signpost_term"), Some(3));
        assert_eq!(answer.metric::<u64>("signpost_ter"), None);
    }
}
