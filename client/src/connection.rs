//! Connections to one replica, and one attempt at one request.
//!
//! This client has its own pool of hyper's connections, because it must know whether a request had been given to a
//! connection when it failed. If not, the request has surely not been executed. Otherwise it may have been.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http_body_util::{BodyExt, Full, Limited};
use hyper::body::Incoming;
use hyper::client::conn::http1::{self, SendRequest};
use hyper::{HeaderMap, Request, StatusCode, header};
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use serde::de::DeserializeOwned;
use tokio::sync::Semaphore;
use tokio::time::{Instant, timeout, timeout_at};

use crate::options::Options;
use crate::outcome::{Answer, Cause, Freshness};
use crate::transport::Dial;
use crate::types::headers::BACKUP;

/// How long connecting may go on after the connect timeout. Resolvers wait 5 s for each DNS server that is down.
const SLOW_CONNECT_TIMEOUT: Duration = Duration::from_secs(30);
/// How many such attempts there may be for one replica. One is not enough, because a long poll may take its connection.
const SLOW_CONNECTS_MAX: usize = 8;

/// The handle through which requests are sent on a connection.
type Sender = SendRequest<Full<Bytes>>;

/// One replica's address and its idle connections.
#[derive(Debug)]
pub(crate) struct Endpoint {
    /// Identifies the replica. The client uses no number twice, also after it has dropped a replica.
    pub(crate) number: usize,
    /// `host:port`, as dialled and as sent in `Host`.
    pub(crate) authority: String,
    /// Each connection, and when it became idle.
    idle: Mutex<Vec<(Sender, Instant)>>,
    slow_connects: Semaphore,
}

/// An answer, whatever its status.
#[derive(Debug)]
pub(crate) struct RawAnswer {
    pub(crate) status: StatusCode,
    pub(crate) headers: HeaderMap,
    pub(crate) freshness: Freshness,
    pub(crate) body: Bytes,
    /// For a backup, the body as a stream instead of `body`, because it is too large to be kept in memory.
    pub(crate) unread: Option<Incoming>,
}

impl RawAnswer {
    /// Reads the body as JSON.
    pub(crate) fn parse<T: DeserializeOwned>(self) -> Result<Answer<T>, Cause> {
        let Self { status, freshness, body, .. } = self;
        let value = serde_json::from_slice(&body).map_err(|error| {
            Cause::Malformed(format!("{}: status {status}: {error}", freshness.replica))
        })?;
        Ok(Answer { value, freshness })
    }
}

impl Endpoint {
    pub(crate) fn new(number: usize, authority: String) -> Self {
        Self {
            number,
            authority,
            idle: Mutex::default(),
            slow_connects: Semaphore::new(SLOW_CONNECTS_MAX),
        }
    }

    /// Sends `request` and reads the whole answer before `deadline`. After [`Cause::Unreachable`] the request was not sent,
    /// so it was surely not executed. After [`Cause::NoAnswer`] it may have been.
    pub(crate) async fn attempt(
        self: &Arc<Self>,
        dialer: &Arc<dyn Dial>,
        options: &Options,
        request: Request<Full<Bytes>>,
        deadline: Instant,
    ) -> Result<RawAnswer, Cause> {
        let mut sent = false;
        let exchange = self.exchange(dialer, options, request, deadline, &mut sent);
        timeout_at(deadline, exchange).await.unwrap_or_else(|_elapsed| {
            let replica = &self.authority;
            Err(if sent {
                Cause::NoAnswer(format!("{replica} did not answer in time"))
            } else {
                Cause::Unreachable(format!("{replica} was not reached in time"))
            })
        })
    }

    async fn exchange(
        self: &Arc<Self>,
        dialer: &Arc<dyn Dial>,
        options: &Options,
        mut request: Request<Full<Bytes>>,
        deadline: Instant,
        sent: &mut bool,
    ) -> Result<RawAnswer, Cause> {
        let replica = &self.authority;
        loop {
            let (mut sender, pooled) = match self.take_idle(options).await {
                Some(sender) => (sender, true),
                None => match self.connect(dialer, options, deadline).await {
                    Ok(sender) => (sender, false),
                    Err(cause) if Instant::now() >= deadline => return Err(cause),
                    // An earlier, slow attempt may have left a connection meanwhile.
                    Err(cause) => (self.take_idle(options).await.ok_or(cause)?, true),
                },
            };
            *sent = true;
            let response = match sender.try_send_request(request).await {
                Ok(response) => response,
                Err(mut error) => {
                    let unsent = error.take_message();
                    let why = format!("{replica}: {}", error.error());
                    let Some(unsent) = unsent else { return Err(Cause::NoAnswer(why)) };
                    // The connection was closed before it took the request. If it was an old one, the replica may
                    // be well, so try a new connection.
                    *sent = false;
                    if !pooled {
                        return Err(Cause::Unreachable(why));
                    }
                    request = unsent;
                    continue;
                }
            };
            let (head, body) = response.into_parts();
            let (status, headers) = (head.status, head.headers);
            let freshness = Freshness::read(&headers, replica);
            if headers.get(header::CONTENT_TYPE).is_some_and(|kind| kind == BACKUP) {
                let unread = Some(body);
                return Ok(RawAnswer { status, headers, freshness, body: Bytes::new(), unread });
            }
            let body = Limited::new(body, options.max_answer_bytes)
                .collect()
                .await
                .map_err(|error| Cause::NoAnswer(format!("{replica}: {error}")))?
                .to_bytes();
            match status {
                // Behind a load balancer, only a new connection can reach another replica.
                StatusCode::MISDIRECTED_REQUEST => self.idle.lock().clear(),
                // The client certificate is checked in the handshake, so only a new connection can present a renewed one.
                StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN if dialer.is_encrypted() => {
                    self.idle.lock().clear();
                }
                _ => self.put_idle(sender, options),
            }
            return Ok(RawAnswer { status, headers, freshness, body, unread: None });
        }
    }

    /// Connects within the connect timeout, and by the deadline. A slower attempt goes on in the background, and leaves its
    /// connection to a later request. Otherwise a replica could never be reached while DNS, for example, takes longer.
    async fn connect(
        self: &Arc<Self>,
        dialer: &Arc<dyn Dial>,
        options: &Options,
        deadline: Instant,
    ) -> Result<Sender, Cause> {
        let until = deadline.min(Instant::now() + options.connect_timeout);
        let mut opening = Box::pin(Arc::clone(self).open(Arc::clone(dialer)));
        let opened = timeout_at(until, &mut opening).await.unwrap_or_else(|_| {
            let (endpoint, options) = (Arc::clone(self), options.clone());
            tokio::spawn(async move {
                if let Ok(_permit) = endpoint.slow_connects.try_acquire()
                    && let Ok(Ok(sender)) = timeout(SLOW_CONNECT_TIMEOUT, opening).await
                {
                    endpoint.put_idle(sender, &options);
                }
            });
            Err(io::Error::other("not connected in time"))
        });
        opened.map_err(|why| Cause::Unreachable(format!("{}: {why}", self.authority)))
    }

    async fn open(self: Arc<Self>, dialer: Arc<dyn Dial>) -> io::Result<Sender> {
        let stream = TokioIo::new(dialer.dial(&self.authority).await?);
        let (sender, connection) = http1::handshake(stream).await.map_err(io::Error::other)?;
        let replica = self.authority.clone();
        tokio::spawn(async move {
            // The caller gets this error from the sender, too.
            if let Err(error) = connection.await {
                tracing::trace!(%replica, %error, "connection to a name replica ended");
            }
        });
        Ok(sender)
    }

    /// The most recently used idle connection that is still good.
    async fn take_idle(&self, options: &Options) -> Option<Sender> {
        loop {
            let (mut sender, since) = self.idle.lock().pop()?;
            if since.elapsed() <= options.max_idle && sender.ready().await.is_ok() {
                return Some(sender);
            }
        }
    }

    fn put_idle(&self, sender: Sender, options: &Options) {
        let mut idle = self.idle.lock();
        if !sender.is_closed() && idle.len() < options.max_idle_connections {
            idle.push((sender, Instant::now()));
        }
    }
}
