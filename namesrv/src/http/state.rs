//! What all handlers share, and the answers that they give.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use axum::response::Response;
use serde::Serialize;
use signpost_api::Written;
use signpost_raft::machine::Index;
use tokio::time::Instant;

use super::answer_headers::AnswerHeaders;
use super::body::BodyBudget;
use super::metrics::Metrics;
use super::token::AdminToken;
use crate::config::NodeConfig;
use crate::mutex::lock;
use crate::reads::Consistency;
use crate::service::NameService;

/// What the handlers share.
pub(super) struct ApiState {
    pub(super) service: Arc<NameService>,
    pub(super) config: NodeConfig,
    pub(super) token: AdminToken,
    pub(super) metrics: Metrics,
    pub(super) bodies: BodyBudget,
    pub(super) leaderless: Leaderless,
    /// The paths that anyone may call. They are served in plain text even on a port that otherwise requires TLS. A
    /// replica serves them even before it has caught up.
    pub(super) for_anyone: Vec<&'static str>,
}

pub(super) type Api = Arc<ApiState>;

impl ApiState {
    /// The answer to a write that took effect at `index`.
    pub(super) fn answer(&self, index: Index, body: impl Serialize) -> Response {
        self.headers(index, Consistency::Linearizable).json(body)
    }

    /// Like [`Self::answer`], but for a write that returns nothing but its index.
    pub(super) fn written(&self, index: Index) -> Response {
        self.answer(index, Written { index })
    }

    /// An answer that was not read from the tables.
    pub(super) fn status_answer(&self, body: impl Serialize) -> Response {
        self.status_headers().json(body)
    }

    /// What this replica knows at the moment.
    pub(super) fn status_headers(&self) -> AnswerHeaders {
        self.headers(self.service.reads().applied(), Consistency::Local)
    }

    pub(super) fn headers(&self, index: Index, consistency: Consistency) -> AnswerHeaders {
        AnswerHeaders { freshness: self.service.freshness(index), consistency, modified: None }
    }
}

/// The time since which no leader has been known, as far as the probes have noticed.
#[derive(Debug)]
pub(super) struct Leaderless(Mutex<Option<Instant>>);

impl Leaderless {
    /// A replica knows no leader when it starts.
    pub(super) fn since_now() -> Self {
        Self(Mutex::new(Some(Instant::now())))
    }

    /// How long it has lasted, if it still does.
    pub(super) fn lasts(&self, leader_known: bool, now: Instant) -> Duration {
        let mut since = lock(&self.0);
        if leader_known {
            *since = None;
            return Duration::ZERO;
        }
        now.saturating_duration_since(*since.get_or_insert(now))
    }
}
