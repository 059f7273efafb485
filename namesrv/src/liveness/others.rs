//! What the other replicas have said about brokers' connections to them. The functions are pure.
//!
//! A broker may have a connection to only one replica, for example through a load balancer, and that replica may end
//! before the broker does. Then the other replicas must know which brokers to ask about, and where they may dial
//! them.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use serde::{Deserialize, Serialize};
use signpost_raft::machine::{Index, NodeId};

use crate::routes::command::BrokerKey;

/// A cursor into the numbered changes of one replica's connections. Another replica sends it to get only later changes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ChangeCursor {
    /// Identifies the process of that replica. After a restart it has other connections, and the numbers start again.
    pub(crate) process: u64,
    /// The changes up to this number are known.
    pub(crate) change: u64,
}

/// A broker that has connected to a replica. Sent between replicas.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ConnectedBroker {
    pub(crate) key: BrokerKey,
    /// The latest epoch that it has renewed there.
    pub(crate) epoch: Index,
    /// The host where it listens, if known.
    pub(crate) listen_host: Option<IpAddr>,
}

/// The brokers that have connected to a replica after some cursor. Sent between replicas.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Connected {
    pub(crate) upto: ChangeCursor,
    pub(crate) brokers: Vec<ConnectedBroker>,
}

/// The connections of brokers to all other replicas, as far as they are known here.
#[derive(Debug, Default)]
pub(crate) struct OtherReplicas {
    replicas: BTreeMap<NodeId, OtherReplica>,
    /// Brokers that may have lost a connection to another replica since the leader was told last.
    unreported: BTreeSet<BrokerKey>,
}

#[derive(Debug, Default)]
struct OtherReplica {
    known: ChangeCursor,
    is_silent: bool,
    brokers: BTreeMap<BrokerKey, KnownBroker>,
}

#[derive(Debug, Clone, Copy)]
struct KnownBroker {
    epoch: Index,
    listen_host: Option<IpAddr>,
    /// The process of the replica that it had connected to.
    process: u64,
}

impl OtherReplica {
    /// Whether the connection has ended with the process of the replica, or may have.
    fn has_lost(&self, told: &KnownBroker) -> bool {
        self.is_silent || told.process != self.known.process
    }
}

impl OtherReplicas {
    /// Whether `replica` has answered the latest round of questions.
    pub(crate) fn answers(&self, replica: NodeId) -> bool {
        self.replicas.get(&replica).is_some_and(|of| !of.is_silent)
    }

    /// The cursor up to which the connections to `replica` are known here.
    pub(crate) fn cursor(&self, replica: NodeId) -> ChangeCursor {
        self.replicas.get(&replica).map(|of| of.known).unwrap_or_default()
    }

    /// Records the answers to one round of questions. A replica without an answer is silent, or no longer a member.
    pub(crate) fn record_answers(&mut self, answers: BTreeMap<NodeId, Connected>) {
        for (replica, of) in &mut self.replicas {
            if !of.is_silent && !answers.contains_key(replica) {
                of.is_silent = true;
                self.unreported.extend(of.brokers.keys().cloned());
            }
        }
        for (replica, Connected { upto, brokers }) in answers {
            let of = self.replicas.entry(replica).or_default();
            if of.known.process != upto.process {
                self.unreported.extend(of.brokers.keys().cloned());
            }
            (of.known, of.is_silent) = (upto, false);
            for ConnectedBroker { key, epoch, listen_host } in brokers {
                of.brokers.insert(key, KnownBroker { epoch, listen_host, process: upto.process });
            }
        }
    }

    /// The host where the process of this epoch listens, if another replica knows it.
    pub(crate) fn listen_host(&self, key: &BrokerKey, epoch: Index) -> Option<IpAddr> {
        let told = self.replicas.values().filter_map(|of| of.brokers.get(key));
        told.filter(|told| told.epoch >= epoch).find_map(|told| told.listen_host)
    }

    /// Whether another replica says that this broker listens at this host.
    pub(crate) fn is_listen_host(&self, key: &BrokerKey, host: IpAddr) -> bool {
        let mut told = self.replicas.values().filter_map(|of| of.brokers.get(key));
        told.any(|told| told.listen_host == Some(host))
    }

    /// Whether the leader may have to be told of a broker.
    pub(crate) fn has_unreported(&self) -> bool {
        !self.unreported.is_empty()
    }

    /// Takes brokers that the leader was not told of, at most `max`, with the epochs that they had renewed. They had
    /// a connection to a replica that has ended or does not answer, and have none here. Whether they have a
    /// connection to yet another replica is not known here: the leader asks.
    pub(crate) fn take_unreported(
        &mut self,
        max: usize,
        is_connected_here: impl Fn(&BrokerKey) -> bool,
    ) -> Vec<(BrokerKey, Index)> {
        let with_lost_epoch = |key: BrokerKey| {
            let told = self.replicas.values().filter_map(|of| Some((of, of.brokers.get(&key)?)));
            let lost = told.filter(|(of, told)| of.has_lost(told));
            let epoch = lost.map(|(_, told)| told.epoch).max()?;
            Some((key, epoch))
        };
        let keys = std::iter::from_fn(|| self.unreported.pop_first());
        keys.filter(|key| !is_connected_here(key)).filter_map(with_lost_epoch).take(max).collect()
    }

    /// Marks these brokers as unreported again, because the leader could not be told of them.
    pub(crate) fn return_unreported(&mut self, brokers: &[(BrokerKey, Index)]) {
        self.unreported.extend(brokers.iter().map(|(key, _)| key.clone()));
    }

    /// Marks all brokers that have lost a connection as unreported, so that a new leader is told of them.
    pub(crate) fn report_all(&mut self) {
        for of in self.replicas.values() {
            let lost = of.brokers.iter().filter(|(_, told)| of.has_lost(told));
            self.unreported.extend(lost.map(|(key, _)| key.clone()));
        }
    }

    /// Forgets the registrations of this broker up to this epoch, which have ended.
    pub(crate) fn forget(&mut self, key: &BrokerKey, epoch: Index) {
        for of in self.replicas.values_mut() {
            if of.brokers.get(key).is_some_and(|told| told.epoch <= epoch) {
                of.brokers.remove(key);
            }
        }
    }

    /// Forgets all epochs that are not live.
    pub(crate) fn sweep(&mut self, is_live: impl Fn(&BrokerKey, Index) -> bool) {
        for of in self.replicas.values_mut() {
            of.brokers.retain(|key, told| is_live(key, told.epoch));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fake_log::master;

    const HOST: IpAddr = IpAddr::V4(std::net::Ipv4Addr::new(10, 0, 0, 1));

    fn connected(process: u64, names: &[&str]) -> Connected {
        let broker =
            |name: &&str| ConnectedBroker { key: master(name), epoch: 50, listen_host: Some(HOST) };
        let upto = ChangeCursor { process, change: names.len() as u64 };
        Connected { upto, brokers: names.iter().map(broker).collect() }
    }

    fn unreported(others: &mut OtherReplicas) -> Vec<String> {
        let taken = others.take_unreported(9, |_| false);
        taken.into_iter().map(|(key, _)| key.name).collect()
    }

    #[test]
    fn who_was_connected_to_a_replica_is_reported_when_that_ends_or_is_another_process() {
        for is_restarted in [true, false] {
            let mut others = OtherReplicas::default();
            let third = (3, connected(8, &["both"]));
            others.record_answers([(2, connected(7, &["both", "two"])), third.clone()].into());
            assert!(!others.has_unreported());
            let mut answers = BTreeMap::from([third]);
            answers.extend(is_restarted.then(|| (2, connected(9, &[]))));
            others.record_answers(answers.clone());
            assert_eq!(unreported(&mut others), ["both", "two"]);
            others.record_answers(answers);
            assert!(!others.has_unreported(), "once");
            others.report_all();
            assert_eq!(unreported(&mut others), ["both", "two"], "a new leader is told, too");
            others.return_unreported(&[(master("two"), 50)]);
            assert_eq!(unreported(&mut others), ["two"]);
            others.forget(&master("two"), 49);
            let hosts = [50, 51].map(|epoch| others.listen_host(&master("two"), epoch));
            assert_eq!(hosts, [Some(HOST), None], "only this process can be dialled there");
            assert!(others.is_listen_host(&master("two"), HOST));
            others.forget(&master("two"), 50);
            others.report_all();
            assert_eq!(unreported(&mut others), ["both"]);
            assert!(!others.is_listen_host(&master("two"), HOST));
        }
    }

    #[test]
    fn who_has_come_back_or_is_here_is_not_reported() {
        let mut others = OtherReplicas::default();
        others.record_answers([(2, connected(7, &["a", "b"]))].into());
        others.record_answers([].into());
        others.record_answers([(2, connected(7, &[]))].into());
        assert_eq!(unreported(&mut others), [""; 0], "the same process: it had only been slow");
        others.record_answers([(2, connected(8, &["a"]))].into());
        assert_eq!(others.take_unreported(9, |key| *key.name == *"b"), []);
        assert_eq!(others.cursor(2), ChangeCursor { process: 8, change: 1 });
        others.sweep(|_, _| false);
        others.report_all();
        assert!(!others.has_unreported());
    }
}
