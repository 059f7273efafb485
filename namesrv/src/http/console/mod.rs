//! The console: pages for people, as docs/CONSOLE.md describes them. Like the API's handlers they decide nothing.
//!
//! | module | holds |
//! | --- | --- |
//! | this file | the paths, **the call whose role each one needs**, and the steps that serve a request |
//! | `page_request`, `fields` | who asks for a page, and what the request says |
//! | `guards` | what keeps other sites out: the checks of `Host` and `Origin`, and the headers of answers |
//! | `logins`, `login_pages` | who is logged in; the pages to log in and out |
//! | `sections`, `pages` | what can be looked at: the names and paths; the content |
//! | `actions` | what can be changed, after a preview |
//! | `changes` | the stream that tells open pages to refresh themselves |
//! | `layout`, `parts` | the frame of all pages, and refusals; tables, charts and other parts |
//! | `assets/` | the style sheet, the icon and the only script |
//!
//! All markup comes from [`maud`], which escapes whatever is put into it.

mod actions;
mod changes;
mod fields;
mod guards;
mod layout;
mod login_pages;
mod logins;
mod page_request;
mod pages;
mod parts;
mod sections;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::sync::Arc;

use axum::Router;
use axum::body::Body;
use axum::extract::{Request, State};
use axum::http::{HeaderMap, HeaderValue, Method, header};
use axum::response::{IntoResponse, Response};
use axum::routing::any;

use self::actions::ConsoleAction;
use self::layout::{PageError, PageResult};
use self::logins::Logins;
use self::page_request::PageRequest;
use self::sections::Section;
use super::problem::HttpError;
use super::request::CallRole;
use super::{Api, calls};
use crate::concurrency_limit::ConcurrencyLimit;

const LOGIN: &str = "/console/login";
const LOGOUT: &str = "/console/logout";
const CHANGES: &str = "/console/changes";
const STYLE: &str = "/console/console.css";
const SCRIPT: &str = "/console/console.js";
const ICON: &str = "/console/icon.svg";

/// How many pages may follow the changes at once.
const STREAMS_MAX: usize = 256;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Target {
    Page(Section),
    /// `GET` shows its form and its preview, and `POST` does it. Both need a login.
    Action(ConsoleAction),
    Changes,
    Login,
    Logout,
    /// A file that is embedded in the program: its content type and its text.
    Asset(&'static str, &'static str),
}

/// A row of [`PATHS`]: path, target, and the call of the API whose role it needs. `None` means that it shows nothing of
/// the cluster.
type ConsolePath = (&'static str, Target, Option<&'static str>);

const fn page(section: Section, call: &'static str) -> ConsolePath {
    (section.path(), Target::Page(section), Some(call))
}

const fn action(action: ConsoleAction, call: &'static str) -> ConsolePath {
    (action.path(), Target::Action(action), Some(call))
}

const fn asset(path: &'static str, kind: &'static str, text: &'static str) -> ConsolePath {
    (path, Target::Asset(kind, text), None)
}

const PATHS: [ConsolePath; 20] = [
    page(Section::Cluster, "GET /v1/cluster"),
    page(Section::Brokers, "GET /v1/brokers"),
    page(Section::Topics, "GET /v1/topics"),
    page(Section::Topic, "GET /v1/routes/{topic}"),
    // The API has no such call. This page makes a replica call brokers with its key, as a change of a topic does.
    page(Section::Consumers, "PUT /v1/topics/{topic}"),
    page(Section::Alarms, "GET /v1/alarms"),
    page(Section::History, "GET /v1/history"),
    page(Section::Explain, "GET /v1/explain/{topic}"),
    action(ConsoleAction::PutTopic, "PUT /v1/topics/{topic}"),
    action(ConsoleAction::DeleteTopic, "DELETE /v1/topics/{topic}"),
    action(ConsoleAction::Drain, "PUT /v1/drains/{broker}"),
    action(ConsoleAction::EndDrain, "DELETE /v1/drains/{broker}"),
    action(ConsoleAction::ReleaseAlarm, "POST /v1/alarms/{kind}/release"),
    action(ConsoleAction::Transfer, "POST /v1/cluster/transfer"),
    (CHANGES, Target::Changes, Some("GET /v1/cluster")),
    (LOGIN, Target::Login, None),
    (LOGOUT, Target::Logout, None),
    asset(STYLE, "text/css; charset=utf-8", include_str!("assets/console.css")),
    asset(SCRIPT, "text/javascript; charset=utf-8", include_str!("assets/console.js")),
    asset(ICON, "image/svg+xml", include_str!("assets/icon.svg")),
];

/// What all requests share.
struct Console {
    /// The role that each call of the API needs, by `METHOD PATH`.
    roles: BTreeMap<String, CallRole>,
    logins: Logins,
    streams: ConcurrencyLimit,
}

impl Console {
    /// The role that a call of the API needs. An unknown call needs the highest role.
    fn role_of(&self, call: &str) -> CallRole {
        self.roles.get(call).copied().unwrap_or(CallRole::AdminAlways)
    }
}

pub(super) fn paths() -> impl Iterator<Item = &'static str> {
    PATHS.into_iter().map(|(path, ..)| path)
}

pub(super) fn router() -> Router<Api> {
    let streams = ConcurrencyLimit::new(STREAMS_MAX, "open pages of the console");
    let roles = calls().into_iter().map(|(method, path, role)| (format!("{method} {path}"), role));
    let console = Arc::new(Console { roles: roles.collect(), logins: Logins::default(), streams });
    PATHS.into_iter().fold(Router::new(), |router, row| {
        let console = Arc::clone(&console);
        let handler =
            move |State(api): State<Api>, request: Request| answer(api, console, row, request);
        router.route(row.0, any(handler))
    })
}

async fn answer(api: Api, console: Arc<Console>, row: ConsolePath, request: Request) -> Response {
    let (path, target, _) = row;
    let (head, body) = request.into_parts();
    let reads = matches!(head.method, Method::GET | Method::HEAD);
    // Clients of the API are told that there is nothing at `/`.
    if path == "/" && !(reads && accepts_html(&head.headers)) {
        return ([(header::VARY, "accept")], HttpError::NoSuchPath).into_response();
    }
    let methods = match target {
        Target::Action(_) | Target::Login => "GET,HEAD,POST",
        Target::Logout => "POST",
        _ => "GET,HEAD",
    };
    if !methods.split(',').any(|method| method == head.method.as_str()) {
        return ([(header::ALLOW, methods)], HttpError::Method).into_response();
    }
    let mut request = PageRequest::new(api, console, row, head);
    let answered = serve(&mut request, target, body).await;
    let mut response = answered.unwrap_or_else(|refusal| refusal.answer(&request));
    guards::protect(response.headers_mut());
    response
}

/// Admits the visitor, and serves the page. Nothing is served in any other way.
async fn serve(request: &mut PageRequest, target: Target, body: Body) -> PageResult<Response> {
    request.read_fields(body).await?;
    if request.is_post() || target == Target::Login {
        guards::check_host(request)?;
    }
    if request.is_post() {
        guards::check_origin(&request.head.headers)?;
    }
    if matches!(target, Target::Action(_) | Target::Logout) {
        let login = request.login.as_ref().ok_or_else(PageError::no_login)?;
        if request.is_post() && !login.has_csrf_token(request.fields.text("csrf")) {
            let why = "This form belongs to another login. Load its page again.";
            return Err(PageError::forbidden(why));
        }
    }
    let caller = request.admit()?;
    match target {
        Target::Page(section) => Ok(pages::show(section, request, &caller).await?.answer(request)),
        Target::Action(action) => action.serve(request, &caller).await,
        Target::Changes => changes::stream(request.clone()),
        Target::Login if request.is_post() => Ok(login_pages::log_in(request)),
        Target::Login => Ok(login_pages::form(request, None).answer(request)),
        Target::Logout => Ok(login_pages::log_out(request)),
        Target::Asset(kind, text) => Ok(([(header::CONTENT_TYPE, kind)], text).into_response()),
    }
}

/// Whether the sender asks for HTML, or says that anything will do, as curl does.
fn accepts_html(headers: &HeaderMap) -> bool {
    let mut lines = headers.get_all(header::ACCEPT).iter().flat_map(HeaderValue::to_str);
    lines.any(|types| types.contains("text/html") || types == "*/*")
}
