//! The connections of brokers to one replica: which are open, how others have ended, from which hosts they came, and
//! when each broker was heard last. The functions are pure: `now` is an argument.
//!
//! This file records what happens on the connections. `knowledge` says what follows for a broker, and what the leader
//! and the other replicas must be told. `origins` says whether a load balancer may have closed a connection.

mod knowledge;
mod origins;

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::Duration;

use signpost_raft::machine::Index;
use tokio::time::Instant;

pub(crate) use self::knowledge::LiveBroker;
use self::origins::Origins;
use super::address::host_of;
use super::others::ChangeCursor;
use crate::routes::command::BrokerKey;

/// A connection's number, unique within its replica.
pub(crate) type ConnectionId = u64;

/// The numbers of presences (`liveness/presence.rs`) begin here. Those of connections to 9876 are lower.
const FIRST_PRESENCE: ConnectionId = 1 << 63;

/// The longest time that a broker's process lives on after its last registration while it shuts down. That registration
/// may renew the epoch of the process that replaces it. So a connection owns a later epoch than its first only when it
/// has stayed open for this long after renewing it.
const SHUTDOWN_MAX: Duration = Duration::from_secs(10);

/// All connections of brokers to one replica, open and ended.
#[derive(Debug, Default)]
pub(crate) struct ConnectionTable {
    connections: BTreeMap<ConnectionId, BrokerConnection>,
    brokers: BTreeMap<BrokerKey, ConnectionHistory>,
    /// The hosts of open connections and of the latest ended ones. A registration may be acknowledged after its
    /// connection has ended.
    origins: Origins,
    /// This replica has seen every renewal of an epoch that began after this index.
    since: Option<Index>,
    /// Brokers that have lost a connection since the leader was told last.
    unreported: BTreeSet<BrokerKey>,
    /// The latest change that other replicas can learn of.
    cursor: ChangeCursor,
    /// How many presences there have been.
    presences: u64,
}

/// An open connection, and the brokers that have sent requests on it.
#[derive(Debug)]
struct BrokerConnection {
    host: IpAddr,
    /// When its first request arrived.
    opened: Instant,
    brokers: BTreeMap<BrokerKey, BrokerOnConnection>,
}

/// What one broker has said on one open connection.
#[derive(Debug)]
struct BrokerOnConnection {
    /// The address that it has registered.
    address: String,
    /// The first epoch that it has renewed here, since the broker last had another address.
    first: Option<Index>,
    /// The latest epoch that it has renewed here, and when it did so for the first time.
    latest: Option<(Index, Instant)>,
    /// When its last request arrived here.
    heard: Instant,
    /// When this replica last dialled the connection's source host to find out whether the broker listens there.
    last_probed: Option<Instant>,
}

/// What is known of one broker from all of its connections.
#[derive(Debug, Default)]
struct ConnectionHistory {
    open: BTreeSet<ConnectionId>,
    /// The latest epoch that any connection has renewed.
    latest: Option<Index>,
    /// An open connection also counts for later epochs of the address that it has registered, even if they began at another
    /// replica. This is the latest such epoch.
    joined: Option<Index>,
    /// The ended connections that had renewed the latest epoch.
    ended: Option<EndedConnections>,
    /// The host where the broker listens: one of its connections came from there, and it has registered that host, or
    /// was found to listen there.
    listen_host: Option<IpAddr>,
    /// The number of the change by which other replicas learn of its latest epoch and the host where it listens.
    change: u64,
    /// The latest epoch that has ended. Connections that renewed only this epoch or earlier ones are ignored.
    ended_epoch: Option<Index>,
}

#[derive(Debug, Clone, Copy)]
struct EndedConnections {
    /// The one that ended last.
    last: ConnectionId,
    epoch: Index,
    /// Whether the broker itself closed all of them, and no answer was missing.
    by_broker: bool,
    heard: Instant,
}

impl ConnectionTable {
    /// An empty table. `process` is a number that no other process has.
    pub(crate) fn new(process: u64) -> Self {
        Self { cursor: ChangeCursor { process, change: 0 }, ..Self::default() }
    }

    /// Records that this replica sees every renewal from now on. Epochs that begin later have a higher index than
    /// `since`.
    pub(crate) fn set_since(&mut self, since: Index) {
        self.since.get_or_insert(since);
    }

    /// Records a request of this broker on this connection, which comes from this host. If it is the broker's first
    /// request here, returns the latest epoch that its earlier connections had renewed.
    pub(crate) fn arrived(
        &mut self,
        id: ConnectionId,
        host: IpAddr,
        key: &BrokerKey,
        address: &str,
        now: Instant,
    ) -> Option<Index> {
        let history = self.brokers.entry(key.clone()).or_default();
        history.open.insert(id);
        let connection = self.connections.entry(id).or_insert_with(|| {
            // Presences do not pass through port 9876's load balancer.
            if id < FIRST_PRESENCE {
                self.origins.open(id, host, now);
            }
            BrokerConnection { host, opened: now, brokers: BTreeMap::new() }
        });
        if let Some(broker) = connection.brokers.get_mut(key) {
            broker.heard = now;
            return None;
        }
        let address = address.to_owned();
        let broker = BrokerOnConnection {
            address,
            first: None,
            latest: None,
            heard: now,
            last_probed: None,
        };
        connection.brokers.insert(key.clone(), broker);
        history.latest
    }

    /// The number under which a new presence counts as a connection.
    pub(crate) fn next_presence(&mut self) -> ConnectionId {
        self.presences += 1;
        FIRST_PRESENCE + self.presences
    }

    /// Records an acknowledged renewal. Returns true if its connection has ended meanwhile, so that the leader must be
    /// told.
    pub(crate) fn renewed(
        &mut self,
        id: ConnectionId,
        key: &BrokerKey,
        epoch: Index,
        now: Instant,
    ) -> bool {
        let history = self.brokers.entry(key.clone()).or_default();
        let is_next_epoch = history.latest < Some(epoch);
        history.latest = history.latest.max(Some(epoch));
        let Some(connection) = self.connections.get_mut(&id) else {
            // If the recorded host differs from this connection's, it may belong to an earlier process.
            let host = self.origins.of_ended(id).map(|(host, _)| host);
            history.listen_host.take_if(|known| is_next_epoch && Some(*known) != host);
            history.end(EndedConnections { last: id, epoch, by_broker: false, heard: now });
            self.unreported.insert(key.clone());
            return true;
        };
        if let Some(broker) = connection.brokers.get_mut(key) {
            broker.first.get_or_insert(epoch);
            let mut is_news = broker.latest.is_none_or(|(latest, _)| latest < epoch);
            if is_news {
                broker.latest = Some((epoch, now));
            }
            let (host, registered) = (Some(connection.host), host_of(&broker.address));
            if history.listen_host != host && registered == host && history.latest == Some(epoch) {
                history.listen_host = host;
                is_news = true;
            } else if is_next_epoch && ![registered, host].contains(&history.listen_host) {
                // The recorded host belongs to an earlier process.
                history.listen_host = None;
            }
            if is_news {
                self.cursor.record(history);
            }
        }
        false
    }

    /// Records an acknowledged registration of this address. That is also a renewal: the result is that of
    /// [`Self::renewed`].
    pub(crate) fn registered(
        &mut self,
        id: ConnectionId,
        key: &BrokerKey,
        address: &str,
        epoch: Index,
        now: Instant,
    ) -> bool {
        let connection = self.connections.get_mut(&id);
        if let Some(broker) = connection.and_then(|connection| connection.brokers.get_mut(key)) {
            address.clone_into(&mut broker.address);
        }
        self.give_up_other_ids(id, key, address);
        let has_ended = self.renewed(id, key, epoch, now);
        // If the ended connection came from the registered host, the broker listens there.
        if has_ended
            && let Some((host, _)) = self.origins.of_ended(id)
            && host_of(address) == Some(host)
            && let Some(history) = self.brokers.get_mut(key).filter(|of| of.latest == Some(epoch))
        {
            history.listen_host = Some(host);
            self.cursor.record(history);
        }
        has_ended
    }

    /// A process has only one broker id at a time. When it registers another id, the connection no longer counts for
    /// the former one.
    fn give_up_other_ids(&mut self, id: ConnectionId, key: &BrokerKey, address: &str) {
        let Some(connection) = self.connections.get_mut(&id) else { return };
        let histories = &mut self.brokers;
        connection.brokers.retain(|other, broker| {
            let is_former = other.id != key.id
                && (&other.cluster, &other.name) == (&key.cluster, &key.name)
                && broker.address == address;
            if is_former && let Some(history) = histories.get_mut(other) {
                history.open.remove(&id);
            }
            !is_former
        });
    }

    /// Records that this epoch of this broker has begun at this address. A process that had registered another address
    /// no longer owns the registration, until it registers again. A process that has registered this address on a
    /// connection to this replica counts as connected, even if it began the epoch at another replica.
    pub(crate) fn epoch_began(&mut self, key: &BrokerKey, epoch: Index, address: &str) {
        let Some(history) = self.brokers.get_mut(key) else { return };
        let mut is_connected = false;
        for id in &history.open {
            let connection = self.connections.get_mut(id);
            let broker = connection.and_then(|connection| connection.brokers.get_mut(key));
            let Some(broker) = broker else { continue };
            if broker.address == address {
                is_connected |= broker.latest.is_some();
            } else if broker.first.is_some_and(|first| first < epoch) {
                // It may have registered again before this replica learned of the epoch.
                broker.first = broker.renewed().filter(|latest| *latest > epoch);
            }
        }
        if is_connected && history.epoch() < Some(epoch) {
            history.joined = Some(epoch);
            self.cursor.record(history);
        }
    }

    /// Records that this broker has unregistered on this connection. The connection no longer counts for the broker.
    pub(crate) fn unregistered(&mut self, id: ConnectionId, key: &BrokerKey) {
        if let Some(connection) = self.connections.get_mut(&id) {
            connection.brokers.remove(key);
        }
        if let Some(history) = self.brokers.get_mut(key) {
            history.open.remove(&id);
            if history.open.is_empty() {
                self.brokers.remove(key);
            }
        }
    }

    /// Records the end of a connection. Returns whether the leader may have to be told of a broker.
    ///
    /// `by_broker` is true if the peer closed the connection and no answer was missing. `fin` is the time of the peer's
    /// FIN. It is None if the connection ended in another way, for example by a reset, and always for a presence.
    pub(crate) fn ended(
        &mut self,
        id: ConnectionId,
        by_broker: bool,
        fin: Option<Instant>,
    ) -> bool {
        let Some(connection) = self.connections.remove(&id) else { return false };
        if id < FIRST_PRESENCE {
            self.origins.end(id, connection.host, connection.opened, fin);
        }
        for (key, broker) in connection.brokers {
            let Some(history) = self.brokers.get_mut(&key) else { continue };
            history.open.remove(&id);
            if let Some(renewed) = broker.renewed() {
                // A close by the broker may come from a former process. Any other end also concerns the joined epoch.
                let joined = history.joined.filter(|_| !by_broker);
                let epoch = joined.map_or(renewed, |joined| joined.max(renewed));
                history.end(EndedConnections { last: id, epoch, by_broker, heard: broker.heard });
            }
            if history.open.is_empty() && history.epoch() <= history.ended_epoch {
                self.brokers.remove(&key);
            } else if history.ended.is_some() {
                self.unreported.insert(key);
            }
        }
        !self.unreported.is_empty()
    }
}

impl BrokerOnConnection {
    /// The latest epoch that it has renewed.
    fn renewed(&self) -> Option<Index> {
        self.latest.map(|(epoch, _)| epoch)
    }
}

impl ChangeCursor {
    /// Gives this broker's change the next number, so that the other replicas learn of it.
    fn record(&mut self, history: &mut ConnectionHistory) {
        self.change += 1;
        history.change = self.change;
    }
}

impl ConnectionHistory {
    /// The latest epoch that any connection counts for.
    fn epoch(&self) -> Option<Index> {
        self.latest.max(self.joined)
    }

    fn end(&mut self, ended: EndedConnections) {
        self.ended = match self.ended {
            Some(known) if known.epoch > ended.epoch => Some(known),
            Some(known) if known.epoch == ended.epoch => Some(EndedConnections {
                by_broker: known.by_broker && ended.by_broker,
                heard: known.heard.max(ended.heard),
                ..ended
            }),
            _ => Some(ended),
        };
    }
}

#[cfg(test)]
mod tests;
