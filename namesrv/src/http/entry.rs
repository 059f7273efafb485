//! The entry point: axum's router, and a shortcut past it for the most frequent call.
//! Both ways check the head, set the deadline, add the `Signpost-*` headers, and count and log the request.
//!
//! Clients read routes, one topic at a time. The router would take much of the time of such a read: it matches the
//! path, boxes futures and clones the handlers' state. So `GET /v1/routes/{topic}` goes to the same checks and
//! the same functions directly, if the topic needs no decoding. Everything else goes through the router. A test
//! compares the answers of both ways.

use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::body::{Body, Bytes, HttpBody};
use axum::extract::{MatchedPath, State};
use axum::http::{HeaderMap, HeaderName, Method, Request};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use signpost_api::headers;
use tokio::time::{Instant, timeout_at};
use tower::{BoxError, ServiceExt};
use uuid::Uuid;

use super::client_connection::ClientConnection;
use super::names::{Checked, number, require};
use super::problem::{Excerpt, HttpError, HttpResult};
use super::request::{Deadline, RequestHead, RequestSender};
use super::{Api, ApiState, names};
use crate::access::Need;
use crate::errors::{ServiceError, Unavailable};

/// The path of one topic's route.
pub(super) const ROUTE: &str = "/v1/routes/{topic}";

/// Answers the requests of the HTTP API. Cheap to clone.
#[derive(Clone)]
pub struct HttpApi {
    pub(super) api: Api,
    pub(super) router: Router,
}

impl HttpApi {
    /// Answers a request without a connection. Only tests use this.
    #[cfg(any(test, feature = "fake-log"))]
    pub async fn call(&self, request: Request<Body>) -> Response {
        self.answer(request, &Arc::default()).await
    }

    pub(super) async fn answer<B>(
        &self,
        mut request: Request<B>,
        connection: &Arc<ClientConnection>,
    ) -> Response
    where
        B: HttpBody<Data = Bytes> + Send + 'static,
        B::Error: Into<BoxError>,
    {
        let Some(topic) = plain_topic(&request) else {
            request.extensions_mut().insert(Arc::clone(connection));
            let Ok(response) = self.router.clone().oneshot(request.map(Body::new)).await;
            return response;
        };
        let topic = topic.to_owned();
        let answer = |deadline, request: Request<B>| async move {
            let (method, headers) = (request.method(), request.headers());
            let head = RequestHead { api: &self.api, method, route: ROUTE, headers, connection };
            // `endpoint_table` in mod.rs requires the same role for this path.
            <()>::admit(&head, &Need::Read)?;
            self.api.route(&deadline, topic, request.uri().query()).await
        };
        check_and_answer(&self.api, Some(ROUTE), connection, request, answer).await
    }
}

/// The topic whose route is read, if the path holds it unencoded.
fn plain_topic<B>(request: &Request<B>) -> Option<&str> {
    let topic = request.uri().path().strip_prefix("/v1/routes/")?;
    let is_plain = !topic.contains('%') && names::topic("topic", topic).is_ok();
    (is_plain && *request.method() == Method::GET).then_some(topic)
}

const CLUSTER: HeaderName = HeaderName::from_static(headers::CLUSTER);
const DEADLINE_MS: HeaderName = HeaderName::from_static(headers::DEADLINE_MS);

/// The middleware of the router. It sees requests to unknown paths, too.
pub(super) async fn middleware(
    State(api): State<Api>,
    request: Request<Body>,
    next: Next,
) -> Response {
    let route = request.extensions().get::<MatchedPath>().cloned();
    let route = route.as_ref().map(MatchedPath::as_str);
    let connection = ClientConnection::of(request.extensions());
    let handle = |deadline: Deadline, mut request: Request<Body>| {
        request.extensions_mut().insert(deadline);
        next.run(request)
    };
    check_and_answer(&api, route, &connection, request, handle).await
}

/// Checks a request's head and calls `handle`. Then adds the `Signpost-*` headers, and counts and logs the request.
pub(super) async fn check_and_answer<B, F: Future<Output: IntoResponse>>(
    api: &ApiState,
    route: Option<&str>,
    connection: &ClientConnection,
    request: Request<B>,
    handle: impl FnOnce(Deadline, Request<B>) -> F,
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
        Ok(deadline) if must_wait => Box::pin(caught_up(api, deadline)).await.map_err(Into::into),
        checked => checked,
    };
    let mut response = match checked {
        Ok(deadline) => handle(deadline, request).await.into_response(),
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

/// Holds a request back until a new replica has caught up for the first time. If the replica has no data at all,
/// the request does not wait, and its handler reports that.
async fn caught_up(api: &ApiState, deadline: Deadline) -> Checked<Deadline> {
    let service = &api.service;
    if service.rounds.may_answer().is_ok() {
        let waiting = timeout_at(deadline.at, service.first_catch_up.wait());
        let waited = service.stop.run_until_cancelled(waiting).await;
        waited.ok_or(Unavailable::Stopping)?.map_err(|_| Unavailable::NoData)?;
    }
    Ok(deadline)
}

/// The largest head: request line and headers.
pub(super) const HEAD_BYTES_MAX: usize = 128 * 1024;

/// The size of a request's head, without line ends and separators.
fn head_bytes<B>(request: &Request<B>) -> usize {
    let headers = request.headers().iter().map(|(name, value)| name.as_str().len() + value.len());
    let (path, query) = (request.uri().path(), request.uri().query());
    path.len() + query.map_or(0, str::len) + headers.sum::<usize>()
}

/// Refuses requests that no handler should see. Returns the deadline of the answer.
fn check_head<B>(api: &ApiState, request: &Request<B>, begun: Instant) -> HttpResult<Deadline> {
    // hyper may read up to twice its own limit.
    if head_bytes(request) > HEAD_BYTES_MAX {
        return Err(HttpError::LargeHead);
    }
    let (uri, expected) = (request.uri(), "percent-encoded: write % itself as %25");
    require(is_percent_encoded(uri.path()), "path", expected)?;
    require(uri.query().is_none_or(is_percent_encoded), "query", expected)?;
    if let Some(theirs) = single_header(request.headers(), CLUSTER)? {
        let theirs = Uuid::try_parse(theirs)
            .map_err(|_| ServiceError::invalid(headers::CLUSTER, "the uuid of a cluster"))?;
        let cluster = api.status_headers().freshness.cluster;
        if cluster.is_some_and(|ours| ours != theirs) {
            return Err(ServiceError::OtherHistory { cluster }.into());
        }
    }
    let timings = &api.service.config.timings;
    let asked = single_header(request.headers(), DEADLINE_MS)?;
    let asked = asked.map(|text| number(headers::DEADLINE_MS, text)).transpose()?;
    require(asked != Some(0), headers::DEADLINE_MS, "at least 1")?;
    let asked = asked.map(Duration::from_millis);
    let at = begun + asked.unwrap_or(timings.call_timeout).min(timings.call_timeout_max);
    Ok(Deadline { begun, asked, at })
}

/// The text of a header, which may be given once only.
fn single_header(headers: &HeaderMap, name: HeaderName) -> Checked<Option<&str>> {
    let mut values = headers.get_all(&name).iter();
    let Some(value) = values.next() else { return Ok(None) };
    require(values.next().is_none(), &name, "exactly one value")?;
    value.to_str().map(Some).map_err(|_| ServiceError::invalid(name.as_str(), "visible ASCII"))
}

fn is_percent_encoded(text: &str) -> bool {
    let is_hex = |digits: &[u8]| digits.iter().all(u8::is_ascii_hexdigit);
    text.split('%').skip(1).all(|escape| escape.as_bytes().get(..2).is_some_and(is_hex))
}

#[cfg(test)]
mod tests {
    use axum::http::header;
    use http_body_util::BodyExt as _;
    use itertools::iproduct;

    use super::*;
    use crate::access::AccessMode;
    use crate::fake_log::{Scene, registration};
    use crate::http::{AdminToken, router};
    use crate::routes::command::{Register, RouteCommand};

    const METHODS: [&str; 4] = ["GET", "HEAD", "POST", "DELETE"];
    const PATHS: [&str; 11] = [
        "/v1/routes/here",
        "/v1/routes/gone",
        "/v1/routes/%25RETRY%25g",
        "/v1/routes/he%72e",
        "/v1/routes/%RETRY%25g",
        "/v1/routes/a.b",
        "/v1/routes/",
        "/v1/routes/here/",
        "/v1/routes/here/more",
        "/v1/routes",
        "http://elsewhere/v1/routes/here",
    ];
    const QUERIES: [&str; 14] = [
        "",
        "?",
        "?consistency=local",
        "?consistency=lo%63al",
        "?consistency=linearizable&min_index=1",
        "?consistency=other",
        "?min_index=1000",
        "?min_index=x",
        "?min_indx=1",
        "?min_index=1&min_index=1",
        "?index=1000&wait=20ms",
        "?index=0&wait=1s&consistency=local",
        "?index=1",
        "?consistency=%zz",
    ];
    const TOKEN: &str = "an-admin-token-for-tests";
    const HEADERS: [Option<(&str, &str)>; 7] = [
        None,
        Some(("authorization", "Bearer an-admin-token-for-tests")),
        Some((headers::DEADLINE_MS, "50")),
        Some((headers::DEADLINE_MS, "0")),
        Some((headers::CLUSTER, "not a uuid")),
        Some((headers::CLUSTER, "00000000-0000-0000-0000-0000000000ff")),
        Some(("content-type", "text/plain")),
    ];

    /// What a caller sees, without the age of the round and what hyper adds.
    async fn seen(response: Response) -> (u16, HeaderMap, Bytes) {
        let (mut parts, body) = response.into_parts();
        parts.headers.remove(headers::QUORUM_AGE_MS);
        parts.headers.remove(header::CONTENT_LENGTH);
        let body = body.collect().await.expect("a body in memory").to_bytes();
        (parts.status.as_u16(), parts.headers, body)
    }

    #[tokio::test(start_paused = true)]
    async fn the_shortcut_answers_as_the_router_does() {
        let scene = Scene::new();
        // The registration outlives all the waits.
        let lease_ttl_ms = 24 * 3_600_000;
        let broker = registration("broker-a", 1, &["here", "%RETRY%g"]);
        scene.log.apply(RouteCommand::Register(Register { lease_ttl_ms, ..broker }));
        scene.log.apply(RouteCommand::SetClusterVersion(2));
        let http = router(Arc::clone(&scene.service), AdminToken::new(TOKEN).expect("long enough"));
        for (mode, anonymous_reads, refused) in [
            (AccessMode::Open, true, 0),
            (AccessMode::Observe, false, 0),
            (AccessMode::Enforced, true, 0),
            // Three paths take the shortcut. One query cannot be decoded. Three of `HEADERS` are valid but prove nothing.
            (AccessMode::Enforced, false, 3 * (QUERIES.len() - 1) * 3),
        ] {
            scene.set_mode(mode, anonymous_reads).await;
            let statuses = compare_all(&http).await;
            assert_eq!(statuses.len(), 3 * QUERIES.len() * HEADERS.len(), "GETs of plain topics");
            let unauthorized = statuses.iter().filter(|status| **status == 401).count();
            assert_eq!(unauthorized, refused, "{mode:?} {anonymous_reads:?}");
        }
    }

    /// Sends every request both ways. Returns the statuses of those that took the shortcut.
    async fn compare_all(http: &HttpApi) -> Vec<u16> {
        let mut statuses = Vec::new();
        for (method, path, query, given) in iproduct!(METHODS, PATHS, QUERIES, HEADERS) {
            let uri = format!("{path}{query}");
            let request = || {
                let mut request = Request::builder().method(method).uri(&uri);
                if let Some((name, value)) = given {
                    request = request.header(name, value);
                }
                request.body(Body::empty()).expect("a well-formed request")
            };
            let direct = seen(http.call(request()).await).await;
            if plain_topic(&request()).is_some() {
                statuses.push(direct.0);
            }
            let Ok(routed) = http.router.clone().oneshot(request()).await;
            assert_eq!(direct, seen(routed).await, "{method} {uri} {given:?}");
        }
        statuses
    }
}
