//! Creates, lists and deletes topics.

use std::collections::BTreeMap;

use signpost_client::ReadMode;
use signpost_client::types::{Route, TopicChanged, TopicSettings};
use signpost_producer::MessageQueue;
use signpost_remoting::broker::CreateTopicHeader;
use signpost_remoting::message::{DEFAULT_TOPIC, MAX_TOPIC_BYTES, QUEUES_MAX};
use signpost_remoting::perm::{READ, WRITE};
use signpost_remoting::request;

use crate::brokers::{about_topic, command};
use crate::client::{Client, Names};
use crate::error::{Error, check_name};

impl Client {
    /// Creates a topic with this many queues on each master that does not have it. Where it exists, it stays as it is, so
    /// a program may call this at each start.
    ///
    /// # Errors
    /// There is no master, or one of them did not create it. Calling again is safe. A name cluster has the route
    /// then, and tells that master by itself; so the second call may succeed before the master has the topic.
    pub async fn create_topic(&self, topic: &str, queues: u32) -> Result<(), Error> {
        check_name("topic", topic, MAX_TOPIC_BYTES)?;
        if !(1..=QUEUES_MAX).contains(&queues) {
            return Err(Error::Invalid(format!("expected 1 to {QUEUES_MAX} queues, not {queues}")));
        }
        let mut masters = self.masters(ReadMode::Linearizable).await?;
        masters.retain(|_, address| address.is_some());
        if masters.is_empty() {
            return Err(Error::NoRoute(format!("no broker is registered that could hold {topic}")));
        }
        let route = self.route(topic, ReadMode::Linearizable).await?.unwrap_or_default();
        masters.retain(|name, _| route.queue_datas.iter().all(|data| data.broker_name != *name));
        if masters.is_empty() {
            return Ok(());
        }
        if let Names::Cluster(cluster) = &self.names {
            let settings = TopicSettings {
                read_queue_nums: Some(queues),
                write_queue_nums: Some(queues),
                ..TopicSettings::default()
            };
            let brokers = masters.into_keys().map(|name| (name, settings)).collect();
            return reached_all(cluster.change_topic(topic, brokers).await?.value);
        }
        let header = CreateTopicHeader {
            topic: topic.to_owned(),
            read_queue_nums: queues,
            write_queue_nums: queues,
            perm: READ | WRITE,
            ..CreateTopicHeader::default()
        };
        let ext = header.to_ext().with("defaultTopic", DEFAULT_TOPIC);
        let ext = ext.with("topicFilterType", "SINGLE_TAG");
        let brokers = self.brokers(None);
        for address in masters.values().flatten() {
            brokers.call(address, command(request::UPDATE_AND_CREATE_TOPIC, ext.clone())).await?;
        }
        Ok(())
    }

    /// Deletes a topic, on its brokers and in the name service.
    ///
    /// # Errors
    /// One of them did not delete it, or a broker has no master. Calling again is safe.
    pub async fn delete_topic(&self, topic: &str) -> Result<(), Error> {
        check_name("topic", topic, MAX_TOPIC_BYTES)?;
        let servers = match &self.names {
            Names::Cluster(cluster) => {
                return reached_all(cluster.remove_topic(topic).await?.value);
            }
            Names::Servers(servers) => servers,
        };
        let holders = servers.route(topic).await?.unwrap_or_default().broker_datas;
        // An absent master would register the topic again when it returns. So nothing is deleted unless each broker has one.
        if let Some(broker) = holders.iter().find(|broker| broker.master().is_none()) {
            return Err(Error::NoRoute(format!("broker {} has no master", broker.broker_name)));
        }
        let brokers = self.brokers(None);
        for address in holders.iter().filter_map(|broker| broker.master()) {
            brokers.call(address, about_topic(request::DELETE_TOPIC_IN_BROKER, topic)).await?;
        }
        servers.delete_topic(topic).await
    }

    /// The names of all topics, sorted.
    ///
    /// # Errors
    /// The name service does not answer.
    pub async fn topics(&self) -> Result<Vec<String>, Error> {
        let mut topics = match &self.names {
            Names::Cluster(cluster) => cluster.topics(ReadMode::Linearizable).await?.value.topics,
            Names::Servers(servers) => servers.topics().await?,
        };
        topics.sort();
        Ok(topics)
    }

    /// The queues of a topic that consumers read, by broker and number.
    ///
    /// # Errors
    /// The topic does not exist, or the name service does not answer.
    pub async fn queues(&self, topic: &str) -> Result<Vec<MessageQueue>, Error> {
        let route = self.route(topic, ReadMode::Linearizable).await?;
        let route = route.ok_or_else(|| Error::NoRoute(format!("there is no topic {topic}")))?;
        Ok(readable(topic, &route))
    }

    /// Each broker name, with the address of its master if it has one.
    pub(crate) async fn masters(
        &self,
        mode: ReadMode,
    ) -> Result<BTreeMap<String, Option<String>>, Error> {
        match &self.names {
            Names::Servers(servers) => servers.masters().await,
            Names::Cluster(cluster) => {
                let mut masters = BTreeMap::new();
                for one in cluster.brokers(mode).await?.value.brokers {
                    let master = masters.entry(one.name).or_default();
                    if one.id == 0 {
                        *master = Some(one.address);
                    }
                }
                Ok(masters)
            }
        }
    }
}

fn reached_all(changed: TopicChanged) -> Result<(), Error> {
    match changed.missing_brokers {
        missing if missing.is_empty() => Ok(()),
        missing => Err(Error::MissingBrokers(missing)),
    }
}

/// The readable queues of a route. As with stock consumers, those of a broker without a master count too, or the
/// members of a group would share out different lists (RocketMQ `topicRouteData2TopicSubscribeInfo`).
pub(crate) fn readable(topic: &str, route: &Route) -> Vec<MessageQueue> {
    let queues = route.readable_queues(QUEUES_MAX).map(|(broker, queue_id)| MessageQueue {
        topic: topic.to_owned(),
        broker_name: broker.to_owned(),
        queue_id,
    });
    queues.collect()
}
