//! `/v1/drains`: brokers to which producers send nothing for a while.

use signpost_api::{self as types, DRAIN_MS};

use super::names;
use super::problem::HttpResult;
use super::request::{ApiRequest, CallerRequest};
use crate::answers::milliseconds;
use crate::history::author;

/// `PUT /v1/drains/{broker}`: drains a broker name, or gives its drain another time and reason.
pub(super) async fn put(mut request: CallerRequest<String>) -> HttpResult {
    names::registered("broker", &request.path)?;
    let (types::PutDrain { for_ms, reason, force }, due) = request.json().await?;
    names::within("forMs", for_ms, *DRAIN_MS.start(), *DRAIN_MS.end())?;
    names::registered("reason", &reason)?;
    let index =
        request.sender.set_drain(request.path, Some((for_ms, reason)), force, due).await?.index;
    Ok(request.api.answer(index, types::DrainChanged { index, changed: true }))
}

/// `DELETE /v1/drains/{broker}`: ends a drain before its time. Succeeds also when there is none.
pub(super) async fn delete(mut request: CallerRequest<String>) -> HttpResult {
    names::registered("broker", &request.path)?;
    let due = request.no_body().await?;
    let written = request.sender.set_drain(request.path, None, false, due).await?;
    let body = types::DrainChanged { index: written.index, changed: written.changed > 0 };
    Ok(request.api.answer(written.index, body))
}

/// `GET /v1/drains`: all drains.
pub(super) async fn list(request: ApiRequest) -> HttpResult {
    let api = request.api.clone();
    let (view, headers) = request.view().await?;
    let drains = view.tables.drains().map(|(broker, drain)| types::DrainEntry {
        broker: broker.to_string(),
        index: drain.since,
        left_ms: milliseconds(api.service.drains.left(drain)),
        reason: drain.reason.clone(),
        by: author(&drain.caller),
    });
    Ok(headers.json(types::DrainList { drains: drains.collect() }))
}
