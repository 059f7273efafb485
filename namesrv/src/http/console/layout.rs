//! The frame of all pages, and the page that says why a request was refused.

use axum::http::{HeaderValue, StatusCode, header};
use axum::response::{IntoResponse, Redirect, Response};
use maud::{DOCTYPE, Html, html};

use super::page_request::PageRequest;
use super::parts::{sentence, url};
use super::sections::Section;
use super::{CHANGES, ICON, LOGIN, LOGOUT, SCRIPT, STYLE};
use crate::access::Identity;
use crate::errors::ServiceError;
use crate::http::problem::HttpError;

/// The script sends this header when it refreshes a page.
const REFRESH: &str = "signpost-refresh";

pub(super) struct Page {
    title: String,
    body: Html,
    /// The entry of the navigation that it belongs to. Only pages that have one refresh themselves.
    section: Option<Section>,
    status: StatusCode,
}

impl Page {
    /// A page that refreshes itself when the cluster changes.
    pub(super) fn live(section: Section, title: impl Into<String>, body: Html) -> Self {
        Self { section: Some(section), ..Self::still(title, body) }
    }

    /// A page that does not refresh itself.
    pub(super) fn still(title: impl Into<String>, body: Html) -> Self {
        Self { title: title.into(), body, section: None, status: StatusCode::OK }
    }

    pub(super) fn with_status(self, status: StatusCode) -> Self {
        Self { status, ..self }
    }

    pub(super) fn answer(self, request: &PageRequest) -> Response {
        let is_live = self.section.is_some();
        // The refresh of another tab must not take the notice away.
        let shows_notice = is_live && !request.head.headers.contains_key(REFRESH);
        let login = request.login.as_ref().filter(|_| shows_notice);
        let notice = login.and_then(|login| login.replace_notice(None));
        let page = html! {
            (DOCTYPE)
            html lang="en" {
                head {
                    meta charset="utf-8";
                    meta name="viewport" content="width=device-width, initial-scale=1";
                    title { (self.title) " · Signpost" }
                    link rel="icon" href=(ICON);
                    link rel="stylesheet" href=(STYLE);
                    @if is_live { script type="module" src=(SCRIPT) {} }
                }
                body {
                    a.skip href="#content" { "Skip to the content" }
                    (top(request, self.section))
                    main #content tabindex="-1" {
                        @if let Some(notice) = notice { div #notice role="status" { (notice) } }
                        div #page { (self.body) }
                    }
                }
            }
        };
        let mut response = (self.status, axum::response::Html(page.into_string())).into_response();
        if self.status == StatusCode::UNAUTHORIZED {
            let challenge = HeaderValue::from_static("Bearer");
            response.headers_mut().insert(header::WWW_AUTHENTICATE, challenge);
        }
        response
    }
}

/// The bar at the top. Visitors without any role see it too, so it has only what the headers of every answer tell.
fn top(request: &PageRequest, current: Option<Section>) -> Html {
    html! {
        header.top {
            a.brand href="/" {
                img src=(ICON) alt="" width="22" height="22";
                "Signpost" span.dim #serving { "replica " (request.api.service.config.node_id) }
            }
            nav aria-label="Pages" {
                @for (section, name) in Section::NAVIGATION {
                    a href=(section.path()) aria-current=[(current == Some(section)).then_some("page")] { (name) }
                }
            }
            div.tools {
                @if current.is_some() {
                    span.dim #connection role="status" {}
                    button #pause type="button" data-changes=(CHANGES) hidden { "Pause" }
                }
                div #who {
                    @if let Some(login) = &request.login {
                        form method="post" action=(LOGOUT) {
                            span.dim {
                                @match &login.identity {
                                    Identity::Credential { name, .. } => { (name) },
                                    _ => { "operator" },
                                }
                            }
                            input type="hidden" name="csrf" value=(login.csrf_token);
                            button { "Log out" }
                        }
                    } @else if request.path != LOGIN {
                        a.button href=(login_address(request)) { "Log in" }
                    }
                }
            }
        }
    }
}

/// The login page, from which the visitor comes back here.
fn login_address(request: &PageRequest) -> String {
    // Encoding can triple the address, and by default nginx accepts only 4 KiB of headers in an answer.
    let back =
        Some(request.address()).filter(|address| !request.is_post() && address.len() < 1_024);
    url(LOGIN, &[("next", back.unwrap_or_default())])
}

pub(super) type PageResult<T = Page> = Result<T, PageError>;

/// Why a request was not served.
#[derive(Debug)]
pub(super) struct PageError {
    pub(super) status: StatusCode,
    pub(super) title: String,
    pub(super) detail: String,
}

impl PageError {
    pub(super) fn answer(mut self, request: &PageRequest) -> Response {
        // A browser would follow the redirection of the stream, and get a page instead of events.
        if self.status == StatusCode::UNAUTHORIZED && !request.is_post() && request.path != CHANGES
        {
            return Redirect::to(&login_address(request)).into_response();
        }
        if self.status == StatusCode::SERVICE_UNAVAILABLE && !request.is_post() {
            self.title = "This page cannot be shown now".into();
        }
        let body =
            html! { h1 { (self.title) } p.note.bad role="alert" { (sentence(&self.detail)) } };
        Page::still(self.title, body).with_status(self.status).answer(request)
    }

    pub(super) fn forbidden(why: &str) -> Self {
        let title = "This is not allowed".to_owned();
        Self { status: StatusCode::FORBIDDEN, title, detail: why.to_owned() }
    }

    pub(super) fn no_login() -> Self {
        let title = "You are not logged in".to_owned();
        let detail = "Nothing was done. Log in, and try again.".to_owned();
        Self { status: StatusCode::UNAUTHORIZED, title, detail }
    }
}

impl From<HttpError> for PageError {
    fn from(error: HttpError) -> Self {
        let problem = error.problem();
        let status = StatusCode::from_u16(problem.status).unwrap_or(StatusCode::BAD_REQUEST);
        // `problem.detail` is not used, because it escapes non-ASCII characters for terminals.
        Self { status, title: problem.title, detail: error.to_string() }
    }
}

impl From<ServiceError> for PageError {
    fn from(error: ServiceError) -> Self {
        HttpError::from(error).into()
    }
}
