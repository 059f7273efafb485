//! One request to the console: who sends it, what the visitor may see, and what the request says.

use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::http::Method;
use axum::http::request::Parts;
use maud::{Markup, html};
use tokio::time::Instant;

use super::super::admission::{CallRole, identity};
use super::super::body::{self, BodyRules};
use super::super::client_connection::ClientConnection;
use super::super::state::Api;
use super::Console;
use super::fields::{FORM_BYTES_MAX, Fields};
use super::logins::Login;
use super::refusal::PageError;
use crate::access::Identity;
use crate::errors::ServiceError;
use crate::machine::View;
use crate::reads::{Consistency, ReadOptions};
use crate::service::caller::AdmittedCaller;

/// How long a page waits for a quorum or for the leader. Then it shows what this replica knows.
const PATIENCE: Duration = Duration::from_secs(1);

pub(super) struct PageRequest {
    pub(super) api: Api,
    pub(super) console: Arc<Console>,
    pub(super) path: &'static str,
    /// The role that this path needs.
    pub(super) role: CallRole,
    pub(super) head: Parts,
    pub(super) connection: Arc<ClientConnection>,
    pub(super) login: Option<Arc<Login>>,
    /// Who is logged in. Without a login it is whom the API would see: the holder of a token or a certificate.
    pub(super) identity: Identity,
    /// The form of a `POST`, else the query.
    pub(super) fields: Fields,
}

impl PageRequest {
    pub(super) fn new(
        api: Api,
        console: Arc<Console>,
        path: &'static str,
        role: CallRole,
        head: Parts,
    ) -> Self {
        let connection = ClientConnection::of(&head.extensions);
        let login = console.logins.of_request(&api, &head.headers);
        let identity = match &login {
            Some(login) => login.identity.clone(),
            None => identity(&api, &head.headers, &connection),
        };
        let fields = Fields::default();
        Self { api, console, path, role, head, connection, login, identity, fields }
    }

    pub(super) async fn read_fields(&mut self, body: Body) -> Result<(), PageError> {
        self.fields = if self.is_post() {
            let (bytes_max, budget) = (FORM_BYTES_MAX, &self.api.bodies);
            let deadline = Instant::now() + body::timeout(bytes_max);
            let rules = BodyRules { bytes_max, deadline, budget, is_secret: true };
            Fields::parse(&body::read(&self.head.headers, body, &rules).await?.0)?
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
        self.api.service.admit(self.identity.clone(), &need, self.connection.host(), call)
    }

    /// Whether the API would answer this call of the visitor. Pages ask before they show its data beside their own.
    pub(super) fn may(&self, call: &str) -> bool {
        self.api.service.access.allows(&self.identity, &self.console.role_of(call).need(None))
    }

    /// Until when a page waits for the leader.
    pub(super) fn soon(&self) -> Instant {
        Instant::now() + PATIENCE
    }

    /// When a call is due that begins now.
    pub(super) fn due(&self) -> Instant {
        Instant::now() + self.api.config.timings.call_timeout
    }

    /// The tables with all that was acknowledged. Without a quorum they are this replica's, and come with a warning.
    pub(super) async fn tables(&self) -> Result<(Arc<View>, Markup), ServiceError> {
        let reads = self.api.service.reads();
        let read =
            |consistency| ReadOptions { consistency, min_index: None, deadline: self.soon() };
        if self.api.service.status().leader.is_some()
            && let Ok(reading) = reads.read(&read(Consistency::Linearizable)).await
        {
            return Ok((reading.view, html! {}));
        }
        let view = reads.read(&read(Consistency::Local)).await?.view;
        let warning = html! {
            p.note.warn {
                "No quorum has confirmed this page. It shows what this replica knew at index " (view.applied) "."
            }
        };
        Ok((view, warning))
    }
}
