//! What anyone may ask a replica: `/livez`, `/readyz`, `/metrics`, `/v1/openapi.json` and `/rocketmq/nsaddr`.

use std::time::Duration;

use axum::Json;
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use signpost_api::{OPENAPI, Probe};
use tokio::time::Instant;

use super::problem::{HttpError, HttpResult};
use super::request::ApiRequest;
use crate::errors::{ServiceError, Unavailable};
use crate::log::{Status, removed};

/// A replica that has not caught up since its start becomes ready after this long without a leader, and serves what it has.
const LEADERLESS_WAIT: Duration = Duration::from_secs(10);

/// `GET /livez`: the process answers.
pub(super) async fn live(request: ApiRequest) -> HttpResult {
    request.no_query()?;
    Ok(answer(true, Vec::new()))
}

/// `GET /readyz`: whether the replica may be sent requests. With `?quorum`: whether it also has a quorum.
pub(super) async fn ready(mut request: ApiRequest) -> HttpResult {
    let quorum = request.query(&["quorum"])?.flag("quorum")?;
    let api = &request.api;
    let status = api.service.status();
    let leaderless = {
        let mut since = api.leaderless.lock();
        *since = status.leader.is_none().then(|| since.unwrap_or_else(Instant::now));
        since.map_or(Duration::ZERO, |since| since.elapsed())
    };
    let mut reasons = reasons(&status, leaderless);
    if quorum && let Err(error) = api.service.reads().latest_early(request.deadline.at).await {
        reasons.push(error.to_string());
    }
    let ok = reasons.is_empty();
    // The following warnings leave the replica ready: it answers local reads, and the other replicas are no better.
    reasons.extend(status.peers_warning());
    reasons.extend(status.trouble.map(|trouble| trouble.to_string()));
    // Its own problems leave it ready too. `signpost cluster status` shows them to operators.
    reasons.extend(api.service.alarms.own_problems());
    Ok(answer(ok, reasons))
}

/// `GET /metrics`.
pub(super) async fn metrics(request: ApiRequest) -> HttpResult {
    request.no_query()?;
    let failed = |_| ServiceError::from(Unavailable::Refused("metrics cannot be encoded".into()));
    let text = request.api.metrics.encode().map_err(failed)?;
    Ok(([(header::CONTENT_TYPE, super::metrics::CONTENT_TYPE)], text).into_response())
}

fn reasons(status: &Status, leaderless: Duration) -> Vec<String> {
    let mut reasons = Vec::new();
    if status.removed {
        reasons.push("this replica was removed from its cluster".to_owned());
    }
    if !status.initialized {
        let reason = "it has no data yet: it has not bootstrapped or joined its cluster";
        let waiting = status.waiting_for.as_ref().map(|what| format!(" (waiting: {what})"));
        reasons.push(format!("{reason}{}", waiting.unwrap_or_default()));
    }
    if !status.disk_ok {
        reasons.push("its disk cannot be written; see its log".to_owned());
    }
    if !status.caught_up && leaderless < LEADERLESS_WAIT {
        reasons.push("it has not caught up with a leader since it started".to_owned());
    }
    reasons
}

fn answer(ok: bool, reasons: Vec<String>) -> Response {
    let status = if ok { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE };
    (status, Json(Probe { ok, reasons })).into_response()
}

/// `GET /v1/openapi.json`: the description of this API. It holds nothing of the cluster, so anyone may read it.
pub(super) async fn openapi(request: ApiRequest) -> HttpResult {
    request.no_query()?;
    Ok(([(header::CONTENT_TYPE, "application/json")], OPENAPI).into_response())
}

/// `GET /rocketmq/nsaddr`: RocketMQ's address server. Stock clients and brokers ask it when they are given no addresses of
/// name servers. So replicas can be replaced without restarting clients.
///
/// They ask `http://<rocketmq.namesrv.domain>:8080/rocketmq/<rocketmq.namesrv.domain.subgroup>` at start and every two
/// minutes, and expect 200 with `host:port;host:port`. A unit asks for `nsaddr-<unit>?nofix=1` (RocketMQ
/// `MixAll.getWSAddr`, `DefaultTopAddressing`).
pub(super) async fn addresses(request: ApiRequest<String>) -> HttpResult {
    if request.path != "nsaddr" && !request.path.starts_with("nsaddr-") {
        return Err(HttpError::NoSuchPath);
    }
    let status = request.api.service.status();
    if status.removed {
        return Err(removed(&status).into());
    }
    let addresses = status.members.iter().map(|member| &*member.remoting);
    let known: Vec<&str> = addresses.filter(|address| !address.is_empty()).collect();
    if known.is_empty() {
        let why = "this replica does not know where the members serve RocketMQ's protocol";
        return Err(ServiceError::from(Unavailable::Refused(why.into())).into());
    }
    Ok(([(header::CONTENT_TYPE, "text/plain; charset=utf-8")], known.join(";")).into_response())
}
