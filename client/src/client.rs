//! [`Client`]: the calls of the HTTP API. They are in the files under `client/`.

use std::sync::Arc;
use std::time::Duration;

use hyper::StatusCode;
use serde::de::DeserializeOwned;
use tokio::sync::watch;

use crate::call::{Request, RequestKind, Shared};
use crate::connection::RawAnswer;
use crate::options::{DURATION_MAX, Options, OptionsError, check_scheme, parse_replica};
use crate::outcome::{Answer, CallError};
use crate::session::History;
use crate::transport::{Dial, TcpDialer};

mod access;
pub(crate) mod backup;
mod brokers;
mod history;
mod members;
mod operation;
mod tables;

pub use brokers::{BrokerIdentity, Claim};
pub use history::EventQuery;
pub use tables::ReadMode;
pub(crate) use tables::waiting_request;

/// A client of one name cluster. Clones share connections, the remembered index and history.
///
/// A client that was given several replicas tracks the cluster's membership, so it also finds their replacements.
/// Each answer says whether the membership has changed. A client of a single replica, or with an admin token, tracks it
/// only once it has kept a lease, watched routes or joined a group. Every client uses the replicas that a removed replica
/// refers it to.
#[derive(derive_more::Debug, Clone)]
#[debug("Client {{ replicas: {:?}, .. }}", self.replicas())]
pub struct Client {
    pub(crate) shared: Arc<Shared>,
    call_timeout: Duration,
}

/// Result of a call. Reads never fail with [`CallError::Unknown`].
pub type CallResult<T> = Result<Answer<T>, CallError>;

impl Client {
    /// A client over TCP. `replicas` are `http://host:port` or `host:port`; nothing is dialled yet.
    ///
    /// # Errors
    /// When there is no replica, or one cannot be read.
    pub fn new<I: IntoIterator<Item: AsRef<str>>>(
        replicas: I,
        options: Options,
    ) -> Result<Self, OptionsError> {
        Self::with_dialer(replicas, options, Arc::new(TcpDialer))
    }

    /// A client that connects through `dialer`, for example over TLS ([`TlsDialer`](crate::TlsDialer)).
    ///
    /// # Errors
    /// As [`Client::new`].
    pub fn with_dialer<I: IntoIterator<Item: AsRef<str>>>(
        replicas: I,
        mut options: Options,
        dialer: Arc<dyn Dial>,
    ) -> Result<Self, OptionsError> {
        let mut authorities = Vec::new();
        for replica in replicas {
            let authority = parse_replica(replica.as_ref())?;
            check_scheme(replica.as_ref(), dialer.is_encrypted())?;
            if !authorities.contains(&authority) {
                authorities.push(authority);
            }
        }
        if authorities.is_empty() {
            return Err(OptionsError::NoReplica);
        }
        let call_timeout = options.call_timeout.min(DURATION_MAX);
        options.attempt_timeout = options.attempt_timeout.min(DURATION_MAX);
        options.connect_timeout = options.connect_timeout.min(DURATION_MAX);
        options.hedge_after = options.hedge_after.min(DURATION_MAX);
        // A caller that names a single replica may mean just this one. And each replica has its own admin token.
        let is_of_cluster = authorities.len() > 1 && options.admin_token.is_none();
        let shared = Shared::new(authorities, options, dialer, Arc::default());
        shared.replicas.lock().follows_members = is_of_cluster;
        Ok(Self { shared: Arc::new(shared), call_timeout })
    }

    /// A client of only this one of its [`replicas`](Self::replicas), with connections of its own and the same token.
    /// A replica of another cluster than this client's refuses its calls.
    #[must_use]
    pub fn of_replica(&self, replica: &str) -> Self {
        let Shared { options, dialer, token, .. } = &*self.shared;
        let only = vec![replica.to_owned()];
        let shared = Shared::new(only, options.clone(), Arc::clone(dialer), Arc::clone(token));
        let shared = Shared { parent_history: Some(self.history()), ..shared };
        Self { shared: Arc::new(shared), call_timeout: self.call_timeout }
    }

    /// The same client with another deadline for its calls.
    #[must_use]
    pub fn with_timeout(&self, call_timeout: Duration) -> Self {
        Self { shared: Arc::clone(&self.shared), call_timeout: call_timeout.min(DURATION_MAX) }
    }

    /// The deadline of a call.
    #[must_use]
    pub fn call_timeout(&self) -> Duration {
        self.call_timeout
    }

    /// `host:port` of all replicas that the client knows.
    #[must_use]
    pub fn replicas(&self) -> Vec<String> {
        self.shared.replicas.lock().authorities()
    }

    /// The highest index of all answers from the present history. Later answers are not older.
    #[must_use]
    pub fn highest_index(&self) -> u64 {
        self.shared.session.lock().highest_index
    }

    /// The history that the answers come from, and its changes.
    #[must_use]
    pub fn history(&self) -> watch::Receiver<History> {
        self.shared.history.subscribe()
    }

    /// Calls and reads the answer as JSON.
    pub(crate) async fn json<T: DeserializeOwned>(&self, request: &Request) -> CallResult<T> {
        self.call(request).await?.parse().map_err(|cause| match request.kind {
            RequestKind::Read => CallError::Failed(cause),
            RequestKind::Idempotent | RequestKind::Once => CallError::Unknown(cause),
        })
    }

    /// Like `json`, for a read where 404 means None.
    pub(crate) async fn json_or_absent<T: DeserializeOwned>(
        &self,
        request: Request,
    ) -> CallResult<Option<T>> {
        let request = Request { also_an_answer: Some(StatusCode::NOT_FOUND), ..request };
        let raw = self.call(&request).await?;
        if raw.status == StatusCode::NOT_FOUND {
            return Ok(Answer { value: None, freshness: raw.freshness });
        }
        Ok(raw.parse().map_err(CallError::Failed)?.map(Some))
    }

    async fn call(&self, request: &Request) -> Result<RawAnswer, CallError> {
        let raw = self.shared.call(request, self.call_timeout).await?;
        self.look_for_members(&raw);
        Ok(raw)
    }
}
