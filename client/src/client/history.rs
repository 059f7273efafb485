//! What has changed, why a route is as it is, and drains. While access control is enforced, they need an administrator.

use std::time::Duration;

use hyper::Method;

use super::{CallResult, Client, ReadMode};
use crate::call::Request;
use crate::types::headers::encode_name;
use crate::types::{DrainChanged, DrainList, Events, Explanation, PutDrain};

/// Which changes [`Client::events`] asks for. A field that is `None` filters nothing.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct EventQuery {
    /// Asks for the earliest changes after this log index. `None` asks for the most recent changes.
    pub after: Option<u64>,
    /// With `after`: how long to wait if there are none yet.
    pub wait: Duration,
    /// How many at most.
    pub limit: Option<u64>,
    /// One of [`EVENT_KINDS`](crate::types::EVENT_KINDS).
    pub kind: Option<String>,
    /// Only changes that concern this topic.
    pub topic: Option<String>,
    /// Only changes of the brokers with this name.
    pub broker: Option<String>,
}

impl Client {
    /// `GET /v1/history`: changes of brokers, topics, KV configuration, access control and members.
    pub async fn events(&self, query: &EventQuery, mode: ReadMode) -> CallResult<Events> {
        let duration = query.wait.min(crate::DURATION_MAX);
        let wait = (!duration.is_zero()).then(|| format!("{}ms", duration.as_millis()));
        let request = mode
            .request("/v1/history")
            .by_admin()
            .optional("after", query.after)
            .optional("wait", wait)
            .optional("limit", query.limit)
            .optional("kind", query.kind.as_ref())
            .optional("topic", query.topic.as_ref())
            .optional("broker", query.broker.as_ref());
        let history_bound = request.history_bound || query.after.is_some();
        self.json(&Request { wait: duration, history_bound, ..request }).await
    }

    /// `GET /v1/explain/{topic}`: why it has no route, or why its route is as it is.
    pub async fn explain(&self, topic: &str, mode: ReadMode) -> CallResult<Explanation> {
        self.json(&mode.request(format!("/v1/explain/{}", encode_name(topic))).by_admin()).await
    }

    /// `GET /v1/drains`.
    pub async fn drains(&self, mode: ReadMode) -> CallResult<DrainList> {
        self.json(&mode.request("/v1/drains").by_admin()).await
    }

    /// `PUT /v1/drains/{broker}`: producers send nothing to this broker name for a while.
    ///
    /// # Errors
    /// 404: there is no such broker. 503 `refused`: it has the last writable queues of a topic, or queues of an ordered or static topic.
    pub async fn drain(&self, broker: &str, drain: &PutDrain) -> CallResult<DrainChanged> {
        self.json(&Request::admin_change(Method::PUT, drain_path(broker)).body(drain)).await
    }

    /// `DELETE /v1/drains/{broker}`: ends a drain before its time.
    pub async fn end_drain(&self, broker: &str) -> CallResult<DrainChanged> {
        self.json(&Request::admin_change(Method::DELETE, drain_path(broker))).await
    }
}

fn drain_path(broker: &str) -> String {
    format!("/v1/drains/{}", encode_name(broker))
}
