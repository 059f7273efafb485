//! Lists of topics and brokers (206, 224, 304, 311 to 313, 901). Source: RocketMQ 5.3.3
//! `RouteInfoManager`, `TopicList`, `BrokerMemberGroup`.

use std::collections::BTreeSet;
use std::sync::Arc;

use signpost_remoting::RemotingCommand;
use signpost_remoting::body::{BrokerMemberGroup, MemberGroupAnswer, TopicList, json};

use super::reading::Needed::AllTopics;
use super::{Handled, Shared, done};
use crate::routes::{Name, Slot};

/// Bit 0 of `topicSysFlag`: the topic belongs to a unit.
const UNIT: u32 = 1;
/// Bit 1: the topic is subscribed to in a unit.
const UNIT_SUBSCRIPTION: u32 = 2;

fn topic_list<'t>(topics: impl IntoIterator<Item = &'t Name>) -> TopicList {
    let topic_list = topics.into_iter().map(|topic| (**topic).into()).collect();
    TopicList { topic_list, broker_addr: None }
}

fn answer(list: &TopicList) -> RemotingCommand {
    done().with_body(list.to_json())
}

/// Handles GET_BROKER_MEMBER_GROUP (901). It returns the brokers with this name. The answer repeats the cluster of the
/// request without a check.
pub(super) fn member_group(shared: &Arc<Shared>, request: RemotingCommand) -> Handled {
    shared.read(AllTopics, move |_, view| {
        let field = |name: &str| request.ext.get(name).unwrap_or_default().to_owned();
        let (cluster, broker_name) = (field("clusterName"), field("brokerName"));
        let addresses = view.tables.broker(&broker_name).into_iter().flat_map(|row| &row.addresses);
        let address = |(id, slot): (&u64, &Slot)| (id.cast_signed(), slot.address.to_string());
        let broker_addrs = addresses.map(address).collect();
        let group = BrokerMemberGroup { broker_addrs, broker_name, cluster };
        done().with_body(json::legacy(&MemberGroupAnswer { group }))
    })
}

/// Handles GET_ALL_TOPIC_LIST_FROM_NAMESERVER (206). It returns every topic.
pub(super) fn all_topics(shared: &Arc<Shared>, _: RemotingCommand) -> Handled {
    shared.read(AllTopics, |_, view| {
        answer(&topic_list(view.tables.topics().map(|(topic, _)| topic)))
    })
}

/// Handles GET_TOPICS_BY_CLUSTER (224). It returns topics with queues on a broker of this cluster.
pub(super) fn topics_of_cluster(shared: &Arc<Shared>, request: RemotingCommand) -> Handled {
    shared.read(AllTopics, move |_, view| {
        let wanted = request.ext.get("cluster").unwrap_or_default();
        let names = view.tables.clusters().filter(|(cluster, _)| ***cluster == *wanted);
        let names = names.flat_map(|(_, names)| names);
        let topics: BTreeSet<&Name> = names.flat_map(|name| view.tables.topics_of(name)).collect();
        answer(&topic_list(topics))
    })
}

/// Handles GET_SYSTEM_TOPIC_LIST_FROM_NS (304). It returns the names of clusters and brokers, which are also topics,
/// and the address of any broker, which knows the other system topics.
pub(super) fn system_topics(shared: &Arc<Shared>, _: RemotingCommand) -> Handled {
    shared.read(AllTopics, |_, view| {
        let mut names = BTreeSet::new();
        for (cluster, brokers) in view.tables.clusters() {
            names.insert(cluster);
            names.extend(brokers);
        }
        let addresses = view.tables.brokers().flat_map(|(_, row)| row.addresses.values());
        let broker_addr = addresses.map(|slot| slot.address.to_string()).next();
        answer(&TopicList { broker_addr, ..topic_list(names) })
    })
}

/// Handles GET_UNIT_TOPIC_LIST (311). It returns topics of a unit.
pub(super) fn unit_topics(shared: &Arc<Shared>, _: RemotingCommand) -> Handled {
    topics_with(shared, |flag| flag & UNIT != 0)
}

/// Handles GET_HAS_UNIT_SUB_TOPIC_LIST (312). It returns topics that are subscribed to in a unit.
pub(super) fn unit_subscription_topics(shared: &Arc<Shared>, _: RemotingCommand) -> Handled {
    topics_with(shared, |flag| flag & UNIT_SUBSCRIPTION != 0)
}

/// Handles GET_HAS_UNIT_SUB_UNUNIT_TOPIC_LIST (313). It returns topics that are subscribed to in a unit, but do not
/// belong to a unit themselves.
pub(super) fn unit_subscription_only_topics(shared: &Arc<Shared>, _: RemotingCommand) -> Handled {
    topics_with(shared, |flag| flag & (UNIT | UNIT_SUBSCRIPTION) == UNIT_SUBSCRIPTION)
}

/// As in RocketMQ, the flag of one broker decides for the topic. Here it is always the first broker's.
fn topics_with(shared: &Arc<Shared>, is_wanted: fn(u32) -> bool) -> Handled {
    shared.read(AllTopics, move |_, view| {
        let wanted = view.tables.topics().filter(|(_, row)| {
            row.queues.first().is_some_and(|(_, queue)| is_wanted(queue.queues.sys_flag))
        });
        answer(&topic_list(wanted.map(|(topic, _)| topic)))
    })
}
