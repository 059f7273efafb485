//! The request that a handler gets: who sends it, whether that is allowed, and how its path, parameters and body are read.
//!
//! Only [`ApiRequest::admit`] builds it, and it takes the role that the call needs. So a handler without a role does not
//! compile. The shortcut in `entry.rs` admits its sender in the same way.

use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::extract::{FromRequestParts, MatchedPath, Path, Request};
use axum::http::request::Parts;
use axum::http::{HeaderMap, Method, header};
use serde::de::DeserializeOwned;
use tokio::time::Instant;

use super::answer_headers::AnswerHeaders;
use super::body::{self, BudgetShare, LimitedBody, explain, header_text, locate};
use super::client_connection::ClientConnection;
use super::names::{Checked, Query, number};
use super::problem::{HttpError, HttpResult};
use super::{Api, ApiState, names};
use crate::access::{AccessMode, Identity, Need};
use crate::errors::ServiceError;
use crate::machine::View;
use crate::reads::{Consistency, ReadOptions};
use crate::routes::command::{BrokerKey, Topic};
use crate::service::AdmittedCaller;

/// An admitted request. `P` holds the decoded variables of its path. `S` is the admitted caller, or `()` for a call that
/// this replica answers itself.
pub(super) struct ApiRequest<P = (), S = ()> {
    pub(super) api: Api,
    pub(super) path: P,
    pub(super) sender: S,
    pub(super) connection: Arc<ClientConnection>,
    pub(super) deadline: Deadline,
    parts: Parts,
    body: Body,
    takes_parameters: bool,
}

/// A request that calls the name service in its sender's name.
pub(super) type CallerRequest<P = ()> = ApiRequest<P, AdmittedCaller>;

/// When a request came, and until when its caller waits. The router's requests carry it in their extensions.
#[derive(Debug, Clone, Copy)]
pub(super) struct Deadline {
    /// When the request's head had arrived.
    pub(super) begun: Instant,
    /// `Signpost-Deadline-Ms`: how long the caller waits.
    pub(super) asked: Option<Duration>,
    /// When the answer is due: `begun` plus `asked`, or plus the default call timeout if `asked` is None. The added time
    /// is at most `call_timeout_max`.
    pub(super) at: Instant,
}

/// The decoded variables of a path.
pub(super) trait PathVariables: DeserializeOwned + Send + 'static {
    /// Returns the broker that this path names.
    fn broker(&self) -> Checked<Option<BrokerKey>> {
        Ok(None)
    }
}

impl PathVariables for () {}
impl PathVariables for String {}
impl PathVariables for (String, String) {}
impl PathVariables for BrokerPath {
    fn broker(&self) -> Checked<Option<BrokerKey>> {
        broker_key(self).map(Some)
    }
}

/// The variables `{cluster}/{name}/{id}` of a path.
pub(super) type BrokerPath = (String, String, String);

pub(super) fn broker_key((cluster, name, id): &BrokerPath) -> Checked<BrokerKey> {
    names::registered("cluster", cluster)?;
    names::registered("name", name)?;
    Ok(BrokerKey { cluster: cluster.clone(), name: name.clone(), id: number("id", id)? })
}

impl<P: PathVariables, S: RequestSender> ApiRequest<P, S> {
    /// Admits a request, if its sender has this role.
    pub(super) async fn admit(api: Api, request: Request, role: CallRole) -> HttpResult<Self> {
        let (mut parts, body) = request.into_parts();
        let path = Path::<P>::from_request_parts(&mut parts, &api).await;
        let Path(path) =
            path.map_err(|_| ServiceError::invalid("path", "percent-encoded UTF-8"))?;
        // The middleware sets the deadline. A route without the middleware must not be served.
        let deadline: Deadline = parts.extensions.get().copied().ok_or(HttpError::NoSuchPath)?;
        let connection = ClientConnection::of(&parts.extensions);
        let route = parts.extensions.get().map_or("", MatchedPath::as_str);
        let (method, headers) = (&parts.method, &parts.headers);
        let head = RequestHead { api: &api, method, route, headers, connection: &connection };
        match path.broker().and_then(|broker| S::admit(&head, &role.need(broker.as_ref()))) {
            Ok(sender) => {
                let takes_parameters = false;
                Ok(Self { api, path, sender, connection, deadline, parts, body, takes_parameters })
            }
            Err(error) => {
                body::ignore(&parts.headers, body, deadline.at).await;
                Err(error.into())
            }
        }
    }
}

impl<P, S> ApiRequest<P, S> {
    /// Returns what a read needs: API, path, deadline and query string. The rest is freed, because a read may wait for
    /// a minute, and the headers would keep the connection's read buffer allocated for that time.
    pub(super) fn into_read(self) -> (Api, P, Deadline, Option<String>) {
        let query = self.parts.uri.query().map(str::to_owned);
        (self.api, self.path, self.deadline, query)
    }

    /// Parses the query, and refuses parameters that are not in `known`. If a handler reads the body without calling this
    /// first, every query parameter is refused.
    pub(super) fn query(&mut self, known: &'static [&'static str]) -> HttpResult<Query<'_>> {
        self.takes_parameters = true;
        Ok(Query::parse(self.parts.uri.query(), known)?)
    }

    /// Refuses all parameters.
    pub(super) fn no_query(&self) -> Checked {
        Query::parse(self.parts.uri.query(), &[]).map(drop)
    }

    /// Reads a JSON body of the usual size. Also returns the deadline of the answer.
    pub(super) async fn json<T: DeserializeOwned>(&mut self) -> HttpResult<(T, Instant)> {
        let (value, _) =
            self.body(self.api.service.config.limits.body_bytes)?.json(explain::<T>).await?;
        Ok((value, self.due()))
    }

    /// Like [`Self::json`], but for a body that may hold a secret: if the body is invalid, the error quotes nothing of
    /// it.
    pub(super) async fn secret_json<T: DeserializeOwned>(&mut self) -> HttpResult<(T, Instant)> {
        let (value, _) = self.body(self.api.service.config.limits.body_bytes)?.json(locate).await?;
        Ok((value, self.due()))
    }

    /// Reads a JSON body that may hold all topics of a broker. The caller must hold the returned share of the memory
    /// budget until it drops the parsed body.
    pub(super) async fn large_json<T: DeserializeOwned>(
        &mut self,
    ) -> HttpResult<(T, BudgetShare, Instant)> {
        let body = self.body(self.api.service.config.limits.registration_bytes)?;
        let (value, share) = body.json(explain::<T>).await?;
        Ok((value, share, self.due()))
    }

    /// Reads the body of a call that takes none. Returns the deadline of the answer.
    pub(super) async fn no_body(&mut self) -> HttpResult<Instant> {
        self.body(self.api.service.config.limits.body_bytes)?.nothing().await?;
        Ok(self.due())
    }

    fn body(&mut self, bytes_max: usize) -> HttpResult<LimitedBody<'_>> {
        if !self.takes_parameters {
            self.no_query()?;
        }
        let timeout = body::timeout(bytes_max);
        let Deadline { begun, asked, .. } = self.deadline;
        let deadline = begun + asked.unwrap_or(timeout).min(timeout);
        let (headers, body) = (&self.parts.headers, std::mem::take(&mut self.body));
        Ok(LimitedBody { headers, body, bytes_max, deadline, budget: &self.api.bodies })
    }

    /// When the answer is due. If the caller has set no deadline, the call timeout starts after the body has been read.
    fn due(&self) -> Instant {
        match self.deadline.asked {
            Some(_) => self.deadline.at,
            None => self.api.service.deadline(),
        }
    }

    /// The tables at one index, as fresh as the parameters ask for, and the headers of an answer from them.
    pub(super) async fn view(self) -> HttpResult<(Arc<View>, AnswerHeaders)> {
        self.view_of(None).await
    }

    /// Like [`Self::view`], but for an answer that does not depend on topics. It need not wait until a command with
    /// many topics is fully applied.
    pub(super) async fn view_without_topics(self) -> HttpResult<(Arc<View>, AnswerHeaders)> {
        self.view_of(Some(&[])).await
    }

    async fn view_of(self, topics: Option<&[Topic]>) -> HttpResult<(Arc<View>, AnswerHeaders)> {
        let (api, _, deadline, query) = self.into_read();
        let query = Query::parse(query.as_deref(), &["consistency", "min_index"])?;
        let read = read_options(&query, &deadline)?;
        let view = api.service.reads().view(topics, &read).await?;
        let headers = api.headers(view.applied, read.consistency);
        Ok((view, headers))
    }
}

/// `consistency=linearizable|local&min_index=N`. Without `consistency` a read is linearizable.
pub(super) fn read_options(query: &Query<'_>, deadline: &Deadline) -> Checked<ReadOptions> {
    let consistency = query.text("consistency").map_or(Ok(Consistency::Linearizable), str::parse);
    let consistency =
        consistency.map_err(|_| ServiceError::invalid("consistency", "linearizable or local"))?;
    Ok(ReadOptions { consistency, min_index: query.number("min_index")?, deadline: deadline.at })
}

/// The role that a call requires.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CallRole {
    /// Anyone may call, in every mode. Such calls are served in plain text even on a port that otherwise requires TLS.
    Anyone,
    /// A reader. Anonymous callers are readers, too, unless that is switched off.
    Reader,
    /// The broker that the path names.
    Broker,
    /// An administrator.
    Admin,
    /// An administrator in every mode: for membership, leadership and access control itself.
    AdminAlways,
}

impl CallRole {
    /// Converts the role to the right that access control checks. `broker` is the one that the path names.
    pub(super) fn need(self, broker: Option<&BrokerKey>) -> Need<'_> {
        match self {
            Self::Anyone => Need::Anyone,
            Self::Reader => Need::Read,
            Self::Broker => Need::brokers(broker),
            Self::Admin => Need::Admin,
            Self::AdminAlways => Need::AdminAlways,
        }
    }
}

/// The parts of a request that say who sends it, and what it asks for.
pub(super) struct RequestHead<'r> {
    pub(super) api: &'r ApiState,
    pub(super) method: &'r Method,
    /// The pattern of its path.
    pub(super) route: &'r str,
    pub(super) headers: &'r HeaderMap,
    pub(super) connection: &'r ClientConnection,
}

impl RequestHead<'_> {
    /// Returns the name of this call in logs and errors: its method and its path pattern.
    fn call(&self) -> String {
        format!("{} {}", self.method, self.route)
    }
}

/// What a handler is told about the sender of a request.
pub(super) trait RequestSender: Sized + Send + 'static {
    /// Admits the sender, or says why not.
    fn admit(head: &RequestHead<'_>, need: &Need<'_>) -> Checked<Self>;
}

/// Admits requests that are not forwarded. In open mode, most of them cost only a read of the mode.
impl RequestSender for () {
    fn admit(head: &RequestHead<'_>, need: &Need<'_>) -> Checked {
        let access = &head.api.service.access;
        let is_open = || *need != Need::AdminAlways && access.mode() == AccessMode::Open;
        if *need == Need::Anyone || is_open() {
            return Ok(());
        }
        let identity = identity(head.api, head.headers, head.connection);
        access.check(&identity, need, head.connection.host(), &head.call(), None)
    }
}

/// Admits calls in the sender's name, which may go to the leader.
impl RequestSender for AdmittedCaller {
    fn admit(head: &RequestHead<'_>, need: &Need<'_>) -> Checked<Self> {
        let identity = identity(head.api, head.headers, head.connection);
        head.api.service.admit(identity, need, head.connection.host(), head.call(), None)
    }
}

/// Identifies the sender by the request's token. If the token is missing or unknown, the connection's certificate is
/// used. If neither is known, the sender is anonymous.
pub(super) fn identity(
    api: &ApiState,
    headers: &HeaderMap,
    connection: &ClientConnection,
) -> Identity {
    let by_token = bearer_token(headers).and_then(|token| holder_of_token(api, token));
    let by_certificate = || match connection.tls.names() {
        [] => None,
        names => api.service.access.holder_of_certificate(names),
    };
    by_token.or_else(by_certificate).unwrap_or(Identity::Anonymous)
}

/// This replica's operator, or the credential that has this token.
pub(super) fn holder_of_token(api: &ApiState, token: &str) -> Option<Identity> {
    match api.token.equals(token) {
        true => Some(Identity::Operator { replica: api.service.config.node_id }),
        false => api.service.access.holder_of_token(token),
    }
}

fn bearer_token(headers: &HeaderMap) -> Option<&str> {
    let value = header_text(headers, header::AUTHORIZATION)?;
    let (scheme, token) = value.trim().split_once(' ')?;
    scheme.eq_ignore_ascii_case("bearer").then(|| token.trim())
}
