//! `/v1/topics`: creates, changes and deletes topics in the routes and on their brokers, and lists them.

use std::collections::BTreeMap;

use signpost_api as types;
use tokio::time::Instant;

use super::names::{self, Checked, require};
use super::problem::{Excerpt, HttpResult};
use super::request::{ApiRequest, CallerRequest};
use crate::answers::{QueueChange, TopicChange, TopicChanged};

/// `PUT /v1/topics/{topic}`: creates or changes a topic on the brokers that the body names. Settings that it does
/// not name stay as they are.
pub(super) async fn put(mut request: CallerRequest<String>) -> HttpResult {
    names::topic("topic", &request.path)?;
    let (body, due) = request.json().await?;
    change(request, TopicChange::Put(queue_changes(body)?), due).await
}

/// `DELETE /v1/topics/{topic}`: deletes it everywhere.
pub(super) async fn delete(mut request: CallerRequest<String>) -> HttpResult {
    names::to_delete("topic", &request.path)?;
    let due = request.no_body().await?;
    change(request, TopicChange::Delete, due).await
}

async fn change(request: CallerRequest<String>, change: TopicChange, due: Instant) -> HttpResult {
    let is_deletion = change == TopicChange::Delete;
    let TopicChanged { index, missing, changed } =
        request.sender.change_topic(request.path, change, due).await?;
    let missing =
        missing.into_iter().map(|it| types::MissingBroker { broker: it.broker, reason: it.reason });
    let (missing_brokers, had_no_route) = (missing.collect(), is_deletion && changed == 0);
    Ok(request.api.answer(index, types::TopicChanged { index, missing_brokers, had_no_route }))
}

/// `GET /v1/topics`: all names.
pub(super) async fn list(request: ApiRequest) -> HttpResult {
    let (view, headers) = request.view().await?;
    let topics = view.tables.topics().map(|(topic, _)| topic.to_string()).collect();
    Ok(headers.json(types::TopicList { topics }))
}

/// The change on each broker. The body is refused whole, at its first wrong field.
pub(super) fn queue_changes(body: types::ChangeTopic) -> Checked<BTreeMap<String, QueueChange>> {
    require(!body.brokers.is_empty(), "brokers", "an object with at least one broker name")?;
    let change = |(name, settings): (String, types::TopicSettings)| {
        let types::TopicSettings { read_queue_nums, write_queue_nums, perm, topic_sys_flag, order } =
            settings;
        let field = format!("brokers.{}", Excerpt(&name));
        names::registered(&field, &name)?;
        let numbers = [read_queue_nums, write_queue_nums, perm, topic_sys_flag];
        names::queues(&field, numbers.map(Option::unwrap_or_default))?;
        let (read_queues, write_queues) = (read_queue_nums, write_queue_nums);
        let change =
            QueueChange { read_queues, write_queues, perm, sys_flag: topic_sys_flag, order };
        Ok((name, change))
    };
    body.brokers.into_iter().map(change).collect()
}
