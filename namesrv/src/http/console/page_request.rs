//! One request to the console: who sends it, what the visitor may see, and what the request says.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::http::Method;
use axum::http::request::Parts;
use maud::{Markup, html};
use tokio::time::Instant;

use super::layout::PageResult;
use super::logins::Login;
use super::{Console, ConsolePath};
use crate::access::Identity;
use crate::errors::ServiceError;
use crate::http::Api;
use crate::http::body::{self, LimitedBody};
use crate::http::names::{number, require};
use crate::http::problem::Excerpt;
use crate::http::request::{CallRole, identity};
use crate::http::server::ClientConnection;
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

    pub(super) async fn read_fields(&mut self, body: Body) -> PageResult<()> {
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
    pub(super) async fn tables(&self) -> Result<(Arc<View>, Markup), ServiceError> {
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

/// The largest form. Pages repeat fields, so this also bounds their size.
const FORM_BYTES_MAX: usize = 32 * 1024;
/// The longest field, unless it is one of [`LONG_FIELDS`].
const FIELD_BYTES_MAX: usize = 4_096;
const LONG_FIELDS: [&str; 2] = ["brokers", "next"];
const FIELDS_MAX: usize = 32;

/// The fields of a form or a query. One that is missing counts as empty, because browsers send empty fields.
#[derive(Debug, Clone, Default)]
pub(super) struct Fields(BTreeMap<String, String>);

impl Fields {
    fn parse(encoded: &[u8]) -> Result<Self, ServiceError> {
        let too_large = |what, limit: usize| ServiceError::TooLarge { what, limit: limit as u64 };
        if encoded.len() > FORM_BYTES_MAX {
            return Err(too_large("the form, in bytes,".to_owned(), FORM_BYTES_MAX));
        }
        let mut fields = BTreeMap::new();
        for (name, value) in form_urlencoded::parse(encoded).into_owned() {
            if fields.len() == FIELDS_MAX {
                return Err(too_large("the number of fields".to_owned(), FIELDS_MAX));
            }
            if value.len() > FIELD_BYTES_MAX && !LONG_FIELDS.contains(&&*name) {
                return Err(too_large(format!("{}, in bytes,", Excerpt(&name)), FIELD_BYTES_MAX));
            }
            require(!fields.contains_key(&name), Excerpt(&name), "given once")?;
            fields.insert(name, value);
        }
        Ok(Self(fields))
    }

    pub(super) fn text(&self, name: &str) -> &str {
        self.0.get(name).map_or("", String::as_str)
    }

    /// The text of a field, unless it is empty.
    pub(super) fn given(&self, name: &str) -> Option<&str> {
        Some(self.text(name)).filter(|text| !text.is_empty())
    }

    pub(super) fn number(&self, name: &str) -> Result<Option<u64>, ServiceError> {
        self.given(name).map(|text| number(name, text.trim())).transpose()
    }
}
