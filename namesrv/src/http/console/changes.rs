//! The stream of changes (server-sent events). An event holds only the log index: the page then loads itself again,
//! so that there is one way to render it and one check of its role.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::http::header;
use axum::response::{IntoResponse, Response};
use futures_util::stream::unfold;
use signpost_raft::machine::{Index, NodeId, Term};
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::{Instant, sleep};

use super::Console;
use super::layout::PageError;
use super::logins::Login;
use super::page_request::PageRequest;
use crate::access::Identity;
use crate::http::Api;
use crate::http::admission::CallRole;

/// The shortest time between two events, however many writes there are.
const LOOK_INTERVAL: Duration = Duration::from_millis(500);
/// The longest. Leases, alarms and other replicas change without a log entry, and a silent connection would be closed.
const QUIET_MAX: Duration = Duration::from_secs(3);

struct EventStream {
    api: Api,
    console: Arc<Console>,
    login: Option<Arc<Login>>,
    identity: Identity,
    role: CallRole,
    /// What the last event was about. `None` means that there was none yet.
    told: Option<(Index, Term, Option<NodeId>)>,
    _permit: OwnedSemaphorePermit,
}

pub(super) fn stream(request: &PageRequest) -> Result<Response, PageError> {
    let open = EventStream {
        api: Arc::clone(&request.api),
        console: Arc::clone(&request.console),
        login: request.login.clone(),
        identity: request.identity.clone(),
        role: request.role,
        told: None,
        _permit: request.console.streams.acquire()?,
    };
    let events = unfold(open, |mut open| async move {
        let event = open.next().await?;
        Some((Ok::<_, Infallible>(event), open))
    });
    Ok(([(header::CONTENT_TYPE, "text/event-stream")], Body::from_stream(events)).into_response())
}

impl EventStream {
    /// The next event. `None` means that the replica stops, or the visitor may not follow any more.
    async fn next(&mut self) -> Option<String> {
        let (service, begun) = (&self.api.service, Instant::now());
        loop {
            if self.told.is_some() {
                service.stop.run_until_cancelled(sleep(LOOK_INTERVAL)).await?;
            }
            let lasts = |login: &Arc<Login>| self.console.logins.lasts(&self.api, login);
            let may_follow = service.access.allows(&self.identity, &self.role.need(None));
            if !(may_follow && self.login.as_ref().is_none_or(lasts)) {
                return None;
            }
            let (index, status) = (service.reads().applied(), service.status());
            let now = Some((index, status.term, status.leader));
            if self.told != now || begun.elapsed() >= QUIET_MAX {
                self.told = now;
                return Some(format!("data: {index}\n\n"));
            }
        }
    }
}
