//! `/v1/routes`: routes, answered at once or when they change.

use std::slice;
use std::time::Duration;

use bytes::{BufMut, Bytes, BytesMut};
use itertools::Itertools as _;
use tokio::time::Instant;

use super::answer_headers::AnswerHeaders;
use super::names::{Checked, Query, require};
use super::problem::{HttpError, HttpResult};
use super::request::{ApiRequest, Deadline, read_options};
use super::{ApiState, names};
use crate::errors::{Missing, ServiceError};
use crate::reads::{RouteAnswers, WaitForChange};
use crate::routes::command::Topic;

/// The longest wait of a waiting read.
const WAIT_MAX_MS: u64 = 60_000;

/// `GET /v1/routes/{topic}`: one route. With `index` and `wait` it is answered when it has changed.
pub(super) async fn one(request: ApiRequest<String>) -> HttpResult {
    let (api, topic, deadline, query) = request.into_read();
    api.route(&deadline, topic, query.as_deref()).await
}

/// `GET /v1/routes?topics=a,b,c`: many routes at one index. A topic that does not exist is null.
pub(super) async fn many(request: ApiRequest) -> HttpResult {
    let (api, (), deadline, query) = request.into_read();
    let known = &["topics", "consistency", "min_index", "index", "wait"];
    let query = Query::parse(query.as_deref(), known)?;
    let topics = topics_of(&query, api.service.config.limits.topics_per_read)?;
    let (answers, headers) = api.routes(&deadline, &query, &topics).await?;
    Ok(headers.encoded_json(joined(&topics, &answers.routes)))
}

impl ApiState {
    /// The route of one topic.
    pub(super) async fn route(
        &self,
        deadline: &Deadline,
        topic: Topic,
        query: Option<&str>,
    ) -> HttpResult {
        names::registered("topic", &topic)?;
        let query = Query::parse(query, &["consistency", "min_index", "index", "wait"])?;
        let (answers, headers) = self.routes(deadline, &query, slice::from_ref(&topic)).await?;
        if let Some(Some(json)) = answers.routes.into_iter().next() {
            return Ok(headers.encoded_json(json));
        }
        let missing = Missing::Topic { topic, modified: answers.modified };
        Ok(headers.added_to(HttpError::from(ServiceError::NotFound(missing))))
    }

    async fn routes(
        &self,
        deadline: &Deadline,
        query: &Query<'_>,
        topics: &[Topic],
    ) -> HttpResult<(RouteAnswers, AnswerHeaders)> {
        let read = read_options(query, deadline)?;
        let (index, wait) = (query.number("index")?, query.text("wait"));
        let expected = "a duration such as 30s, because index is given";
        require(index.is_none() || wait.is_some(), "wait", expected)?;
        let expected = "the last index that you have seen, because wait is given";
        require(wait.is_none() || index.is_some(), "index", expected)?;
        let until = self.wait_until(wait, deadline)?;
        let wait = index.map(|index| WaitForChange { index, until });
        let answers = self.service.reads().routes(topics, &read, wait).await?;
        // A read that has waited is still linearizable: the tables have only become newer since its round.
        let mut headers = self.headers(answers.index, read.consistency);
        headers.modified = Some(answers.modified);
        Ok((answers, headers))
    }

    /// When a call with the parameter `wait=30s` stops waiting. Without that parameter it does not wait.
    pub(super) fn wait_until(&self, wait: Option<&str>, deadline: &Deadline) -> Checked<Instant> {
        let Some(wait) = wait else { return Ok(deadline.begun) };
        let wait_ms = names::duration_ms("wait", wait, WAIT_MAX_MS)?;
        let wait = Duration::from_millis(wait_ms);
        Ok(deadline.begun + deadline.asked.unwrap_or(wait).min(wait))
    }
}

/// The names in `topics=a,b,c`: sorted, each once.
fn topics_of(query: &Query<'_>, max: usize) -> Checked<Vec<Topic>> {
    let list = query.text("topics").unwrap_or_default();
    let fit = !list.is_empty() && list.split(',').count() <= max;
    require(fit, "topics", format_args!("1 to {max} topics with commas between: topics=a,b"))?;
    for topic in list.split(',') {
        names::registered("topics", topic)?;
    }
    Ok(list.split(',').sorted_unstable().dedup().map(str::to_owned).collect())
}

/// Joins routes that are already encoded as JSON into one body, `{"routes":{…}}`.
fn joined(topics: &[Topic], routes: &[Option<Bytes>]) -> Bytes {
    let parts = || topics.iter().zip(routes);
    let sizes =
        parts().map(|(topic, route)| topic.len() + 8 + route.as_ref().map_or(0, Bytes::len));
    let mut json = BytesMut::with_capacity(16 + sizes.sum::<usize>());
    json.put_slice(b"{\"routes\":{");
    for (at, (topic, route)) in parts().enumerate() {
        if at > 0 {
            json.put_u8(b',');
        }
        json.put_slice(serde_json::to_string(topic).expect("text").as_bytes());
        json.put_u8(b':');
        json.put_slice(route.as_deref().unwrap_or(b"null"));
    }
    json.put_slice(b"}}");
    json.freeze()
}
