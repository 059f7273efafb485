//! The stream of changes (server-sent events). An event holds only the log index: the page then loads itself again,
//! so that there is one way to render it and one check of its role.

use std::time::Duration;

use axum::body::Body;
use axum::response::{IntoResponse, Response};
use futures_util::stream::unfold;
use signpost_raft::machine::{Index, NodeId, Term};
use tokio::time::{Instant, sleep};

use super::layout::PageResult;
use super::page_request::PageRequest;

/// The shortest time between two events, however many writes there are.
const LOOK_INTERVAL: Duration = Duration::from_millis(500);
/// The longest time between two events. Leases, alarms and other replicas change without a log entry, and a silent
/// connection would be closed.
const QUIET_MAX: Duration = Duration::from_secs(3);

/// What an event is about: the log index, the term and the leader.
type Position = (Index, Term, Option<NodeId>);

pub(super) fn stream(request: PageRequest) -> PageResult<Response> {
    let permit = request.console.streams.acquire()?;
    let events = unfold((request, permit, None), |(request, permit, last)| async move {
        let now = next_event(&request, last).await?;
        Some((Ok::<_, !>(format!("data: {}\n\n", now.0)), (request, permit, Some(now))))
    });
    // Without the second header, nginx holds the events back until its buffer is full.
    let headers = [("content-type", "text/event-stream"), ("x-accel-buffering", "no")];
    Ok((headers, Body::from_stream(events)).into_response())
}

/// Waits for the event after `last`. `None` means that the replica stops, or the visitor may not follow any more.
async fn next_event(request: &PageRequest, last: Option<Position>) -> Option<Position> {
    let PageRequest { api, console, login, identity, role, .. } = request;
    let (service, begun) = (&api.service, Instant::now());
    loop {
        if last.is_some() {
            service.stop.run_until_cancelled(sleep(LOOK_INTERVAL)).await?;
        }
        let may_follow = service.access.allows(identity, &role.need(None));
        if !(may_follow && login.as_ref().is_none_or(|login| console.logins.lasts(api, login))) {
            return None;
        }
        let (index, status) = (service.published.applied(), service.status());
        let now = (index, status.term, status.leader);
        if last != Some(now) || begun.elapsed() >= QUIET_MAX {
            return Some(now);
        }
    }
}
