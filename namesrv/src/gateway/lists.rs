//! Lists of topics and brokers (206, 224, 304, 311 to 313, 901). Source: RocketMQ 5.3.3
//! `RouteInfoManager`, `TopicList`, `BrokerMemberGroup`.

use std::collections::BTreeSet;

use signpost_remoting::body::{BrokerMemberGroup, MemberGroupAnswer, TopicList, json};
use signpost_remoting::{RemotingCommand, request as code};

use super::cluster_info::addresses_of;
use super::done;
use crate::routes::{Name, RouteTables};

/// Bit 0 of `topicSysFlag`: the topic belongs to a unit.
const UNIT: u32 = 1;
/// Bit 1: the topic is subscribed to in a unit.
const UNIT_SUBSCRIPTION: u32 = 2;

fn topic_list<'t>(
    topics: impl IntoIterator<Item = &'t Name>,
    broker_addr: Option<String>,
) -> RemotingCommand {
    let topic_list = topics.into_iter().map(|topic| (**topic).into()).collect();
    done().with_body(TopicList { topic_list, broker_addr }.to_json())
}

/// Handles GET_BROKER_MEMBER_GROUP (901). It returns the brokers with this name. The answer repeats the cluster of the
/// request without a check.
pub(super) fn member_group(tables: &RouteTables, request: &RemotingCommand) -> RemotingCommand {
    let field = |name: &str| request.ext.get(name).unwrap_or_default().to_owned();
    let (cluster, broker_name) = (field("clusterName"), field("brokerName"));
    let broker_addrs = tables.broker(&broker_name).map(|row| addresses_of(row)).unwrap_or_default();
    let group = BrokerMemberGroup { broker_addrs, broker_name, cluster };
    done().with_body(json::legacy(&MemberGroupAnswer { group }))
}

/// Handles GET_ALL_TOPIC_LIST_FROM_NAMESERVER (206). It returns every topic.
pub(super) fn all_topics(tables: &RouteTables, _: &RemotingCommand) -> RemotingCommand {
    topic_list(tables.topics().map(|(topic, _)| topic), None)
}

/// Handles GET_TOPICS_BY_CLUSTER (224). It returns topics with queues on a broker of this cluster.
pub(super) fn topics_of_cluster(
    tables: &RouteTables,
    request: &RemotingCommand,
) -> RemotingCommand {
    let wanted = request.ext.get("cluster").unwrap_or_default();
    let names = tables.clusters().filter(|(cluster, _)| ***cluster == *wanted);
    let names = names.flat_map(|(_, names)| names);
    let topics: BTreeSet<&Name> = names.flat_map(|name| tables.topics_of(name)).collect();
    topic_list(topics, None)
}

/// Handles GET_SYSTEM_TOPIC_LIST_FROM_NS (304). It returns the names of clusters and brokers, which are also topics,
/// and the address of any broker, which knows the other system topics.
pub(super) fn system_topics(tables: &RouteTables, _: &RemotingCommand) -> RemotingCommand {
    let names = tables.clusters().flat_map(|(cluster, brokers)| brokers.chain([cluster]));
    let addresses = tables.brokers().flat_map(|(_, row)| row.addresses.values());
    let broker_addr = addresses.map(|slot| slot.address.to_string()).next();
    topic_list(BTreeSet::from_iter(names), broker_addr)
}

/// Handles GET_UNIT_TOPIC_LIST (311), GET_HAS_UNIT_SUB_TOPIC_LIST (312) and GET_HAS_UNIT_SUB_UNUNIT_TOPIC_LIST (313).
/// As in RocketMQ, the flag of one broker decides for the topic. Here it is always the first broker's.
pub(super) fn unit_topics(tables: &RouteTables, request: &RemotingCommand) -> RemotingCommand {
    let is_wanted = |flag: u32| match request.code {
        code::GET_UNIT_TOPIC_LIST => flag & UNIT != 0,
        code::GET_HAS_UNIT_SUB_TOPIC_LIST => flag & UNIT_SUBSCRIPTION != 0,
        _ => flag & (UNIT | UNIT_SUBSCRIPTION) == UNIT_SUBSCRIPTION,
    };
    let wanted = tables.topics().filter(|(_, row)| {
        row.queues.first().is_some_and(|(_, queue)| is_wanted(queue.queues.sys_flag))
    });
    topic_list(wanted.map(|(topic, _)| topic), None)
}
