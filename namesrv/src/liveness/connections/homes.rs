//! Where a broker listens, as its connections show it.

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use signpost_raft::machine::Index;
use tokio::time::Instant;

use super::{BrokerOnConnection, ConnectionId, ConnectionTable};
use crate::liveness::address::{host_of, port_of};
use crate::routes::command::BrokerKey;

/// The pause between two looks whether a broker listens at the host that its connection comes from. It is shorter
/// than the time between two repeated registrations.
pub(super) const HOME_INTERVAL: Duration = Duration::from_secs(20);

impl ConnectionTable {
    /// The host where the process of this epoch listens, if a connection has shown it.
    pub(crate) fn home(&self, key: &BrokerKey, epoch: Index) -> Option<IpAddr> {
        self.brokers.get(key).filter(|history| history.epoch() >= Some(epoch))?.home
    }

    /// Whether this broker listens at this host.
    pub(crate) fn is_home(&self, key: &BrokerKey, host: IpAddr) -> bool {
        self.brokers.get(key).is_some_and(|history| history.home == Some(host))
    }

    /// The broker has registered this address on a connection that has ended. If the connection came from the same
    /// host, the broker listens there.
    pub(super) fn find_home_of_ended(&mut self, id: ConnectionId, key: &BrokerKey, address: &str) {
        let host = self.origins.of_ended(id).map(|(host, _)| host);
        if let Some(history) = self.brokers.get_mut(key)
            && host.is_some()
            && host == host_of(address)
        {
            history.home = host;
            self.position.record(history);
        }
    }

    /// Where this broker listens if its connection comes from its own host, and not from a load balancer. None: that is
    /// known, or was looked for lately.
    pub(crate) fn possible_home(
        &mut self,
        id: ConnectionId,
        key: &BrokerKey,
        now: Instant,
    ) -> Option<SocketAddr> {
        let history = self.brokers.get(key)?;
        let connection = self.connections.get_mut(&id)?;
        let broker = connection.brokers.get_mut(key)?;
        let is_due = broker.looked.is_none_or(|looked| now >= looked + HOME_INTERVAL);
        if history.home.is_some() || !is_due {
            return None;
        }
        broker.looked = Some(now);
        Some(SocketAddr::new(connection.host, port_of(&broker.address)?))
    }

    /// This broker was found to listen at the host that this connection comes from.
    pub(crate) fn listens_at_home(&mut self, id: ConnectionId, key: &BrokerKey) {
        let Some(connection) = self.connections.get(&id) else { return };
        let Some(history) = self.brokers.get_mut(key) else { return };
        let renewed = connection.brokers.get(key).and_then(BrokerOnConnection::renewed);
        // Another process may have followed it meanwhile.
        if renewed.is_some() && renewed == history.latest {
            history.home = Some(connection.host);
            self.position.record(history);
        }
    }
}
