//! `/v1/history` and `/v1/explain`: what has changed, and why a route is as it is.

use std::time::Duration;

use signpost_api::EVENT_KINDS;
use tokio::time::{Instant, sleep};

use super::names::{self, Checked, Query, require};
use super::problem::HttpResult;
use super::request::{ApiRequest, read_options};
use crate::errors::{ServiceError, Unavailable};
use crate::history::{self, Filter};

/// How many events an answer has unless the caller says otherwise, and at most.
const LIMIT: u64 = 100;
const LIMIT_MAX: u64 = 1_000;
/// A call with `wait` checks for new events at most this often, however many writes there are.
const LOOK_INTERVAL: Duration = Duration::from_millis(50);

/// `GET /v1/history`: the last changes, or with `after` the next ones. With `wait` it is answered when there are any.
pub(super) async fn events(request: ApiRequest) -> HttpResult {
    let (api, (), deadline, query) = request.into_read();
    let known = &["consistency", "min_index", "after", "wait", "limit", "kind", "topic", "broker"];
    let query = Query::parse(query.as_deref(), known)?;
    let (read, filter) = (read_options(&query, &deadline)?, filter_of(&query)?);
    let (after, limit) = (query.number("after")?, query.number("limit")?.unwrap_or(LIMIT));
    names::within("limit", limit, 1, LIMIT_MAX)?;
    let wait = query.text("wait");
    require(wait.is_none() || after.is_some(), "after", "an index, because wait is given")?;
    let wait = api.wait_until(wait, &deadline)?;

    let reads = api.service.reads();
    let mut view = reads.view(None, &read).await?;
    let mut found = history::events(&view, filter, after, limit as usize);
    // A caller who has missed changes is told so at once.
    while found.events.is_empty() && after >= Some(found.floor) && Instant::now() < wait {
        sleep(LOOK_INTERVAL).await;
        match reads.reached(found.next + 1, wait).await {
            Ok(newer) => view = newer,
            Err(ServiceError::Unavailable(Unavailable::Behind { .. })) => break,
            Err(error) => return Err(error.into()),
        }
        found = history::events(&view, filter, Some(found.next), limit as usize);
    }
    Ok(api.headers(view.applied, read.consistency).json(found))
}

fn filter_of<'q>(query: &'q Query<'_>) -> Checked<Filter<'q>> {
    let name = |field| query.text(field).map(|name| names::registered(field, name).map(|()| name));
    let kind = query.text("kind");
    let is_known = kind.is_none_or(|kind| EVENT_KINDS.contains(&kind));
    require(is_known, "kind", format_args!("one of {}", EVENT_KINDS.join(", ")))?;
    Ok(Filter { kind, topic: name("topic").transpose()?, broker: name("broker").transpose()? })
}

/// `GET /v1/explain/{topic}`: why it has no route, or why its route is as it is.
pub(super) async fn explain(request: ApiRequest<String>) -> HttpResult {
    names::registered("topic", &request.path)?;
    let (topic, api) = (request.path.clone(), request.api.clone());
    let deadline = request.deadline.at;
    let (view, headers) = request.view().await?;
    Ok(headers.json(api.service.explain(&view.tables, &topic, deadline).await))
}
