//! What the replicas know of one broker, and what follows from it. The functions are pure.
//!
//! A closed connection is never proof alone. Load balancers, sidecars and firewalls that restart close connections too,
//! and a stock 4.9 broker comes back only with its next registration, 30 s later. But a living process does not refuse
//! connections to the port that it serves. So:
//!
//! | what is known | what follows |
//! | --- | --- |
//! | it has a connection to some replica | it lives |
//! | its address accepts a connection | it lives, and will be back |
//! | the leader and one other replica both get "connection refused" | its process is gone, even if others are silent |
//! | the cluster has only one replica, and it gets "connection refused" | its process is gone |
//! | only one replica could dial, and got "connection refused" | the connections decide, as described below |
//! | no replica may dial its address | the connections decide in the same way, but only if they were *closed alone* |
//! | anything else | its lease decides |
//!
//! Where the connections decide, any of these keeps the broker registered: a connection that the broker has
//! not closed itself (a replica closed it, an answer was missing, or the last answer was an error), a connection that
//! has renewed a later registration, and a member that does not answer. A replica that never had a connection of the
//! broker counts neither for nor against.
//!
//! A connection was *closed alone* if an older connection of another broker from the same host is still open. That
//! shows that no load balancer has restarted and closed all its connections (`connections/origins.rs`).

use std::collections::BTreeMap;
use std::net::IpAddr;

use serde::{Deserialize, Serialize};
use signpost_raft::machine::{Index, NodeId};

use crate::routes::command::BrokerKey;

/// An open connection is stale if another replica has heard the broker more recently, by more than this time. Brokers
/// send to all replicas at once, so a firewall must have dropped that connection silently. A stale connection is
/// ignored only if the broker's port refuses connections.
const STALE_CONNECTION_AFTER_MS: u64 = 5_000;

/// What one replica knows of one broker's connections to it. Sent between replicas: variants are only ever appended.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum ConnectionState {
    /// This replica knows of no connection of the broker. Only replicas of the first release use `since`: this replica
    /// has seen every renewal of the epochs that began after that log index.
    NoConnection { since: Option<Index> },
    /// A connection is open.
    Open,
    /// No connection is open, and the broker itself closed all those of `epoch`, the last one that it renewed here.
    ClosedByBroker { epoch: Index },
    /// No connection is open, and one of `epoch` ended in a way that says nothing about the broker.
    ClosedOtherwise { epoch: Index },
}

/// The result of dialling a broker's address. Sent between replicas: variants are only ever appended.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Dialled {
    /// Its host says that nobody listens there.
    Refused,
    Accepted,
    /// No answer arrived in time, or the network blocks the way.
    Unanswered,
}

/// Asks a replica to find out about a broker. Sent between replicas.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Probe {
    pub(crate) key: BrokerKey,
    /// The registration that is meant: its address is in the tables.
    pub(crate) epoch: Index,
    /// The host at which another replica has dialled this broker. The replica that is asked may dial there, too.
    pub(crate) allowed_host: Option<IpAddr>,
}

/// What a replica has found out. Sent between replicas.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Probed {
    /// How long ago the broker was heard on a connection that is open.
    pub(crate) open_ms: Option<u64>,
    /// How long ago it was heard on any connection.
    pub(crate) heard_ms: Option<u64>,
    /// The time since the peer closed its last connection, if known.
    pub(crate) closed_ms: Option<u64>,
    /// The host that this replica has dialled, and the result. It is the registered host or, if that may not be dialled,
    /// the host where the broker was found to listen. `None` means that this replica may dial neither.
    pub(crate) dialled: Option<(IpAddr, Dialled)>,
    /// Whether an older connection of another broker from the same host is still open. If so, this broker's connection
    /// was not closed by the restart of a load balancer.
    pub(crate) is_closed_alone: bool,
}

/// A key with an empty name, which no broker can register. It has two uses:
/// - In `Request::ConnectionStates` it tests whether a replica supports [`Probe`]. Such a replica answers `Open` for
///   it.
/// - In a report to the leader it separates the direct entries (connections to the reporting replica) from the indirect
///   ones (connections to other replicas).
pub(super) fn marker_key() -> BrokerKey {
    BrokerKey { cluster: String::new(), name: String::new(), id: 0 }
}

/// What one replica says of one broker.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Observation {
    /// Its connections. `None` means that the replica did not answer.
    pub(crate) state: Option<ConnectionState>,
    /// The replica's answer to a probe. It is empty for replicas of an earlier release.
    pub(crate) probed: Probed,
    /// The result of dialling the broker. `None` means that the replica may not dial it, or does not support that.
    pub(crate) address: Option<Dialled>,
}

/// What all replicas know of one registration.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Evidence {
    pub(crate) epoch: Index,
    pub(crate) leader: NodeId,
    /// One entry for each member, also for those that do not answer.
    pub(crate) by_replica: BTreeMap<NodeId, Observation>,
}

/// What follows from the evidence.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Judgement {
    /// Its process has ended.
    Gone,
    /// It has a connection.
    Connected,
    /// Its lease decides.
    Undecided,
}

impl Evidence {
    /// Evidence of members that have not been asked yet.
    pub(crate) fn new(epoch: Index, leader: NodeId, members: impl Iterator<Item = NodeId>) -> Self {
        let by_replica = members.map(|member| (member, Observation::default())).collect();
        Self { epoch, leader, by_replica }
    }

    /// Decides by the table at the top of this file.
    pub(crate) fn judge(&self) -> Judgement {
        let is_refused = self.is_refused_at_two_replicas();
        if self.is_connected(is_refused) {
            return Judgement::Connected;
        }
        let is_gone = match (self.count(Dialled::Accepted), self.count(Dialled::Unanswered)) {
            (0, _) if is_refused => true,
            (0, 0) => {
                self.has_left_everywhere()
                    && (self.count(Dialled::Refused) > 0 || self.are_all_closed_alone())
            }
            _ => false,
        };
        if is_gone { Judgement::Gone } else { Judgement::Undecided }
    }

    /// Whether the leader and another replica both got "connection refused" at the broker's address. In a cluster of
    /// one, the leader alone is enough.
    fn is_refused_at_two_replicas(&self) -> bool {
        let of_leader = self.by_replica.get(&self.leader).and_then(|of| of.address);
        let needed = self.by_replica.len().min(2);
        of_leader == Some(Dialled::Refused) && self.count(Dialled::Refused) >= needed
    }

    fn count(&self, dialled: Dialled) -> usize {
        self.by_replica.values().filter(|of| of.address == Some(dialled)).count()
    }

    fn is_connected(&self, is_refused: bool) -> bool {
        let last = self.by_replica.values().filter_map(|of| of.probed.heard_ms).min();
        self.by_replica.values().any(|of| {
            let behind_ms =
                of.probed.open_ms.zip(last).map(|(open, last)| open.saturating_sub(last));
            let is_stale = is_refused && behind_ms > Some(STALE_CONNECTION_AFTER_MS);
            // `open_ms` is read later than `state`, so it may show a new connection.
            (of.state == Some(ConnectionState::Open) || of.probed.open_ms.is_some()) && !is_stale
        })
    }

    /// Whether its connection was closed alone at every replica that the broker has left in this epoch.
    fn are_all_closed_alone(&self) -> bool {
        let left = Some(ConnectionState::ClosedByBroker { epoch: self.epoch });
        self.by_replica.values().all(|of| of.state != left || of.probed.is_closed_alone)
    }

    pub(super) fn has_left_somewhere(&self) -> bool {
        let left = Some(ConnectionState::ClosedByBroker { epoch: self.epoch });
        self.by_replica.values().any(|of| of.state == left)
    }

    fn has_left_everywhere(&self) -> bool {
        let contradicts = |of: &Observation| match of.state {
            Some(ConnectionState::ClosedByBroker { epoch }) => epoch > self.epoch,
            Some(ConnectionState::ClosedOtherwise { epoch }) => epoch >= self.epoch,
            Some(ConnectionState::NoConnection { .. }) => false,
            Some(ConnectionState::Open) | None => true,
        };
        self.has_left_somewhere() && !self.by_replica.values().any(contradicts)
    }
}

#[cfg(test)]
mod tests;
