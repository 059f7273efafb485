//! One request to the console: who sends it, and what the visitor may see.

use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::http::Method;
use axum::http::request::Parts;
use maud::{Html, html};
use tokio::time::Instant;

use super::fields::{FORM_BYTES_MAX, Fields};
use super::logins::Login;
use super::{Console, ConsolePath};
use crate::access::Identity;
use crate::errors::ServiceError;
use crate::http::Api;
use crate::http::body::{self, LimitedBody};
use crate::http::client_connection::ClientConnection;
use crate::http::problem::HttpResult;
use crate::http::request::{CallRole, identity};
use crate::machine::View;
use crate::service::AdmittedCaller;

/// How long a page waits for a quorum or for the leader, at least. Then it shows what this replica knows.
const PATIENCE: Duration = Duration::from_secs(1);

#[derive(Clone)]
pub(super) struct PageRequest {
    pub(super) api: Api,
    pub(super) console: Arc<Console>,
    pub(super) path: &'static str,
    /// The role that this path needs.
    pub(super) role: CallRole,
    pub(super) head: Parts,
    pub(super) connection: Arc<ClientConnection>,
    pub(super) login: Option<Arc<Login>>,
    /// Who is logged in. Without a login, the visitor is identified as by the API: by a token or a certificate.
    pub(super) identity: Identity,
    /// The form of a `POST`, else the query.
    pub(super) fields: Fields,
}

impl PageRequest {
    pub(super) fn new(api: Api, console: Arc<Console>, row: ConsolePath, head: Parts) -> Self {
        let (path, _, call) = row;
        let role = call.map_or(CallRole::Anyone, |call| console.role_of(call));
        let connection = ClientConnection::of(&head.extensions);
        let login = console.logins.of_request(&api, &head.headers);
        let identity = match &login {
            Some(login) => login.identity.clone(),
            None => identity(&api, &head.headers, &connection),
        };
        let fields = Fields::default();
        Self { api, console, path, role, head, connection, login, identity, fields }
    }

    pub(super) async fn read_fields(&mut self, body: Body) -> HttpResult<()> {
        self.fields = if self.is_post() {
            let (bytes_max, budget) = (FORM_BYTES_MAX, &self.api.bodies);
            let deadline = Instant::now() + body::timeout(bytes_max);
            let body =
                LimitedBody { headers: &self.head.headers, body, bytes_max, deadline, budget };
            Fields::parse(&body.read().await?.0)?
        } else {
            Fields::parse(self.head.uri.query().unwrap_or_default().as_bytes())?
        };
        Ok(())
    }

    pub(super) fn is_post(&self) -> bool {
        self.head.method == Method::POST
    }

    /// The path and query that were asked for.
    pub(super) fn address(&self) -> &str {
        self.head.uri.path_and_query().map_or(self.path, |address| address.as_str())
    }

    /// Admits the visitor as the API would. The history and the list of refusals name the console's path.
    pub(super) fn admit(&self) -> Result<AdmittedCaller, ServiceError> {
        let (need, call) = (self.role.need(None), format!("{} {}", self.head.method, self.path));
        self.api.service.admit(self.identity.clone(), &need, self.connection.host(), call, None)
    }

    /// Whether the visitor may make this call of the API. A page checks this before it includes the data of that call.
    pub(super) fn may(&self, call: &str) -> bool {
        self.api.service.access.allows(&self.identity, &self.console.role_of(call).need(None))
    }

    /// Until when a page waits for the leader.
    pub(super) fn soon(&self) -> Instant {
        Instant::now() + PATIENCE.max(self.api.service.config.timings.election_timeout_max)
    }

    /// The tables with every acknowledged write. Without a quorum: this replica's own tables, and a warning to show.
    pub(super) async fn tables(&self) -> Result<(Arc<View>, Html), ServiceError> {
        let reads = self.api.service.reads();
        if self.api.service.status().leader.is_some()
            && let Ok(view) = reads.latest(self.soon()).await
        {
            return Ok((view, html! {}));
        }
        let view = reads.reached(0, self.soon()).await?;
        let warning = html! {
            p.note.warn {
                "No quorum has confirmed this page. It shows what this replica knew at index " (view.applied) "."
            }
        };
        Ok((view, warning))
    }
}
