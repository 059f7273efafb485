//! Records the source hosts of connections. When no replica may dial a broker, they help to decide whether the broker
//! closed its connection or a load balancer restarted.
//!
//! A load balancer or NAT that restarts closes all its connections. So it has not restarted if a connection was *closed
//! alone*: an older one of another broker through the same balancer is still open.

use std::collections::{BTreeSet, VecDeque};
use std::net::IpAddr;
use std::time::Duration;

use tokio::time::Instant;

use super::ConnectionId;

/// How many ended connections are remembered.
const ENDED_MAX: usize = 1_024;

/// How many open connections of a host are looked at for one question.
const LOOKED_AT_MAX: usize = 64;

/// A connection that is still open counts only if it was opened at least this long before the other one ended. A busy
/// replica may see a new connection from the restarted balancer a moment before it sees the end of an old one.
const OLDER_BY: Duration = Duration::from_millis(250);

/// A connection counts as closed alone only for this long after its end. Later, the broker may have reconnected to a
/// replica that has restarted since and so knows nothing of it.
const VALID_FOR: Duration = Duration::from_secs(10);

/// The hosts of open connections, and of the latest ended ones.
#[derive(Debug, Default)]
pub(super) struct Origins {
    /// By host, and by the time of their first request.
    open: BTreeSet<(IpAddr, Instant, ConnectionId)>,
    /// The latest ended connections, each with its host and the time of the peer's FIN, if there was one.
    ended: VecDeque<(ConnectionId, IpAddr, Option<Instant>)>,
}

impl Origins {
    pub(super) fn open(&mut self, id: ConnectionId, host: IpAddr, now: Instant) {
        self.open.insert((host, now, id));
    }

    pub(super) fn end(
        &mut self,
        id: ConnectionId,
        host: IpAddr,
        opened: Instant,
        fin: Option<Instant>,
    ) {
        self.open.remove(&(host, opened, id));
        if self.ended.len() == ENDED_MAX {
            self.ended.pop_front();
        }
        self.ended.push_back((id, host, fin));
    }

    /// The host of an ended connection, and the time of its FIN. `None` means that it is forgotten.
    pub(super) fn of_ended(&self, id: ConnectionId) -> Option<(IpAddr, Option<Instant>)> {
        self.ended.iter().find(|(ended, ..)| *ended == id).map(|(_, host, fin)| (*host, *fin))
    }

    /// Whether this connection was closed alone, and recently. `may_be_proxied` says whether an open connection may
    /// come through a balancer. The connection of a broker on the balancer's own host does not, and survives every
    /// restart.
    ///
    /// A reset does not count. After a balancer's host has lost its power, all its connections look open until a
    /// keep-alive probe resets them, one after the other.
    pub(super) fn is_closed_alone(
        &self,
        id: ConnectionId,
        now: Instant,
        may_be_proxied: impl Fn(ConnectionId) -> bool,
    ) -> bool {
        let Some((host, Some(fin))) = self.of_ended(id) else { return false };
        let Some(opened_by) = fin.checked_sub(OLDER_BY) else { return false };
        let older = self.open.range(..=(host, opened_by, ConnectionId::MAX)).rev();
        let mut of_host = older.take(LOOKED_AT_MAX).take_while(|(of, ..)| *of == host);
        now <= fin + VALID_FOR && of_host.any(|(.., open)| may_be_proxied(*open))
    }
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use super::*;

    const BALANCER: IpAddr = IpAddr::V4(Ipv4Addr::new(10, 0, 0, 5));
    const MINUTE: Duration = Duration::from_secs(60);

    /// Of ten connections from the balancer, the first `closed` end at the returned time.
    fn after(closed: u64) -> (Origins, Instant) {
        let (mut origins, start) = (Origins::default(), Instant::now());
        (0..10).for_each(|id| origins.open(id, BALANCER, start));
        (0..closed).for_each(|id| origins.end(id, BALANCER, start, Some(start + MINUTE)));
        (origins, start + MINUTE)
    }

    #[test]
    fn a_connection_is_closed_alone_while_an_older_one_from_its_host_stays() {
        for closed in 1..=10 {
            let (origins, now) = after(closed);
            assert_eq!(origins.is_closed_alone(0, now, |_| true), closed < 10, "{closed}");
        }
    }

    #[test]
    fn connections_of_other_hosts_or_of_the_restarted_balancer_do_not_count() {
        let (mut origins, now) = after(10);
        origins.open(10, Ipv4Addr::new(10, 0, 0, 4).into(), now - MINUTE);
        origins.open(11, Ipv4Addr::new(10, 0, 0, 6).into(), now - MINUTE);
        origins.open(12, BALANCER, now - OLDER_BY / 2);
        assert!(!origins.is_closed_alone(0, now, |_| true));
    }

    #[test]
    fn a_reset_an_old_end_and_brokers_on_the_balancers_host_say_nothing() {
        let (mut origins, now) = after(1);
        origins.end(1, BALANCER, now - MINUTE, None);
        assert!(!origins.is_closed_alone(1, now, |_| true), "it was reset");
        assert!(!origins.is_closed_alone(2, now, |_| true), "it is open");
        assert!(!origins.is_closed_alone(0, now + MINUTE, |_| true));
        assert!(!origins.is_closed_alone(0, now, |_| false));
        assert!(origins.is_closed_alone(0, now + VALID_FOR, |open| open == 5));
    }
}
