//! What happens to every request and every answer: checks of the head, deadline, `Signpost-*` headers, metrics and
//! the debug log.

use std::time::Duration;

use axum::extract::{MatchedPath, Request, State};
use axum::http::{HeaderMap, HeaderName};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use signpost_api::headers;
use tokio::time::{Instant, timeout_at};
use uuid::Uuid;

use super::client_connection::ClientConnection;
use super::excerpt::Excerpt;
use super::problem::HttpError;
use super::query::number;
use super::state::{Api, ApiState};
use crate::errors::{ServiceError, Unavailable};

const CLUSTER: HeaderName = HeaderName::from_static(headers::CLUSTER);
const DEADLINE_MS: HeaderName = HeaderName::from_static(headers::DEADLINE_MS);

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

/// The middleware of the router. It sees requests to unknown paths, too.
pub(super) async fn of_router(State(api): State<Api>, request: Request, next: Next) -> Response {
    let route = request.extensions().get::<MatchedPath>().cloned();
    let route = route.as_ref().map(MatchedPath::as_str);
    let connection = ClientConnection::of(request.extensions());
    let handle = |deadline: Deadline, mut request: Request| {
        request.extensions_mut().insert(deadline);
        next.run(request)
    };
    answer(&api, route, &connection, request, handle).await
}

/// Answers a request by `handle`, unless its head is refused, and completes the answer.
pub(super) async fn answer<B, F: Future<Output = Response>>(
    api: &ApiState,
    route: Option<&str>,
    connection: &ClientConnection,
    request: axum::http::Request<B>,
    handle: impl FnOnce(Deadline, axum::http::Request<B>) -> F,
) -> Response {
    let begun = Instant::now();
    let logged_path =
        tracing::enabled!(tracing::Level::DEBUG).then(|| Excerpt(request.uri().path()).to_string());
    let method = request.method().clone();
    let in_flight = api.metrics.enter();
    let is_for_all = || route.is_some_and(|route| api.for_anyone.contains(&route));
    let checked = match connection.lacks_tls() && !is_for_all() {
        true => Err(HttpError::PlainText),
        false => check_head(api, &request, begun),
    };
    let must_wait = !api.service.first_catch_up.initialized() && !is_for_all();
    let checked = match checked {
        // It is boxed, so that the futures of all other requests stay small.
        Ok(deadline) if must_wait => Box::pin(caught_up(api, deadline)).await,
        checked => checked,
    };
    let mut response = match checked {
        Ok(deadline) => handle(deadline, request).await,
        Err(error) => error.into_response(),
    };
    drop(in_flight);
    // Where the handler has set no `Signpost-*` headers, they say what this replica knows now.
    if !response.headers().contains_key(headers::INDEX) {
        response = api.status_headers().added_to(response);
    }
    let status = response.status().as_u16();
    let elapsed = begun.elapsed();
    api.metrics.answered(&method, route, status, elapsed);
    if let Some(path) = logged_path {
        tracing::debug!(
            method = %Excerpt(method.as_str()),
            path,
            peer = connection.peer.map(tracing::field::display),
            status,
            elapsed_us = u64::try_from(elapsed.as_micros()).unwrap_or(u64::MAX),
            "request"
        );
    }
    response
}

/// Holds a request back while a new replica has only the beginning of the log. While it has no data at all, the
/// handlers say so.
async fn caught_up(api: &ApiState, deadline: Deadline) -> Result<Deadline, HttpError> {
    let service = &api.service;
    if service.rounds.may_answer().is_ok() {
        let waiting = timeout_at(deadline.at, service.first_catch_up.wait());
        let why = match service.stop.run_until_cancelled(waiting).await {
            Some(Ok(())) => return Ok(deadline),
            Some(Err(_)) => Unavailable::NoData,
            None => Unavailable::Stopping,
        };
        return Err(ServiceError::from(why).into());
    }
    Ok(deadline)
}

/// The largest head: request line and headers.
pub(super) const HEAD_BYTES_MAX: usize = 128 * 1024;

/// The size of a request's head, without line ends and separators.
fn head_bytes<B>(request: &axum::http::Request<B>) -> usize {
    let headers = request.headers().iter().map(|(name, value)| name.as_str().len() + value.len());
    let (path, query) = (request.uri().path(), request.uri().query());
    path.len() + query.map_or(0, str::len) + headers.sum::<usize>()
}

/// Refuses requests that no handler should see. Returns when the answer is due.
fn check_head<B>(
    api: &ApiState,
    request: &axum::http::Request<B>,
    begun: Instant,
) -> Result<Deadline, HttpError> {
    // hyper may read up to twice its own limit.
    if head_bytes(request) > HEAD_BYTES_MAX {
        return Err(HttpError::LargeHead);
    }
    let uri = request.uri();
    for (field, text) in [("path", Some(uri.path())), ("query", uri.query())] {
        if !is_percent_encoded(text.unwrap_or_default()) {
            let expected = "percent-encoded: write % itself as %25";
            return Err(ServiceError::invalid(field, expected).into());
        }
    }
    if let Some(theirs) = text_of(request.headers(), CLUSTER)? {
        let theirs = Uuid::try_parse(theirs)
            .map_err(|_| ServiceError::invalid(headers::CLUSTER, "the uuid of a cluster"))?;
        let cluster = api.status_headers().freshness.cluster;
        if cluster.is_some_and(|ours| ours != theirs) {
            return Err(ServiceError::OtherHistory { cluster }.into());
        }
    }
    let timings = &api.config.timings;
    let asked = match text_of(request.headers(), DEADLINE_MS)? {
        None => None,
        Some(text) => match number(headers::DEADLINE_MS, text)? {
            0 => return Err(ServiceError::invalid(headers::DEADLINE_MS, "at least 1").into()),
            ms => Some(Duration::from_millis(ms)),
        },
    };
    let at = begun + asked.unwrap_or(timings.call_timeout).min(timings.call_timeout_max);
    Ok(Deadline { begun, asked, at })
}

/// The text of a header, which may be given once only.
fn text_of(headers: &HeaderMap, name: HeaderName) -> Result<Option<&str>, ServiceError> {
    let mut values = headers.get_all(&name).iter();
    match (values.next(), values.next()) {
        (None, _) => Ok(None),
        (Some(value), None) => value
            .to_str()
            .map(Some)
            .map_err(|_| ServiceError::invalid(name.as_str(), "visible ASCII")),
        (Some(_), Some(_)) => Err(ServiceError::invalid(name.as_str(), "given once")),
    }
}

fn is_percent_encoded(text: &str) -> bool {
    let bytes = text.as_bytes();
    if !bytes.contains(&b'%') {
        return true;
    }
    bytes.iter().enumerate().filter(|(_, byte)| **byte == b'%').all(|(at, _)| {
        bytes.get(at + 1..at + 3).is_some_and(|hex| hex.iter().all(u8::is_ascii_hexdigit))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_percent_sign_must_begin_an_escape() {
        for good in ["", "/v1/routes/%25RETRY%25g", "/a%2fb", "%41"] {
            assert!(is_percent_encoded(good), "{good}");
        }
        for bad in ["%", "%2", "/v1/routes/%RETRY%25g", "%zz", "a%%", "%+1"] {
            assert!(!is_percent_encoded(bad), "{bad}");
        }
    }
}
