//! A topic that is extended to another broker keeps its attribute `message.type`.
//!
//! A RocketMQ 5 proxy asks any one of a topic's brokers for that type, and refuses messages of another type. The routes do
//! not have it, so it is read from the brokers that have the topic: GET_TOPIC_CONFIG (351).

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::join_all;
use serde::Deserialize;
use signpost_remoting::broker::TopicHeader;
use signpost_remoting::request;
use signpost_remoting::response::{REQUEST_CODE_NOT_SUPPORTED, SUCCESS, TOPIC_NOT_EXIST};
use tokio::time::{Instant, timeout_at};

use super::holders::{Reach, master_has};
use super::locked::LockedTopic;
use crate::routes::RouteTables;
use crate::routes::command::BrokerName;

/// At most this many brokers are asked, and they have this long to answer.
const BROKERS_MAX: usize = 4;
const PATIENCE: Duration = Duration::from_secs(1);
/// No larger answer is read, and no longer type is copied.
const BODY_BYTES_MAX: usize = 64 << 10;
const TYPE_BYTES_MAX: usize = 32;
const UNREAD: &str = "it has got no message type, because the topic's other brokers have not told it; the rest is done. \
                      If the topic has a type, set it there with `mqadmin updateTopic -a +message.type=TYPE`";

/// What a change does about the type, by broker. The error tells the caller that the type could not be read.
pub(super) type MessageTypes = BTreeMap<BrokerName, Result<String, String>>;

impl LockedTopic<'_> {
    /// The type that each of these brokers is to give the topic. A broker that has the topic already keeps its own.
    pub(super) async fn message_types(
        &self,
        tables: &RouteTables,
        names: Vec<&BrokerName>,
    ) -> MessageTypes {
        let has_topic = |name: &str| master_has(tables, name, self.topic);
        let is_new = |name: &str| !has_topic(name) && tables.queue(self.topic, name).is_none();
        let mut copied = None;
        if names.iter().any(|name| is_new(name)) {
            let routed = tables.topic(self.topic).into_iter().flat_map(|row| &row.queues);
            let sources = routed.map(|(name, _)| name.to_string()).filter(|name| has_topic(name));
            copied = self.read_type(tables, sources.take(BROKERS_MAX)).await.transpose();
        }
        let of_broker = |name: &BrokerName| {
            // This change replaces an unconfirmed one, which has routed the topic there already.
            let pending = self.left.get(name).and_then(|todo| todo.put.clone()?.message_type);
            let pending = pending.filter(|_| !has_topic(name)).map(Ok);
            Some((name.clone(), pending.or(copied.clone().filter(|_| is_new(name)))?))
        };
        names.into_iter().filter_map(of_broker).collect()
    }

    /// The type that one of these brokers reports. Fails if some can be called, and none of them answers.
    async fn read_type(
        &self,
        tables: &RouteTables,
        sources: impl Iterator<Item = BrokerName>,
    ) -> Result<Option<String>, String> {
        // Most of the caller's time is left for the change itself.
        let now = Instant::now();
        let until = now + PATIENCE.min(self.deadline.saturating_duration_since(now) / 4);
        let ask = |name: BrokerName| async move {
            let broker = match timeout_at(until, self.service.reach(tables, &name)).await {
                Ok(Reach::Calls(broker)) => broker,
                Ok(_) => return None,
                Err(_) => return Some(None),
            };
            let ext = TopicHeader { topic: self.topic.clone() }.to_ext();
            let answer = self.call(&name, broker, request::GET_TOPIC_CONFIG, 0, ext, until).await;
            // Brokers of 4.9 do not support this request, and know no types.
            let codes = [SUCCESS, TOPIC_NOT_EXIST, REQUEST_CODE_NOT_SUPPORTED];
            Some(answer.ok().filter(|answer| codes.contains(&answer.code)))
        };
        let asked = Vec::from_iter(join_all(sources.map(ask)).await.into_iter().flatten());
        if !asked.is_empty() && asked.iter().all(Option::is_none) {
            return Err(UNREAD.to_owned());
        }
        Ok(asked.iter().flatten().find_map(|answer| type_in(&answer.body)))
    }
}

/// The type in a broker's answer, if it is a single word. Anything else could set further attributes.
fn type_in(body: &[u8]) -> Option<String> {
    #[derive(Deserialize)]
    struct Config {
        attributes: BTreeMap<String, String>,
    }
    let body = Some(body).filter(|body| body.len() <= BODY_BYTES_MAX)?;
    let mut config: Config = signpost_remoting::body::json::parse(body).ok()?;
    config.attributes.remove("message.type").filter(|name| {
        (1..=TYPE_BYTES_MAX).contains(&name.len())
            && name.bytes().all(|byte| byte.is_ascii_uppercase() || byte == b'_')
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_single_word_is_a_type() {
        let of = |name: &str| {
            let body =
                format!(r#"{{"attributes":{{"message.type":"{name}"}},"mappingDetail":{{0:1}}}}"#);
            type_in(body.as_bytes())
        };
        assert_eq!(of("FIFO").as_deref(), Some("FIFO"));
        for wrong in ["", "FIFO,+reserve.time=1", &"A".repeat(TYPE_BYTES_MAX + 1)] {
            assert_eq!(of(wrong), None, "{wrong}");
        }
        assert_eq!([type_in(b""), type_in(br#"{"attributes":{}}"#)], [None, None]);
    }
}
