//! Logging in and out.

use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Redirect, Response};
use maud::html;

use super::layout::Page;
use super::logins::set_cookie;
use super::page_request::PageRequest;
use super::{LOGIN, guards};

/// The form. `problem` says why the last attempt has failed.
pub(super) fn form(request: &PageRequest, problem: Option<&str>) -> Page {
    let replica = request.api.config.node_id;
    let body = html! {
        h1 { "Log in" }
        @if let Some(problem) = problem { p.note.bad role="alert" { (problem) } }
        form.stack method="post" action=(LOGIN) {
            input type="hidden" name="next" value=(next(request));
            label {
                "Token"
                input type="password" name="token" required autofocus autocomplete="off" aria-describedby="which";
            }
            p.dim #which {
                "Paste the text of the file " code { "admin-token" } " in the data directory of replica " (replica)
                ", or a token from " code { "signpost access add" } ". The login holds at this replica only."
            }
            @if !guards::is_over_tls(request) && !request.connection.host().is_some_and(|host| host.is_loopback()) {
                p.note.warn { "This replica is called without TLS, so the token may be read on its way." }
            }
            div { button.primary { "Log in" } }
        }
    };
    Page::still("Log in", body)
}

pub(super) fn log_in(request: &PageRequest) -> Response {
    let (api, logins) = (&request.api, &request.console.logins);
    let Some(cookie) = logins.begin(api, request.fields.text("token").trim()) else {
        let problem = "This replica does not know this token. It may be revoked, or the admin token of another \
                       replica.";
        return form(request, Some(problem)).with_status(StatusCode::UNAUTHORIZED).answer(request);
    };
    if let Some(former) = &request.login {
        logins.end(former);
    }
    let cookie = set_cookie(api, guards::is_over_tls(request), Some(&cookie));
    ([(header::SET_COOKIE, cookie)], Redirect::to(next(request))).into_response()
}

pub(super) fn log_out(request: &PageRequest) -> Response {
    if let Some(login) = &request.login {
        request.console.logins.end(login);
    }
    let cookie = set_cookie(&request.api, guards::is_over_tls(request), None);
    ([(header::SET_COOKIE, cookie)], Redirect::to("/")).into_response()
}

/// Where the visitor goes after the login. It is always a page of this console.
fn next(request: &PageRequest) -> &str {
    let next = request.fields.text("next");
    let path = next.split('?').next().unwrap_or_default();
    let is_ours = super::paths().any(|known| known == path) && path != LOGIN;
    if is_ours && next.bytes().all(|byte| byte.is_ascii_graphic()) { next } else { "/" }
}
