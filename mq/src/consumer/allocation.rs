//! Which queues a member of a group reads. The functions are pure.
//!
//! Each member computes its own share, so all must compute alike, stock Java consumers included. Source: RocketMQ
//! `RebalanceImpl.rebalanceByTopic`, the classes in `client.consumer.rebalance`, and `ConsistentHashRouter`.

use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::sync::Arc;

use signpost_producer::MessageQueue;

/// Chooses a member's queues. It gets the member's client id, the ids of all members, and all queues of one topic.
/// Both lists are sorted as Java sorts them.
pub type AllocationFn = dyn Fn(&str, &[String], &[MessageQueue]) -> Vec<MessageQueue> + Send + Sync;

/// How the members of a group share the queues of a topic. All members must use the same.
#[derive(derive_more::Debug, Clone, Default)]
#[non_exhaustive]
pub enum Allocation {
    /// Each member gets a run of neighbouring queues (`AllocateMessageQueueAveragely`).
    #[default]
    Average,
    /// The queues are dealt out one by one (`AllocateMessageQueueAveragelyByCircle`).
    Circle,
    /// Few queues move when a member comes or goes, but the shares are uneven (`AllocateMessageQueueConsistentHash`).
    ConsistentHash {
        /// The points that each member has on the ring, at least 1. Java's default is 10.
        virtual_nodes: u16,
    },
    /// Only the queues of brokers that are named `room@…` with one of these rooms are read
    /// (`AllocateMessageQueueByMachineRoom`).
    MachineRoom(Vec<String>),
    /// A function decides, for the group's retry topic too. It stands for `AllocateMessageQueueByConfig` and others.
    Custom(#[debug(skip)] Arc<AllocationFn>),
}

impl Allocation {
    /// The share of member `me`. The lists may be in any order. An id that a broker lists twice counts twice, as in Java.
    pub(super) fn share(
        &self,
        me: &str,
        mut members: Vec<String>,
        mut queues: Vec<MessageQueue>,
    ) -> Vec<MessageQueue> {
        members.sort_by(|a, b| as_java(a, b));
        queues.sort_by(|a, b| {
            as_java(&a.broker_name, &b.broker_name).then(a.queue_id.cmp(&b.queue_id))
        });
        let Some(index) = members.iter().position(|id| id == me) else { return Vec::new() };
        let count = members.len();
        match self {
            Self::Average => {
                let (each, left) = (queues.len() / count, queues.len() % count);
                let start = index * each + index.min(left);
                queues.drain(start..start + each + usize::from(index < left)).collect()
            }
            Self::Circle => queues.into_iter().skip(index).step_by(count).collect(),
            Self::ConsistentHash { virtual_nodes } => {
                let ring = ring(&members, *virtual_nodes);
                queues.retain(|MessageQueue { topic, broker_name: broker, queue_id: id }| {
                    let at = hash(&format!(
                        "MessageQueue [topic={topic}, brokerName={broker}, queueId={id}]"
                    ));
                    ring.range(at..).chain(&ring).next().is_some_and(|(_, id)| *id == me)
                });
                queues
            }
            Self::MachineRoom(rooms) => {
                queues.retain(|queue| {
                    // Java's `split` drops empty parts at the end.
                    let parts: Vec<_> =
                        queue.broker_name.trim_end_matches('@').split('@').collect();
                    parts.len() == 2 && rooms.iter().any(|room| room == parts[0])
                });
                let each = queues.len() / count;
                let run = queues[index * each..][..each].iter();
                run.chain(queues.get(count * each + index)).cloned().collect()
            }
            Self::Custom(choose) => {
                let mut chosen = choose(me, &members, &queues);
                chosen.retain(|queue| queues.contains(queue));
                chosen
            }
        }
    }
}

/// Java compares texts by their UTF-16 units, which is not the order of their UTF-8 bytes.
fn as_java(a: &str, b: &str) -> Ordering {
    a.encode_utf16().cmp(b.encode_utf16())
}

fn ring(members: &[String], virtual_nodes: u16) -> BTreeMap<u32, &str> {
    let mut ring = BTreeMap::new();
    for same in members.chunk_by(|a, b| a == b) {
        for node in 0..same.len() * usize::from(virtual_nodes) {
            ring.insert(hash(&format!("{}-{node}", same[0])), same[0].as_str());
        }
    }
    ring
}

fn hash(text: &str) -> u32 {
    let [a, b, c, d, ..] = md5::compute(text).0;
    u32::from_be_bytes([a, b, c, d])
}

#[cfg(test)]
mod tests {
    use signpost_testkit::random::seeded;

    use super::*;

    fn queues(brokers: &[&str], each: u32) -> Vec<MessageQueue> {
        let queue = |broker: &str, queue_id| MessageQueue {
            topic: "T".into(),
            broker_name: broker.into(),
            queue_id,
        };
        brokers.iter().flat_map(|broker| (0..each).map(move |id| queue(broker, id))).collect()
    }

    fn stock() -> [Allocation; 4] {
        let hash = Allocation::ConsistentHash { virtual_nodes: 10 };
        [Allocation::Average, Allocation::Circle, hash, Allocation::MachineRoom(vec!["r".into()])]
    }

    /// The expected texts were printed by the classes of RocketMQ 5.5.0: for each queue, the member that has it.
    #[test]
    fn the_shares_are_those_of_stock_consumers() {
        let members = ["h@9", "h@10", "\u{ff5e}", "\u{1f600}", "H@1"].map(String::from);
        let queues = queues(&["r@b", "x@c", "r@a"], 11);
        let expected = [
            "111000000033333322222244444441111",
            "103241032410324103241041032410324",
            "432143014102233140434243323321104",
            "03333222241-----------44441111000",
        ];
        for (allocation, expected) in stock().iter().zip(expected) {
            let shares =
                members.each_ref().map(|me| allocation.share(me, members.to_vec(), queues.clone()));
            let owner = |queue| shares.iter().position(|share| share.contains(queue));
            let owners =
                queues.iter().map(|queue| owner(queue).map_or("-".into(), |at| at.to_string()));
            assert_eq!(owners.collect::<String>(), expected, "{allocation:?}");
        }
    }

    #[test]
    fn each_queue_has_one_member_whatever_order_each_is_told() {
        let mut random = seeded();
        for _ in 0..200 {
            let brokers = &["r@a", "r@b", "r@c"][..random.below(4)];
            let mut queues = queues(brokers, random.below(13) as u32);
            let all = queues.clone();
            let ids: Vec<_> = (0..=random.below(9)).map(|_| random.next().to_string()).collect();
            for allocation in stock() {
                let (mut members, mut shares) = (ids.clone(), Vec::new());
                for me in &ids {
                    members.sort_by_cached_key(|_| random.next());
                    queues.sort_by_cached_key(|_| random.next());
                    shares.push(allocation.share(me, members.clone(), queues.clone()));
                }
                let mut together = shares.concat();
                together.sort();
                assert_eq!(together, all, "{allocation:?}");
                let fair = all.len() / ids.len()..=all.len().div_ceil(ids.len());
                let is_even = shares.iter().all(|share| fair.contains(&share.len()));
                assert!(is_even || matches!(allocation, Allocation::ConsistentHash { .. }));
                assert_eq!(allocation.share("a stranger", members, all.clone()), []);
            }
        }
    }
}
