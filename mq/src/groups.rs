//! Consumer groups as their brokers see them: members and lag.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::future::join_all;
use futures_util::{StreamExt, TryStreamExt, stream};
use serde::de::IgnoredAny;
use serde_json::Value;
use signpost_client::ReadMode;
use signpost_client::types::Route;
use signpost_producer::MessageQueue;
use signpost_remoting::body::ConsumerConnections;
use signpost_remoting::body::group::AllGroups;
use signpost_remoting::body::stats::Progress;
use signpost_remoting::broker::ConsumerGroupHeader;
use signpost_remoting::{RemotingCommand, request, response};

use crate::brokers::{Brokers, about_group, command, offset_table};
use crate::client::Client;
use crate::error::{Error, check_group};

/// Groups that one broker is asked about at once.
const CONCURRENCY: usize = 16;

/// A consumer group, as the masters that were asked see it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct GroupStatus {
    /// Its name.
    pub group: String,
    /// The consumers that are connected now, by client id.
    pub members: Vec<GroupMember>,
    /// The topics that the members subscribe to, including the retry topic, each with its tags. `None` means an SQL filter.
    pub subscribed: BTreeMap<String, Option<String>>,
    /// Whether each member gets every message.
    pub is_broadcast: bool,
    /// The queues of the topics in which it has stored progress, sorted.
    pub queues: Vec<QueueLag>,
}

/// A consumer that is connected.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct GroupMember {
    /// Its id.
    pub client_id: String,
    /// Where it connects from, to one of the brokers.
    pub address: String,
}

/// How far a group is in a queue.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct QueueLag {
    /// The queue.
    pub queue: MessageQueue,
    /// The offset from which the group would go on.
    pub progress: i64,
    /// The offset that the queue's next message will have.
    pub end: i64,
}

impl QueueLag {
    /// The messages that the group has not passed yet, whatever their tags.
    #[must_use]
    pub fn lag(&self) -> u64 {
        u64::try_from(self.end.saturating_sub(self.progress)).unwrap_or(0)
    }
}

impl GroupStatus {
    /// The lag of all its queues.
    #[must_use]
    pub fn lag(&self) -> u64 {
        self.queues.iter().map(QueueLag::lag).fold(0, u64::saturating_add)
    }
}

impl Client {
    /// The consumer groups that have members or progress, sorted by name; or only the one that is named. The second
    /// list has an error for each broker that could not be asked, and one if routes could not be read: the first may then lack queues.
    ///
    /// It needs no quorum. So it misses a new broker if the replica that it asks does not know that broker yet.
    ///
    /// # Errors
    /// The name cannot be a group's, or the name service does not answer.
    pub async fn consumer_groups(
        &self,
        only: Option<&str>,
    ) -> Result<(Vec<GroupStatus>, Vec<Error>), Error> {
        only.map(check_group).transpose()?;
        let (masters, brokers) = (self.masters(ReadMode::Local).await?, self.brokers(None));
        let asked = masters.values().flatten().map(|at| groups_at(&brokers, at, only));
        let answers = join_all(asked).await;
        let (mut groups, mut errors) = (BTreeMap::<String, GroupStatus>::new(), Vec::new());
        for (name, _) in masters.iter().filter(|(_, address)| address.is_none()) {
            errors.push(Error::NoRoute(format!("broker {name} has no master")));
        }
        let mut answering = BTreeMap::new();
        let asked = masters.iter().filter_map(|(name, address)| Some((name, address.as_ref()?)));
        for (master, answer) in asked.zip(answers) {
            answering.extend(answer.is_ok().then_some(master));
            let parts = answer.map_err(|error| errors.push(error)).unwrap_or_default();
            for part in parts {
                let all = groups.entry(part.group.clone()).or_default();
                all.group = part.group;
                all.is_broadcast |= part.is_broadcast;
                all.members.extend(part.members);
                all.subscribed.extend(part.subscribed);
                all.queues.extend(part.queues);
            }
        }
        groups.retain(|_, all| !all.members.is_empty() || !all.queues.is_empty());
        let queues = groups.values().flat_map(|all| &all.queues);
        let topics = BTreeSet::from_iter(queues.map(|lag| lag.queue.topic.clone()));
        let routes = stream::iter(topics).map(|topic: String| async {
            let route = self.route(&topic, ReadMode::Local).await;
            route.map(|route| (topic, route.unwrap_or_default()))
        });
        let routes = routes.buffered(CONCURRENCY).try_collect().await;
        let routes = routes.map_err(|error| errors.push(error)).unwrap_or_default();
        for all in groups.values_mut() {
            for (topic, broker) in without_progress(all, &routes) {
                let Some(address) = answering.get(&broker) else { continue };
                match lags_at(&brokers, address, &all.group, Some(topic)).await {
                    Ok(queues) => all.queues.extend(queues),
                    Err(error) => {
                        answering.remove(&broker);
                        errors.push(error);
                    }
                }
            }
            all.members.sort_by(|a, b| a.client_id.cmp(&b.client_id));
            all.members.dedup_by(|a, b| a.client_id == b.client_id);
            all.queues.sort_by(|a, b| a.queue.cmp(&b.queue));
        }
        Ok((groups.into_values().collect(), errors))
    }
}

/// The group's topics, each with the brokers of its route where the group has no progress yet. Such a broker reports
/// a topic only if the request names it.
fn without_progress(
    group: &GroupStatus,
    routes: &BTreeMap<String, Route>,
) -> BTreeSet<(String, String)> {
    let pairs =
        group.queues.iter().map(|lag| (lag.queue.topic.clone(), lag.queue.broker_name.clone()));
    let known = BTreeSet::from_iter(pairs);
    let topics = BTreeSet::from_iter(known.iter().map(|(topic, _)| topic));
    let routed = topics.into_iter().flat_map(|topic| {
        let queues = routes.get(topic).into_iter().flat_map(|route| &route.queue_datas);
        queues.map(|queues| (topic.clone(), queues.broker_name.clone()))
    });
    routed.filter(|pair| !known.contains(pair)).collect()
}

async fn groups_at(
    brokers: &Brokers,
    address: &str,
    only: Option<&str>,
) -> Result<Vec<GroupStatus>, Error> {
    let names: BTreeSet<String> = match only {
        Some(group) => [group.to_owned()].into(),
        None => {
            let request = RemotingCommand::request(request::GET_ALL_SUBSCRIPTIONGROUP_CONFIG);
            let all: AllGroups<BTreeMap<String, IgnoredAny>> =
                brokers.json(address, request).await?;
            all.subscription_group_table.into_keys().collect()
        }
    };
    let each = stream::iter(names).map(|group| group_at(brokers, address, group));
    each.buffered(CONCURRENCY).try_collect().await
}

async fn group_at(brokers: &Brokers, address: &str, group: String) -> Result<GroupStatus, Error> {
    let request = about_group(request::GET_CONSUMER_CONNECTION_LIST, &group);
    let connections: ConsumerConnections<Value> = match brokers.json(address, request).await {
        Err(error) if error.code() == Some(response::CONSUMER_NOT_ONLINE) => Default::default(),
        other => other?,
    };
    let members = connections.connection_set.into_iter();
    let members =
        members.map(|one| GroupMember { client_id: one.client_id, address: one.client_addr });
    let queues = lags_at(brokers, address, &group, None).await?;
    let is_broadcast = connections.message_model == "BROADCASTING";
    let tags = |(topic, of): (_, Value)| {
        let expression = of["subString"].as_str().unwrap_or("*").to_owned();
        (topic, (of["expressionType"] != "SQL92").then_some(expression))
    };
    let subscribed = connections.subscription_table.into_iter().map(tags).collect();
    Ok(GroupStatus { group, members: members.collect(), subscribed, is_broadcast, queues })
}

/// The group's queues at one broker: those of one topic, or of all topics in which it has progress there.
async fn lags_at(
    brokers: &Brokers,
    address: &str,
    group: &str,
    topic: Option<String>,
) -> Result<Vec<QueueLag>, Error> {
    let header = ConsumerGroupHeader { consumer_group: group.to_owned(), topic }.to_ext();
    let stats = brokers.call(address, command(request::GET_CONSUME_STATS, header)).await?;
    let offsets = offset_table::<Progress>(&stats.body);
    let offsets = offsets.map_err(|problem| Error::malformed(address, problem))?;
    let queues = offsets.into_iter().map(|(queue, at)| QueueLag {
        queue,
        progress: at.consumer_offset,
        end: at.broker_offset,
    });
    Ok(queues.collect())
}
