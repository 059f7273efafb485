//! The pages to log in and out.

use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Redirect, Response};
use maud::html;

use super::layout::Page;
use super::logins::{LOGIN_LASTS, cookie_name};
use super::page_request::PageRequest;
use super::{LOGIN, PATHS, Target, guards};

/// The login form. `problem` says why the last attempt has failed.
pub(super) fn form(request: &PageRequest, problem: Option<&str>) -> Page {
    let replica = request.api.service.config.node_id;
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
    replace_login(request, Some(&cookie), next(request))
}

pub(super) fn log_out(request: &PageRequest) -> Response {
    replace_login(request, None, "/")
}

/// Ends the visitor's former login, replaces the cookie, and redirects to `next`. Without a value it removes the cookie.
fn replace_login(request: &PageRequest, value: Option<&str>, next: &str) -> Response {
    if let Some(former) = &request.login {
        request.console.logins.end(former);
    }
    let is_over_tls = guards::is_over_tls(request);
    let name = cookie_name(&request.api, is_over_tls);
    let secure = if is_over_tls { "; Secure" } else { "" };
    let (value, seconds) = value.map_or(("", 0), |value| (value, LOGIN_LASTS.as_secs()));
    let cookie =
        format!("{name}={value}; Path=/; Max-Age={seconds}; HttpOnly; SameSite=Strict{secure}");
    ([(header::SET_COOKIE, cookie)], Redirect::to(next)).into_response()
}

/// Where the visitor goes after the login. It is always a page of this console.
fn next(request: &PageRequest) -> &str {
    let next = request.fields.text("next");
    let path = next.split('?').next().unwrap_or_default();
    let row = PATHS.into_iter().find(|(known, ..)| *known == path);
    let is_page = matches!(row, Some((_, Target::Page(_) | Target::Action(_), _)));
    if is_page && next.bytes().all(|byte| byte.is_ascii_graphic()) { next } else { "/" }
}
