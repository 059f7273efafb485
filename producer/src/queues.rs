//! Which queues of a route can be written, and which one is next. The functions are pure.
//!
//! A route with an order configuration (`broker:queues;…`) has exactly the queues that this configuration names, even
//! those of brokers without a master. So an order key keeps its queue while a broker is away. Sends to that queue fail
//! meanwhile, instead of going to another queue, where they could overtake earlier messages. Source: RocketMQ
//! `MQClientInstance.topicRouteData2TopicPublishInfo`, `TopicPublishInfo.selectOneMessageQueue`.

use std::sync::Arc;

use derive_more::Display;
use signpost_client::types::{QueueData, Route};
use signpost_remoting::body::route::order_entries;
use signpost_remoting::message::QUEUES_MAX;

/// One queue of a topic on one broker.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Display)]
#[display("{topic}@{broker_name}:{queue_id}")]
pub struct MessageQueue {
    /// The topic.
    pub topic: String,
    /// The broker's name.
    pub broker_name: String,
    /// Its number on that broker, from 0.
    pub queue_id: u32,
}

/// The writable queues of a topic.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct TopicQueues {
    brokers: Vec<BrokerQueues>,
}

/// A broker with its writable queues of the topic.
#[derive(Debug, Clone, PartialEq, Eq)]
struct BrokerQueues {
    broker_name: String,
    /// The address of its master. It is missing only with an order configuration.
    address: Option<Arc<str>>,
    count: u32,
}

impl BrokerQueues {
    fn has(&self, queue: &MessageQueue) -> bool {
        self.broker_name == queue.broker_name && queue.queue_id < self.count
    }

    fn queue(&self, topic: &str, queue_id: u32) -> MessageQueue {
        MessageQueue { topic: topic.to_owned(), broker_name: self.broker_name.clone(), queue_id }
    }
}

/// A queue that a message is sent to.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Destination {
    pub(crate) queue: MessageQueue,
    /// The address of its broker's master.
    pub(crate) address: Arc<str>,
}

impl TopicQueues {
    /// The queues of a topic's own route: the writable ones of brokers that have a master.
    #[must_use]
    pub fn of(route: &Route) -> Self {
        let ordered =
            route.order_topic_conf.as_deref().map(|conf| Self::of_order_conf(route, conf));
        ordered
            .filter(|queues| !queues.is_empty())
            .unwrap_or_else(|| Self::with(route, |data| data.write_queue_nums))
    }

    /// The queues that an order configuration names. Entries that cannot be read are left out.
    fn of_order_conf(route: &Route, conf: &str) -> Self {
        let broker = |(name, count): (&str, u32)| {
            let (broker_name, address) = (name.to_owned(), route.master_of(name).map(Arc::from));
            BrokerQueues { broker_name, address, count }
        };
        // Without a limit a typing error could cost much memory.
        let entries = order_entries(conf).filter(|(_, count)| (1..=QUEUES_MAX).contains(count));
        Self { brokers: entries.map(broker).collect() }
    }

    /// The queues of a topic that does not exist yet, from the default topic's route: as many as the broker will create
    /// when the first message arrives.
    #[must_use]
    pub fn of_default(route: &Route, queues: u32) -> Self {
        Self::with(route, |data| data.read_queue_nums.min(queues))
    }

    fn with(route: &Route, count: impl Fn(&QueueData) -> u32) -> Self {
        let mut datas: Vec<_> =
            route.queue_datas.iter().filter(|data| data.is_writable()).collect();
        datas.sort_by(|a, b| a.broker_name.cmp(&b.broker_name));
        let broker = |data: &&QueueData| {
            let address = Some(route.master_of(&data.broker_name)?.into());
            let (broker_name, count) = (data.broker_name.clone(), count(data));
            (count > 0).then_some(BrokerQueues { broker_name, address, count })
        };
        Self { brokers: datas.iter().filter_map(broker).collect() }
    }

    /// Returns the number of queues.
    #[must_use]
    pub fn len(&self) -> usize {
        self.brokers.iter().map(|broker| broker.count as usize).sum()
    }

    /// Returns whether the topic has no writable queue.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.brokers.is_empty()
    }

    /// All of them, as queues of `topic`.
    pub fn queues<'a>(&'a self, topic: &'a str) -> impl Iterator<Item = MessageQueue> + 'a {
        let queues = move |broker: &'a BrokerQueues| {
            (0..broker.count).map(move |queue_id| broker.queue(topic, queue_id))
        };
        self.brokers.iter().flat_map(queues)
    }

    /// Returns the queue at `index` in [`Self::queues`], and the address of its broker's master, if it has one.
    pub(crate) fn nth(
        &self,
        topic: &str,
        index: usize,
    ) -> Option<(MessageQueue, Option<Arc<str>>)> {
        let (broker, queue_id) = queue_at(self.brokers.iter(), index)?;
        Some((broker.queue(topic, queue_id), broker.address.clone()))
    }

    /// The index of a queue in [`Self::queues`]. It is computed, because a route may have too many queues to list.
    pub(crate) fn index_of(&self, queue: &MessageQueue) -> Option<usize> {
        let before = &self.brokers[..self.brokers.iter().position(|broker| broker.has(queue))?];
        Some(
            before.iter().map(|broker| broker.count as usize).sum::<usize>()
                + queue.queue_id as usize,
        )
    }

    /// That queue, if it is there and its broker has a master.
    pub(crate) fn find(&self, queue: &MessageQueue) -> Option<Destination> {
        let address = self.brokers.iter().find(|broker| broker.has(queue))?.address.clone()?;
        Some(Destination { queue: queue.clone(), address })
    }

    /// Picks a queue by round robin, for a message that may go to any queue. `position` is the round-robin counter.
    ///
    /// `avoid` lists the brokers at which this send has failed, oldest first. A broker that is not in the list is
    /// preferred. If all brokers are in it, any but the one that failed last is used. A sole broker is used again.
    pub(crate) fn pick(
        &self,
        topic: &str,
        position: usize,
        avoid: &[String],
    ) -> Option<Destination> {
        self.pick_among(topic, position, avoid, |_| true)
            .or_else(|| self.pick_if(topic, position, |_| true))
    }

    /// Works like [`Self::pick`], but uses only brokers that `is_good` accepts, and never the one that failed last. It
    /// returns None if no such broker exists.
    pub(crate) fn pick_among(
        &self,
        topic: &str,
        position: usize,
        avoid: &[String],
        is_good: impl Fn(&str) -> bool,
    ) -> Option<Destination> {
        let is_avoided = |name: &str| avoid.iter().any(|other| other == name);
        let has_just_failed = |name: &str| avoid.last().is_some_and(|last| last == name);
        self.pick_if(topic, position, |name| !is_avoided(name) && is_good(name)).or_else(|| {
            self.pick_if(topic, position, |name| !has_just_failed(name) && is_good(name))
        })
    }

    fn pick_if(
        &self,
        topic: &str,
        position: usize,
        is_usable: impl Fn(&str) -> bool,
    ) -> Option<Destination> {
        let with_master = self.brokers.iter().filter(|broker| broker.address.is_some());
        let usable = with_master.filter(|broker| is_usable(&broker.broker_name));
        let count: usize = usable.clone().map(|broker| broker.count as usize).sum();
        let (broker, queue_id) = queue_at(usable, position.checked_rem(count)?)?;
        Some(Destination { queue: broker.queue(topic, queue_id), address: broker.address.clone()? })
    }
}

/// The `index`th queue of these brokers.
fn queue_at<'a>(
    brokers: impl Iterator<Item = &'a BrokerQueues>,
    mut index: usize,
) -> Option<(&'a BrokerQueues, u32)> {
    for broker in brokers {
        match index.checked_sub(broker.count as usize) {
            Some(rest) => index = rest,
            None => return Some((broker, u32::try_from(index).ok()?)),
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;
    use signpost_testkit::name_cluster;

    /// Brokers as (name, ids with addresses, perm, read, write).
    type Row<'a> = (&'a str, &'a [(u64, &'a str)], u32, u32, u32);

    fn route(rows: &[Row<'_>]) -> Route {
        let brokers: Vec<_> = rows.iter().map(|(name, ..)| (*name, "")).collect();
        let mut route = name_cluster::route(&brokers);
        for (n, &(_, addresses, perm, read, write)) in rows.iter().enumerate() {
            let (broker, queues) = (&mut route.broker_datas[n], &mut route.queue_datas[n]);
            broker.broker_addrs = addresses.iter().map(|&(id, at)| (id, at.to_owned())).collect();
            (queues.perm, queues.read_queue_nums, queues.write_queue_nums) = (perm, read, write);
        }
        route
    }

    fn picks(queues: &TopicQueues, count: usize, avoid: &[&str]) -> Vec<String> {
        let avoid: Vec<_> = avoid.iter().map(|name| (*name).to_owned()).collect();
        let pick = |position| {
            let queue = queues.pick("t", position, &avoid).expect("some queue").queue;
            format!("{}{}", queue.broker_name, queue.queue_id)
        };
        (0..count).map(pick).collect()
    }

    #[test]
    fn only_writable_queues_of_masters_count_in_the_order_of_names() {
        let route = route(&[
            ("c", &[(0, "c:1")], 2, 9, 1),
            ("a", &[(0, "a:1"), (1, "a:2")], 6, 1, 2),
            ("read-only", &[(0, "r:1")], 4, 4, 4),
            ("slaves-only", &[(1, "s:1")], 6, 4, 4),
            ("none", &[(0, "n:1")], 6, 4, 0),
        ]);
        let queues = TopicQueues::of(&route);
        assert_eq!(queues.len(), 3);
        assert_eq!(picks(&queues, 7, &[]), ["a0", "a1", "c0", "a0", "a1", "c0", "a0"]);
        assert_eq!(&*queues.pick("t", 0, &[]).unwrap().address, "a:1");
        assert_eq!(queues.queues("t").count(), 3);
        assert!(TopicQueues::of(&Route::default()).pick("t", 0, &[]).is_none());
    }

    #[test]
    fn a_new_topic_gets_as_many_queues_as_the_broker_will_create() {
        let route = route(&[("a", &[(0, "a:1")], 7, 8, 8), ("b", &[(0, "b:1")], 7, 2, 8)]);
        assert_eq!(TopicQueues::of_default(&route, 4).len(), 6);
    }

    #[test]
    fn failed_brokers_are_avoided_while_there_are_others() {
        let row = |name| (name, &[(0, "x:1")][..], 6, 2, 2);
        let queues = TopicQueues::of(&route(&[row("a"), row("b"), row("c")]));
        assert_eq!(picks(&queues, 4, &["a"]), ["b0", "b1", "c0", "c1"]);
        assert_eq!(picks(&queues, 3, &["a", "b"]), ["c0", "c1", "c0"]);
        assert_eq!(picks(&queues, 4, &["a", "b", "c"]), ["a0", "a1", "b0", "b1"], "not the last");
        let one = TopicQueues::of(&route(&[row("a")]));
        assert_eq!(picks(&one, 2, &["a"]), ["a0", "a1"], "there is no other");
    }

    #[test]
    fn good_brokers_come_first_and_the_one_that_just_failed_is_none_of_them() {
        let row = |name| (name, &[(0, "x:1")][..], 6, 1, 1);
        let queues = TopicQueues::of(&route(&[row("a"), row("b"), row("c")]));
        let among = |avoid: &[&str], good: &str| {
            let avoid: Vec<_> = avoid.iter().map(|name| (*name).to_owned()).collect();
            let picked = queues.pick_among("t", 0, &avoid, |name| good.contains(name));
            picked.map(|picked| picked.queue.broker_name)
        };
        assert_eq!(among(&[], "bc"), Some("b".into()));
        assert_eq!(among(&["b"], "bc"), Some("c".into()));
        assert_eq!(among(&["b", "c"], "bc"), Some("b".into()));
        assert_eq!(among(&["b"], "b"), None);
    }

    #[test]
    fn an_order_configuration_keeps_its_queues_while_a_broker_is_away() {
        let mut route = route(&[("a", &[(0, "a:1")], 6, 8, 8), ("b", &[(1, "b:2")], 6, 8, 8)]);
        route.order_topic_conf = Some("b:2:;broken;x:0;c:99999999999; a:1;".into());
        let queues = TopicQueues::of(&route);
        let all: Vec<_> = queues.queues("t").map(|queue| queue.to_string()).collect();
        assert_eq!(all, ["t@b:0", "t@b:1", "t@a:0"]);
        let queue = |broker: &str, queue_id| {
            let (topic, broker_name) = ("t".to_owned(), broker.to_owned());
            MessageQueue { topic, broker_name, queue_id }
        };
        assert_eq!(queues.nth("t", 1), Some((queue("b", 1), None)), "it has no master now");
        assert_eq!(queues.nth("t", 2), Some((queue("a", 0), Some("a:1".into()))));
        assert_eq!(queues.nth("t", 3), None);
        assert_eq!(queues.find(&queue("a", 0)).map(|found| found.address), Some("a:1".into()));
        assert_eq!(queues.find(&queue("b", 0)), None, "it has no master now");
        assert_eq!(queues.find(&queue("a", 1)), None);
        assert_eq!(picks(&queues, 2, &[]), ["a0", "a0"], "others are sent where they can be");
    }
}
