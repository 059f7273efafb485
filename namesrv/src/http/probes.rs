//! `/livez`, `/readyz`, `/metrics` and `/v1/openapi.json`, for those who operate this replica.

use std::time::Duration;

use axum::Json;
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use signpost_api::{OPENAPI, Probe};
use tokio::time::Instant;

use super::problem::HttpResult;
use super::request::ApiRequest;
use crate::errors::{ServiceError, Unavailable};
use crate::log::Status;
use crate::mutex::lock;
use crate::reads::{Consistency, ReadOptions};

/// A replica that has not caught up since its start is not ready for so long, if no leader is known. Then it serves
/// what it has.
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
        let mut since = lock(&api.leaderless);
        *since = status.leader.is_none().then(|| since.unwrap_or_else(Instant::now));
        since.map_or(Duration::ZERO, |since| since.elapsed())
    };
    let mut reasons = reasons(&status, leaderless);
    if quorum {
        let (consistency, deadline) = (Consistency::Linearizable, request.deadline.at);
        let read = ReadOptions { consistency, min_index: None, deadline };
        if let Err(error) = api.service.reads().read(&read).await {
            reasons.push(error.to_string());
        }
    }
    let ok = reasons.is_empty();
    // These are no reason to send requests elsewhere: the replica answers local reads, and the others are no better.
    reasons.extend(status.peers_warning());
    reasons.extend(status.trouble.map(|trouble| trouble.to_string()));
    // Nor are these. `signpost cluster status` shows them to operators.
    reasons.extend(api.service.alarms.own_problems());
    Ok(answer(ok, reasons))
}

/// `GET /metrics`.
pub(super) async fn metrics(request: ApiRequest) -> HttpResult {
    request.no_query()?;
    let text = request.api.metrics.encode().map_err(|_| {
        ServiceError::from(Unavailable::Refused("metrics cannot be encoded".into()))
    })?;
    Ok(([(header::CONTENT_TYPE, super::metrics::CONTENT_TYPE)], text).into_response())
}

fn reasons(status: &Status, leaderless: Duration) -> Vec<String> {
    let mut reasons = Vec::new();
    if status.removed {
        reasons.push("this replica was removed from its cluster".to_owned());
    }
    if !status.initialized {
        let mut reason =
            "it has no data yet: it has not bootstrapped or joined its cluster".to_owned();
        if let Some(waiting_for) = &status.waiting_for {
            reason.push_str(&format!(" (waiting: {waiting_for})"));
        }
        reasons.push(reason);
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fake_log::status;

    #[test]
    fn a_bootstrap_that_waits_says_for_what() {
        let waiting_for = Some("replica 2 at b:7876 does not answer: no such host".to_owned());
        let empty = Status { initialized: false, waiting_for, ..status(1, &[]) };
        let reasons = reasons(&empty, Duration::ZERO);
        assert!(reasons[0].contains("no such host"), "{reasons:?}");
    }

    #[test]
    fn peers_that_are_no_members_are_named_until_they_are() {
        let mut apart = Status { non_members: vec![2, 3], ..status(1, &["a:8876"]) };
        let said = apart.peers_warning().expect("they are strangers");
        assert!(said.contains("replicas 2 and 3, which are no members"), "{said}");
        apart.members = status(1, &["a:8876", "b:8876", "c:8876"]).members;
        assert_eq!(apart.peers_warning(), None);
    }
}
