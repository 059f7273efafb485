//! Who sends a request, and whether that caller may make the call.

use axum::http::{HeaderMap, HeaderName, Method, header};

use super::ApiState;
use super::server::ClientConnection;
use crate::access::{AccessMode, Identity, Need};
use crate::errors::ServiceError;
use crate::routes::command::BrokerKey;
use crate::service::caller::AdmittedCaller;

pub(super) fn header_text(headers: &HeaderMap, name: HeaderName) -> Option<&str> {
    headers.get(name)?.to_str().ok()
}

/// What a call needs its caller to be.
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
    fn admit(head: &RequestHead<'_>, need: &Need<'_>) -> Result<Self, ServiceError>;
}

/// Admits requests that are not forwarded. While access is open, this costs one look at the mode.
impl RequestSender for () {
    fn admit(head: &RequestHead<'_>, need: &Need<'_>) -> Result<(), ServiceError> {
        let access = &head.api.service.access;
        let is_open = || *need != Need::AdminAlways && access.mode() == AccessMode::Open;
        if *need == Need::Anyone || is_open() {
            return Ok(());
        }
        let identity = identity(head.api, head.headers, head.connection);
        access.check(&identity, need, head.connection.host(), &head.call())
    }
}

/// Admits calls in the sender's name, which may go to the leader.
impl RequestSender for AdmittedCaller {
    fn admit(head: &RequestHead<'_>, need: &Need<'_>) -> Result<Self, ServiceError> {
        let identity = identity(head.api, head.headers, head.connection);
        head.api.service.admit(identity, need, head.connection.host(), head.call())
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
        true => Some(Identity::Operator { replica: api.config.node_id }),
        false => api.service.access.holder_of_token(token),
    }
}

/// The token in `Authorization: Bearer …`.
fn bearer_token(headers: &HeaderMap) -> Option<&str> {
    let value = header_text(headers, header::AUTHORIZATION)?;
    let (scheme, token) = value.trim().split_once(' ')?;
    scheme.eq_ignore_ascii_case("bearer").then(|| token.trim())
}
