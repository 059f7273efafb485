//! The HTTP API, as docs/HTTP.md describes it, on axum.
//!
//! | module | holds |
//! | --- | --- |
//! | this file | the table of endpoints, **the role that each call needs**, and what all handlers share |
//! | `server`, `client_connection`, `connection_slots` | serves connections: who is at the other end, how many there may be, and how they end |
//! | `peer_stream` | closes connections whose peer does not read; explains what hyper refuses |
//! | `entry`, `answer_headers` | axum's router and a shortcut past it; what happens to every request and answer: deadline, headers, metrics, log |
//! | `request` | who sends a request, whether that is allowed, and how handlers read it |
//! | `brokers`, `topics`, `kv`, `routes`, `drains`, `groups`, `history`, `cluster`, `access` | the handlers under `/v1`, each with the conversions of its bodies |
//! | `console` | `/` and `/console`: pages for people, with a table of paths of their own |
//! | `probes`, `metrics`, `replica_metrics` | `/livez`, `/readyz`, `/metrics`, `/v1/openapi.json`, `/rocketmq/nsaddr` |
//! | `body`, `names` | strict checks of what callers send |
//! | `problem` | errors as RFC 9457 problem details; callers' strings, made safe for logs |
//! | `token` | the admin token |
//!
//! Handlers check the request, call the name service and answer. They decide nothing.

mod access;
mod answer_headers;
mod body;
mod brokers;
mod client_connection;
mod cluster;
mod connection_slots;
mod console;
mod drains;
mod entry;
mod groups;
mod history;
mod kv;
mod metrics;
mod names;
mod peer_stream;
mod probes;
mod problem;
mod replica_metrics;
mod request;
mod routes;
mod server;
mod token;
mod topics;

use std::sync::Arc;

use axum::extract::{Request, State};
use axum::http::Method;
use axum::response::Response;
use axum::routing::{MethodFilter, MethodRouter, on};
use parking_lot::Mutex;
use serde::Serialize;
use signpost_raft::machine::Index;
use tokio::time::Instant;

use self::answer_headers::AnswerHeaders;
pub use self::entry::HttpApi;
use self::entry::ROUTE;
use self::metrics::Metrics;
use self::problem::{HttpError, HttpResult};
use self::replica_metrics::ReplicaMetrics;
pub use self::replica_metrics::Storage;
pub use self::request::CallRole;
use self::request::{ApiRequest, PathVariables, RequestSender};
pub use self::server::{ServeLimits, nodelay, serve};
pub use self::token::{ADMIN_TOKEN_FILE, AdminToken, admin_token};
use crate::answers::Written;
use crate::concurrency_limit::ConcurrencyLimit;
use crate::reads::Consistency;
use crate::service::NameService;

/// The memory budget for all large request bodies together, as a multiple of the size limit of one registration.
const LARGE_BODIES: usize = 4;

/// All calls, each with the role that it needs.
fn endpoint_table() -> Vec<Endpoint> {
    use CallRole::{Admin, AdminAlways, Anyone, Broker, Reader};
    vec![
        get("/v1/routes", Reader, routes::many),
        get(ROUTE, Reader, routes::one),
        get("/v1/brokers", Reader, brokers::list),
        put("/v1/brokers/{cluster}/{name}/{id}", Broker, brokers::register),
        delete("/v1/brokers/{cluster}/{name}/{id}", Broker, brokers::unregister),
        patch("/v1/brokers/{cluster}/{name}/{id}/topics", Broker, brokers::patch),
        post("/v1/brokers/{cluster}/{name}/{id}/heartbeat", Broker, brokers::heartbeat),
        post("/v1/brokers/{cluster}/{name}/{id}/presence", Broker, brokers::presence),
        post("/v1/brokers/{cluster}/{name}/{id}/join", Broker, groups::join),
        post("/v1/brokers/{cluster}/{name}/{id}/progress", Broker, groups::progress),
        put("/v1/brokers/{cluster}/{name}/{id}/in-sync", Broker, groups::set_in_sync),
        post("/v1/brokers/{cluster}/{name}/write-permission", Admin, brokers::write_permission),
        get("/v1/clusters", Reader, brokers::clusters),
        get("/v1/topics", Reader, topics::list),
        put("/v1/topics/{topic}", Admin, topics::put),
        delete("/v1/topics/{topic}", Admin, topics::delete),
        get("/v1/kv/{namespace}", Reader, kv::namespace),
        get("/v1/kv/{namespace}/{key}", Reader, kv::get),
        put("/v1/kv/{namespace}/{key}", Admin, kv::put),
        delete("/v1/kv/{namespace}/{key}", Admin, kv::delete),
        get("/v1/drains", Admin, drains::list),
        put("/v1/drains/{broker}", Admin, drains::put),
        delete("/v1/drains/{broker}", Admin, drains::delete),
        get("/v1/groups", Reader, groups::list),
        post("/v1/groups/{name}/election", Admin, groups::elect),
        put("/v1/groups/{name}/preferred", Admin, groups::prefer),
        delete("/v1/groups/{name}", Admin, groups::clean),
        get("/v1/history", Admin, history::events),
        get("/v1/explain/{topic}", Admin, history::explain),
        get("/v1/cluster", Reader, cluster::status),
        post("/v1/cluster/members", AdminAlways, cluster::add),
        delete("/v1/cluster/members/{id}", AdminAlways, cluster::remove),
        post("/v1/cluster/members/{id}/promote", AdminAlways, cluster::promote),
        post("/v1/cluster/transfer", AdminAlways, cluster::transfer),
        post("/v1/cluster/snapshot", AdminAlways, cluster::snapshot),
        post("/v1/cluster/finish-upgrade", AdminAlways, cluster::finish_upgrade),
        get("/v1/backup", AdminAlways, cluster::backup),
        get("/v1/alarms", Reader, cluster::alarms),
        post("/v1/alarms/{kind}/release", AdminAlways, cluster::release),
        get("/v1/access", AdminAlways, access::status),
        put("/v1/access/mode", AdminAlways, access::set_mode),
        put("/v1/access/credentials/{name}", AdminAlways, access::put_credential),
        delete("/v1/access/credentials/{name}", AdminAlways, access::remove_credential),
        post("/v1/access/credentials/{name}/proofs", AdminAlways, access::add_proof),
        delete("/v1/access/credentials/{name}/proofs/{label}", AdminAlways, access::remove_proof),
        get("/v1/access/refusals", AdminAlways, access::refusals),
        delete("/v1/access/refusals", AdminAlways, access::forget_refusals),
        put("/v1/access/broker-key", AdminAlways, access::set_broker_key),
        delete("/v1/access/broker-key", AdminAlways, access::remove_broker_key),
        get("/rocketmq/{subgroup}", Anyone, probes::addresses),
        get("/livez", Anyone, probes::live),
        get("/readyz", Anyone, probes::ready),
        get("/metrics", Anyone, probes::metrics),
        get("/v1/openapi.json", Anyone, probes::openapi),
    ]
}

/// A row of [`endpoint_table`]: one method of a path.
struct Endpoint {
    method: Method,
    path: &'static str,
    role: CallRole,
    handler: MethodRouter<Api>,
}

/// Declares a function for each method. It takes the path, the role that the call needs, and the handler.
macro_rules! methods {
    ($($name:ident $method:ident),*) => {
        $(fn $name<P: PathVariables, S: RequestSender, F: Future<Output = HttpResult> + Send + 'static>(
            path: &'static str,
            role: CallRole,
            handler: impl Fn(ApiRequest<P, S>) -> F + Clone + Send + Sync + 'static,
        ) -> Endpoint {
            let admit_and_handle = move |State(api): State<Api>, request: Request| async move {
                let request = ApiRequest::<P, S>::admit(api, request, role).await?;
                handler(request).await
            };
            let handler = on(MethodFilter::$method, admit_and_handle);
            Endpoint { method: Method::$method, path, role, handler }
        })*
    };
}

methods!(get GET, put PUT, post POST, patch PATCH, delete DELETE);

/// Method and path of all calls, and the role that each needs.
pub fn calls() -> Vec<(Method, &'static str, CallRole)> {
    let call = |Endpoint { method, path, role, .. }| (method, path, role);
    endpoint_table().into_iter().map(call).collect()
}

/// The HTTP API of one replica's name service.
pub fn router(service: Arc<NameService>, token: AdminToken) -> HttpApi {
    router_with_storage(service, token, || None)
}

/// Like [`router`], but adds metrics of the log and the disk. `storage` is called at each scrape.
pub fn router_with_storage(
    service: Arc<NameService>,
    token: AdminToken,
    storage: impl Fn() -> Option<Storage> + Send + Sync + 'static,
) -> HttpApi {
    let storage = Box::new(storage);
    let endpoints = endpoint_table();
    let mut paths: Vec<_> = endpoints.iter().map(|call| call.path).collect();
    paths.dedup();
    paths.extend(console::paths());
    let for_anyone = endpoints.iter().filter(|call| call.role == CallRole::Anyone);
    let for_anyone = for_anyone.map(|call| call.path).collect();
    let metrics = Metrics::new(paths, ReplicaMetrics { service: Arc::clone(&service), storage });
    let bodies =
        body::budget(service.config.limits.registration_bytes.saturating_mul(LARGE_BODIES));
    // A replica knows no leader when it starts.
    let leaderless = Mutex::new(Some(Instant::now()));
    let api = Arc::new(ApiState { service, token, metrics, bodies, leaderless, for_anyone });
    let mut router = console::router();
    for Endpoint { path, handler, .. } in endpoints {
        router = router.route(path, handler);
    }
    let router = router
        .fallback(|| async { HttpError::NoSuchPath })
        .method_not_allowed_fallback(|| async { HttpError::Method })
        .layer(axum::middleware::from_fn_with_state(api.clone(), entry::middleware))
        .with_state(api.clone());
    HttpApi { api, router }
}

/// What the handlers share.
struct ApiState {
    service: Arc<NameService>,
    token: AdminToken,
    metrics: Metrics,
    bodies: ConcurrencyLimit,
    /// Since when no leader has been known, as far as the probes have noticed.
    leaderless: Mutex<Option<Instant>>,
    /// The paths that anyone may call. They are served in plain text even on a port that otherwise requires TLS. A
    /// replica serves them even before it has caught up.
    for_anyone: Vec<&'static str>,
}

type Api = Arc<ApiState>;

impl ApiState {
    /// The answer to a write that took effect at `index`.
    fn answer(&self, index: Index, body: impl Serialize) -> Response {
        self.headers(index, Consistency::Linearizable).json(body)
    }

    /// Like [`Self::answer`], but for a write that returns nothing but its index.
    fn written(&self, Written { index, .. }: Written) -> Response {
        self.answer(index, signpost_api::Written { index })
    }

    /// An answer that was not read from the tables.
    fn status_answer(&self, body: impl Serialize) -> Response {
        self.status_headers().json(body)
    }

    /// What this replica knows at the moment.
    fn status_headers(&self) -> AnswerHeaders {
        self.headers(self.service.published.applied(), Consistency::Local)
    }

    fn headers(&self, index: Index, consistency: Consistency) -> AnswerHeaders {
        let freshness = self.service.rounds.freshness(index);
        AnswerHeaders { freshness, consistency, modified: None }
    }
}
