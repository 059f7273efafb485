//! Logging in and out.

use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Redirect, Response};
use maud::html;

use super::layout::Page;
use super::logins::set_cookie;
use super::visit::Visit;
use super::{LOGIN, guards};

/// The form. `problem` says why the last attempt has failed.
pub(super) fn form(visit: &Visit, problem: Option<&str>) -> Page {
    let replica = visit.api.config.node_id;
    let body = html! {
        h1 { "Log in" }
        @if let Some(problem) = problem { p.note.bad role="alert" { (problem) } }
        form.stack method="post" action=(LOGIN) {
            input type="hidden" name="next" value=(next(visit));
            label {
                "Token"
                input type="password" name="token" required autofocus autocomplete="off" aria-describedby="which";
            }
            p.dim #which {
                "Paste the text of the file " code { "admin-token" } " in the data directory of replica " (replica)
                ", or a token from " code { "signpost access add" } ". The login holds at this replica only."
            }
            @if !guards::is_over_tls(visit) && !visit.connection.host().is_some_and(|host| host.is_loopback()) {
                p.note.warn { "This replica is called without TLS, so the token may be read on its way." }
            }
            div { button.primary { "Log in" } }
        }
    };
    Page::still("Log in", body)
}

pub(super) fn log_in(visit: &Visit) -> Response {
    let (api, logins) = (&visit.api, &visit.console.logins);
    let Some(cookie) = logins.begin(api, visit.fields.text("token").trim()) else {
        let problem = "This replica does not know this token. It may be revoked, or the admin token of another \
                       replica.";
        return form(visit, Some(problem)).with_status(StatusCode::UNAUTHORIZED).answer(visit);
    };
    if let Some(former) = &visit.login {
        logins.end(former);
    }
    let cookie = set_cookie(api, guards::is_over_tls(visit), Some(&cookie));
    ([(header::SET_COOKIE, cookie)], Redirect::to(next(visit))).into_response()
}

pub(super) fn log_out(visit: &Visit) -> Response {
    if let Some(login) = &visit.login {
        visit.console.logins.end(login);
    }
    let cookie = set_cookie(&visit.api, guards::is_over_tls(visit), None);
    ([(header::SET_COOKIE, cookie)], Redirect::to("/")).into_response()
}

/// Where the visitor goes after the login. It is always a page of this console.
fn next(visit: &Visit) -> &str {
    let next = visit.fields.text("next");
    let path = next.split('?').next().unwrap_or_default();
    let is_ours = super::paths().any(|known| known == path) && path != LOGIN;
    if is_ours && next.bytes().all(|byte| byte.is_ascii_graphic()) { next } else { "/" }
}
