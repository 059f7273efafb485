//! How far consumer groups are behind, as brokers tell it: GET_BROKER_CONSUME_STATS (317).
//!
//! A broker reads its files to answer that. So a replica asks each broker at most once in [`KEPT_FOR`], however many
//! people look, and only where it may call it (`holders`).

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use serde::Deserialize;
use signpost_raft::blocking::{LARGE_BYTES, run_blocking_if};
use signpost_remoting::body::stats::{self, OffsetTable, Progress};
use signpost_remoting::broker::BrokerConsumeStatsHeader;
use signpost_remoting::{RemotingCommand, request};
use tokio::time::{Instant, timeout_at};

use super::holders::Reach;
use super::locked::refusal;
use crate::errors::ServiceError;
use crate::routes::RouteTables;
use crate::service::NameService;

/// How many brokers are asked at once.
pub(crate) const BROKERS_MAX: usize = 20;
/// How many pairs of group and topic are kept of one broker: those that are furthest behind.
pub(crate) const ROWS_MAX: usize = 2_000;
/// How long an answer is used.
const KEPT_FOR: Duration = Duration::from_secs(5);
/// How long a broker has to answer.
const PATIENCE: Duration = Duration::from_secs(2);
/// No larger answer is read. This is enough for about 40,000 queues.
const BODY_BYTES_MAX: usize = 8 << 20;
/// Names and remarks are cut to this many characters.
const TEXT_CHARS_MAX: usize = 512;

/// The lag of one consumer group in one topic, on one broker.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct GroupLag {
    pub(crate) group: String,
    pub(crate) topic: String,
    /// The messages that it has not consumed yet.
    pub(crate) messages: u64,
}

/// The lags that a broker has reported, or why there are none.
pub(crate) type BrokerLags = Arc<Result<Vec<GroupLag>, String>>;

/// The last answers, by broker name. The lock is held while brokers are asked.
pub(super) type RecentLags = tokio::sync::Mutex<BTreeMap<String, (Instant, BrokerLags)>>;

impl NameService {
    /// The lags that the masters of the first [`BROKERS_MAX`] of these names report, in the same order.
    ///
    /// # Errors
    /// Other callers held the lock until the deadline.
    pub(crate) async fn lags(
        &self,
        tables: &RouteTables,
        brokers: &[&str],
        deadline: Instant,
    ) -> Result<Vec<BrokerLags>, ServiceError> {
        let recent = timeout_at(deadline, self.topics.lags.lock()).await;
        let mut recent = recent.map_err(|_| ServiceError::overloaded("questions to brokers"))?;
        recent.retain(|_, (at, _)| at.elapsed() < KEPT_FOR);
        let brokers = &brokers[..brokers.len().min(BROKERS_MAX)];
        let missing: Vec<&str> =
            brokers.iter().copied().filter(|name| !recent.contains_key(*name)).collect();
        // These entries stay if the caller disconnects, so the rate limit still holds.
        let unanswered = Arc::new(Err("it has just been asked; look again in a moment".to_owned()));
        for name in &missing {
            recent.insert((*name).to_owned(), (Instant::now(), Arc::clone(&unanswered)));
        }
        let answers = join_all(missing.iter().map(|name| self.ask_for_lags(tables, name))).await;
        for (name, answer) in missing.into_iter().zip(answers) {
            recent.insert(name.to_owned(), (Instant::now(), Arc::new(answer)));
        }
        Ok(brokers.iter().map(|name| Arc::clone(&recent[*name].1)).collect())
    }

    async fn ask_for_lags(
        &self,
        tables: &RouteTables,
        name: &str,
    ) -> Result<Vec<GroupLag>, String> {
        let address = match self.reach(tables, name).await {
            Reach::Calls(address) => address.to_string(),
            Reach::Asks(why) | Reach::Closed(why) => return Err(why),
            Reach::Away => return Err("it has no master now".to_owned()),
        };
        let header = BrokerConsumeStatsHeader { is_order: false };
        let command = RemotingCommand::request(request::GET_BROKER_CONSUME_STATS);
        let client = self.topics.client.signing_with(self.access.secrets.brokers_key());
        let answer = client.invoke(&address, command.with_ext(header.to_ext()), PATIENCE).await;
        let answer = answer
            .map_err(|error| format!("it does not answer at {address}: {}", error.cause()))?;
        if let Some(why) = refusal(&answer) {
            return Err(cut(&why));
        }
        run_blocking_if(answer.body.len() >= LARGE_BYTES, || read(&answer.body))
    }
}

/// RocketMQ's `ConsumeStatsList`.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct AllGroups {
    consume_stats_list: Vec<BTreeMap<String, Vec<OffsetTable<Progress>>>>,
}

/// Reads the body of an answer. The group that is furthest behind comes first.
fn read(body: &[u8]) -> Result<Vec<GroupLag>, String> {
    if body.len() > BODY_BYTES_MAX {
        return Err(format!(
            "its answer has more than {BODY_BYTES_MAX} bytes: ask it with mqadmin"
        ));
    }
    let all: AllGroups = stats::from_body(body)
        .map_err(|error| format!("its answer cannot be read: {}", cut(&error.to_string())))?;
    let mut lags = Vec::new();
    for (group, topics) in all.consume_stats_list.iter().flatten() {
        for OffsetTable { offset_table } in topics {
            let Some((queue, _)) = offset_table.first() else { continue };
            // After a broker has lost messages, a group may be ahead of it.
            let behind = |of: &Progress| {
                u64::try_from(of.broker_offset.saturating_sub(of.consumer_offset)).unwrap_or(0)
            };
            let offsets = offset_table.iter().map(|(_, progress)| progress);
            lags.push((offsets.map(behind).fold(0, u64::saturating_add), &**group, &*queue.topic));
        }
    }
    lags.sort_by_key(|(messages, ..)| std::cmp::Reverse(*messages));
    let row =
        |(messages, group, topic)| GroupLag { group: cut(group), topic: cut(topic), messages };
    Ok(lags.into_iter().take(ROWS_MAX).map(row).collect())
}

fn cut(text: &str) -> String {
    text.chars().take(TEXT_CHARS_MAX).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn queue(topic: &str, id: u32, broker: i64, consumer: i64) -> String {
        let key = format!(r#"{{"brokerName":"a","queueId":{id},"topic":"{topic}"}}"#);
        format!(
            r#"{key}:{{"brokerOffset":{broker},"consumerOffset":{consumer},"lastTimestamp":1}}"#
        )
    }

    #[test]
    fn queues_are_added_up_by_group_and_topic() {
        let table = |queues: &str| format!(r#"{{"consumeTps":0.5,"offsetTable":{{{queues}}}}}"#);
        let orders = [queue("orders", 0, 9, 2), queue("orders", 1, 3, 8), queue("orders", 2, 1, 0)];
        let (orders, odd) = (table(&orders.join(",")), table(&queue(r#"}:\"{"#, 0, 20, 0)));
        let groups = format!(r#"{{"idle":[]}},{{"offsetTable":[{orders},{},{odd}]}}"#, table(""));
        let body = format!(r#"{{"consumeStatsList":[{groups}],"totalDiff":23}}"#);
        let lags = read(body.as_bytes()).expect("as RocketMQ writes it");
        let lags: Vec<_> = lags.iter().map(|of| (&*of.group, &*of.topic, of.messages)).collect();
        assert_eq!(lags, [("offsetTable", "}:\"{", 20), ("offsetTable", "orders", 8)]);
        for end in 0..body.len() {
            read(&body.as_bytes()[..end]).expect_err("it is cut off");
        }
    }

    #[test]
    fn what_a_broker_tells_is_bounded() {
        let topic = |n| format!(r#"{{"offsetTable":{{{}}}}}"#, queue(&format!("t{n}"), 0, n, 0));
        let topics: Vec<String> = (1..=ROWS_MAX as i64 + 5).map(topic).collect();
        let body = format!(r#"{{"consumeStatsList":[{{"g":[{}]}}]}}"#, topics.join(","));
        let lags = read(body.as_bytes()).expect("well-formed");
        assert_eq!((lags.len(), lags[ROWS_MAX - 1].messages), (ROWS_MAX, 6));
        let refused = read(&vec![b' '; BODY_BYTES_MAX + 1]).expect_err("too large");
        assert!(refused.contains("more than"), "{refused}");
    }
}
