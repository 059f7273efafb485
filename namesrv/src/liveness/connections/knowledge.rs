//! What the connections say about a broker and where it listens, and what the leader and the other replicas must be told.

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use signpost_raft::machine::Index;
use tokio::time::Instant;

use super::{BrokerOnConnection, ConnectionHistory, ConnectionId, ConnectionTable, SHUTDOWN_MAX};
use crate::answers::milliseconds;
use crate::liveness::address::port_of;
use crate::liveness::evidence::{ConnectionState, Probed};
use crate::liveness::others::{ChangeCursor, Connected, ConnectedBroker};
use crate::routes::RouteTables;
use crate::routes::command::{BrokerKey, Protocol};

/// The pause between two probes of whether a broker listens at the source host of its connection. It is shorter than
/// the time between two repeated registrations.
pub(super) const HOST_PROBE_INTERVAL: Duration = Duration::from_secs(20);

/// The registration of a broker, as this replica's tables hold it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct LiveBroker<'a> {
    pub(crate) epoch: Index,
    pub(crate) address: &'a str,
}

impl<'a> LiveBroker<'a> {
    pub(crate) fn of(tables: &'a RouteTables, key: &BrokerKey) -> Option<Self> {
        let live = tables.registration(key)?;
        Some(Self { epoch: live.epoch, address: &live.address })
    }

    /// Like [`Self::of`], but returns None for a broker that has registered over HTTP.
    pub(crate) fn stock(tables: &'a RouteTables, key: &BrokerKey) -> Option<Self> {
        let live = tables.registration(key).filter(|live| live.protocol == Protocol::Remoting)?;
        Some(Self { epoch: live.epoch, address: &live.address })
    }
}

impl ConnectionTable {
    /// The epoch that the process on this connection owns and may unregister. None if it has not registered this
    /// address.
    ///
    /// This is the first epoch that it renewed, because a later one may belong to the process that replaces it. If it
    /// is still connected [`SHUTDOWN_MAX`] after it first renewed its latest epoch, it owns that one.
    pub(crate) fn owned_epoch(
        &self,
        id: ConnectionId,
        key: &BrokerKey,
        address: &str,
        now: Instant,
    ) -> Option<Index> {
        let broker = self.connections.get(&id)?.brokers.get(key)?;
        let (latest, since) = broker.latest.filter(|_| broker.address == address)?;
        if now >= since + SHUTDOWN_MAX { Some(latest) } else { broker.first }
    }

    /// The latest epoch that this broker has renewed on this connection. Its next renewal is for that epoch.
    pub(crate) fn latest(&self, id: ConnectionId, key: &BrokerKey) -> Option<Index> {
        self.connections.get(&id)?.brokers.get(key)?.renewed()
    }

    /// What the connections to this replica say about a broker. A connection counts for a registration that it has
    /// renewed, and for the address that was registered on it, but not for a process at another address.
    pub(crate) fn state_of(&self, key: &BrokerKey, live: Option<LiveBroker>) -> ConnectionState {
        let unseen = ConnectionState::NoConnection { since: self.since };
        let Some(history) = self.brokers.get(key) else { return unseen };
        if self.current_connections(key, history, live).next().is_some() {
            return ConnectionState::Open;
        }
        match history.ended {
            Some(of) if of.by_broker => ConnectionState::ClosedByBroker { epoch: of.epoch },
            Some(of) => ConnectionState::ClosedOtherwise { epoch: of.epoch },
            None => unseen,
        }
    }

    /// Whether this broker may be behind a load balancer, and its last connection was closed alone (module `origins`).
    pub(crate) fn is_closed_alone(&self, key: &BrokerKey, now: Instant) -> bool {
        let without_host = |key| self.brokers.get(key).filter(|of| of.listen_host.is_none());
        let may_be_proxied = |id: ConnectionId| {
            let open = self.connections.get(&id);
            open.is_some_and(|open| open.brokers.keys().all(|key| without_host(key).is_some()))
        };
        let ended = without_host(key).and_then(|history| history.ended);
        ended.is_some_and(|ended| self.origins.is_closed_alone(ended.last, now, may_be_proxied))
    }

    /// How long ago this broker was heard here, and how long ago the peer closed its last connection. The latter is
    /// `None` if the connection ended in another way, its end is no longer remembered, or it was a presence.
    pub(crate) fn ages(&self, key: &BrokerKey, live: Option<LiveBroker>, now: Instant) -> Probed {
        let Some(history) = self.brokers.get(key) else { return Probed::default() };
        let ago = |at: Instant| milliseconds(now.saturating_duration_since(at));
        let open_ms = self.current_connections(key, history, live).map(|of| ago(of.heard)).min();
        let heard_ms = open_ms.into_iter().chain(history.ended.map(|ended| ago(ended.heard))).min();
        let closed = history.ended.and_then(|ended| self.origins.of_ended(ended.last)?.1);
        Probed { open_ms, heard_ms, closed_ms: closed.map(ago), ..Probed::default() }
    }

    /// The open connections that count for a broker as it is registered now.
    fn current_connections(
        &self,
        key: &BrokerKey,
        history: &ConnectionHistory,
        live: Option<LiveBroker<'_>>,
    ) -> impl Iterator<Item = &BrokerOnConnection> {
        let connections = history.open.iter().filter_map(|id| self.connections.get(id));
        let brokers = connections.filter_map(move |connection| connection.brokers.get(key));
        // If these tables do not have the latest registration yet, its address is not known.
        let latest = history.latest;
        let live = live.filter(|live| latest <= Some(live.epoch));
        brokers.filter(move |broker| match live {
            Some(live) => broker.address == live.address || broker.renewed() >= Some(live.epoch),
            // A broker whose first request has just arrived is about to renew it.
            None => broker.renewed().is_none_or(|renewed| Some(renewed) >= latest),
        })
    }

    /// The brokers that have connected after this cursor, at most `max`.
    pub(crate) fn connected(&self, after: ChangeCursor, max: usize) -> Connected {
        let after = if after.process == self.cursor.process { after.change } else { 0 };
        let mut news: Vec<_> = self.brokers.iter().filter(|(_, of)| of.change > after).collect();
        let mut upto = self.cursor;
        if news.len() > max {
            news.sort_by_key(|(_, history)| history.change);
            news.truncate(max);
            upto.change = news.last().map_or(after, |(_, history)| history.change);
        }
        let broker = |(key, history): (&BrokerKey, &ConnectionHistory)| {
            let (epoch, listen_host) = (history.epoch()?, history.listen_host);
            Some(ConnectedBroker { key: key.clone(), epoch, listen_host })
        };
        Connected { upto, brokers: news.into_iter().filter_map(broker).collect() }
    }

    /// Takes brokers that have no connection and that the leader was not told of, at most `max`, with the epochs that
    /// they had renewed.
    pub(crate) fn take_unreported<'t>(
        &mut self,
        max: usize,
        live: impl Fn(&BrokerKey) -> Option<LiveBroker<'t>>,
    ) -> Vec<(BrokerKey, Index)> {
        let mut taken = Vec::new();
        while taken.len() < max
            && let Some(key) = self.unreported.pop_first()
        {
            match self.state_of(&key, live(&key)) {
                ConnectionState::ClosedByBroker { epoch }
                | ConnectionState::ClosedOtherwise { epoch } => taken.push((key, epoch)),
                ConnectionState::Open | ConnectionState::NoConnection { .. } => {}
            }
        }
        taken
    }

    /// Marks these brokers as unreported again, because the leader could not be told of them.
    pub(crate) fn return_unreported(&mut self, brokers: Vec<(BrokerKey, Index)>) {
        self.unreported.extend(brokers.into_iter().map(|(key, _)| key));
    }

    /// Marks all brokers that have lost a connection as unreported, so that a new leader is told of them.
    pub(crate) fn report_all(&mut self) {
        let ended = self.brokers.iter().filter(|(_, history)| history.ended.is_some());
        self.unreported.extend(ended.map(|(key, _)| key.clone()));
    }

    /// The connections on which this epoch of this broker was renewed last.
    pub(crate) fn connections_of(&self, key: &BrokerKey, epoch: Index) -> Vec<ConnectionId> {
        let open = self.brokers.get(key).into_iter().flat_map(|history| &history.open);
        open.copied().filter(|id| self.latest(*id, key) == Some(epoch)).collect()
    }

    /// Records that this epoch has ended. Connections that have renewed no later one are ignored from now on.
    pub(crate) fn forget(&mut self, key: &BrokerKey, epoch: Index) {
        let Some(history) = self.brokers.get_mut(key) else { return };
        history.ended_epoch = history.ended_epoch.max(Some(epoch));
        if history.open.is_empty() && history.epoch() <= history.ended_epoch {
            self.brokers.remove(key);
            self.unreported.remove(key);
        }
    }

    /// Forgets ended connections, except those of live epochs. Returns the keys and epochs of open connections whose
    /// epoch is not live.
    pub(crate) fn sweep(
        &mut self,
        is_live: impl Fn(&BrokerKey, Index) -> bool,
    ) -> Vec<(BrokerKey, Index)> {
        self.brokers.retain(|key, history| {
            !history.open.is_empty() || history.epoch().is_some_and(|epoch| is_live(key, epoch))
        });
        let brokers = self.connections.values().flat_map(|connection| &connection.brokers);
        let renewed = brokers.filter_map(|(key, broker)| Some((key.clone(), broker.renewed()?)));
        renewed.filter(|(key, epoch)| !is_live(key, *epoch)).collect()
    }

    /// The host where the process of this epoch listens, if a connection has shown it.
    pub(crate) fn listen_host(&self, key: &BrokerKey, epoch: Index) -> Option<IpAddr> {
        self.brokers.get(key).filter(|history| history.epoch() >= Some(epoch))?.listen_host
    }

    pub(crate) fn is_listen_host(&self, key: &BrokerKey, host: IpAddr) -> bool {
        self.brokers.get(key).is_some_and(|history| history.listen_host == Some(host))
    }

    /// Returns the socket to probe: the connection's source host with the registered port. The broker listens there
    /// unless the connection comes through a load balancer. `None` means that the host where it listens is known, or
    /// was probed recently.
    pub(crate) fn source_socket_to_probe(
        &mut self,
        id: ConnectionId,
        key: &BrokerKey,
        now: Instant,
    ) -> Option<SocketAddr> {
        let history = self.brokers.get(key)?;
        let connection = self.connections.get_mut(&id)?;
        let broker = connection.brokers.get_mut(key)?;
        let is_due = broker.last_probed.is_none_or(|last| now >= last + HOST_PROBE_INTERVAL);
        if history.listen_host.is_some() || !is_due {
            return None;
        }
        broker.last_probed = Some(now);
        Some(SocketAddr::new(connection.host, port_of(&broker.address)?))
    }

    /// Records that this broker listens at the source host of this connection.
    pub(crate) fn set_listen_host(&mut self, id: ConnectionId, key: &BrokerKey) {
        let Some(connection) = self.connections.get(&id) else { return };
        let Some(history) = self.brokers.get_mut(key) else { return };
        let renewed = connection.brokers.get(key).and_then(BrokerOnConnection::renewed);
        // A newer process may have registered since.
        if renewed.is_some() && renewed == history.latest {
            history.listen_host = Some(connection.host);
            self.cursor.record(history);
        }
    }
}
