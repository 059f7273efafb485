//! Tells a broker's own end from the restart of a load balancer, where no replica may dial the broker.
//!
//! A load balancer or NAT that restarts closes all connections that come from its host. So a connection of another
//! broker from that host, which was open before and still is, is a *witness* that it has not restarted.

use std::collections::{BTreeSet, VecDeque};
use std::net::IpAddr;
use std::time::Duration;

use tokio::time::Instant;

use super::ConnectionId;

/// How many ended connections are remembered.
const ENDED_MAX: usize = 1_024;

/// A witness was open for this long before the other connection ended. A busy replica may see a connection of the
/// restarted balancer a moment before it sees the end of an old one.
const WITNESS_AGE: Duration = Duration::from_millis(250);

/// The hosts that connections of brokers come from.
#[derive(Debug, Default)]
pub(super) struct Origins {
    /// Open connections, by host and by the time of their first request.
    open: BTreeSet<(IpAddr, Instant, ConnectionId)>,
    /// The latest ended connections, with the times of their ends.
    ended: VecDeque<(IpAddr, Instant, ConnectionId)>,
}

impl Origins {
    pub(super) fn open(&mut self, id: ConnectionId, host: IpAddr, now: Instant) {
        self.open.insert((host, now, id));
    }

    pub(super) fn end(&mut self, id: ConnectionId, host: IpAddr, opened: Instant, now: Instant) {
        self.open.remove(&(host, opened, id));
        if self.ended.len() == ENDED_MAX {
            self.ended.pop_front();
        }
        self.ended.push_back((host, now, id));
    }

    /// The host of an ended connection, and when it ended. None: it is forgotten.
    pub(super) fn of_ended(&self, id: ConnectionId) -> Option<(IpAddr, Instant)> {
        self.ended.iter().find(|(.., ended)| *ended == id).map(|(host, at, _)| (*host, *at))
    }

    /// Whether this ended connection has a witness.
    pub(super) fn is_witnessed(&self, id: ConnectionId) -> bool {
        let Some((host, ended)) = self.of_ended(id) else { return false };
        let Some(opened_by) = ended.checked_sub(WITNESS_AGE) else { return false };
        let mut older = self.open.range(..=(host, opened_by, ConnectionId::MAX));
        older.next_back().is_some_and(|(of, ..)| *of == host)
    }
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use super::*;

    const BALANCER: IpAddr = IpAddr::V4(Ipv4Addr::new(10, 0, 0, 5));
    const SECOND: Duration = Duration::from_secs(1);

    /// Of ten connections from the balancer, the first `closed` end after a minute.
    fn after(closed: u64, start: Instant) -> Origins {
        let mut origins = Origins::default();
        (0..10).for_each(|id| origins.open(id, BALANCER, start));
        (0..closed).for_each(|id| origins.end(id, BALANCER, start, start + 60 * SECOND));
        origins
    }

    #[test]
    fn an_end_is_witnessed_while_an_older_connection_from_its_host_stays() {
        for closed in 1..=10 {
            let origins = after(closed, Instant::now());
            assert!((0..closed).all(|id| origins.is_witnessed(id) == (closed < 10)), "{closed}");
        }
        assert!(!after(1, Instant::now()).is_witnessed(9), "it has not ended");
    }

    #[test]
    fn connections_of_other_hosts_or_of_the_restarted_balancer_witness_nothing() {
        let start = Instant::now();
        let mut origins = after(10, start);
        for id in 10..30 {
            origins.open(id, Ipv4Addr::new(10, 0, 0, 4).into(), start);
            origins.open(id + 100, Ipv4Addr::new(10, 0, 0, 6).into(), start);
            origins.open(id + 200, BALANCER, start + 60 * SECOND - WITNESS_AGE / 2);
        }
        assert!(!origins.is_witnessed(0));
    }
}
