//! A broker that registers over HTTP may keep one request open at any replica: its *presence*. That request counts as a
//! connection of the broker, so its end makes the leader look whether the process is still there.
//!
//! The end of a presence alone never removes a broker: two replicas must get "connection refused" at the broker's port
//! (one is enough in a cluster of one). And that end is reported only if that port has accepted a connection from this
//! replica while the broker lived, so that a firewall which rejects all replicas removes nobody.

use std::mem::DropGuard;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use signpost_raft::machine::Index;
use tokio::time::{Instant, sleep, sleep_until};

use super::address::{port_of, socket_of};
use super::connections::{ConnectionId, LiveBroker};
use super::evidence::Dialled;
use crate::errors::{ServiceError, Unavailable};
use crate::routes::command::BrokerKey;
use crate::service::NameService;

/// A presence still counts as open for this long after it was answered. The broker's next presence arrives within that
/// time, so the leader need not be told.
const OVERLAP: Duration = Duration::from_millis(200);

/// The maximum number of dials for one request. One lost packet must not leave a broker unwatched.
const DIALS_MAX: usize = 4;

impl NameService {
    /// Holds the presence of this registration, which comes from `host`, until the given time or until this future is
    /// dropped. Returns whether the broker's port has accepted this replica.
    ///
    /// # Errors
    /// The registration has ended, this replica does not have it yet, or this replica stops.
    pub(crate) async fn hold_presence(
        self: &Arc<Self>,
        (key, epoch): (&BrokerKey, Index),
        host: Option<IpAddr>,
        until: Instant,
    ) -> Result<bool, ServiceError> {
        let address = self.address_of(key, epoch).await?;
        let Some(host) = host else { return Ok(false) };
        let id = self.liveness.connections.lock().next_presence();
        self.liveness.connections.lock().arrived(id, host, key, &address, Instant::now());
        let request = DropGuard::new(Arc::clone(self), move |service| {
            if service.liveness.connections.lock().ended(id, false, None) {
                service.liveness.tell_leader();
            }
        });
        let is_reachable = self.find_port(id, (key, epoch), &address, host).await;
        self.stop.run_until_cancelled(sleep_until(until)).await.ok_or(Unavailable::Stopping)?;
        self.spawn(async move {
            sleep(OVERLAP).await;
            drop(request);
        });
        Ok(is_reachable)
    }

    /// The address of a live registration. This needs no leader, because brokers may end during an election, too.
    async fn address_of(&self, key: &BrokerKey, epoch: Index) -> Result<String, ServiceError> {
        let view = self.reads.reached(epoch, self.deadline()).await?;
        let live = LiveBroker::of(&view.tables, key).filter(|live| live.epoch == epoch);
        Ok(live.ok_or(ServiceError::Expired)?.address.to_owned())
    }

    /// Dials the broker where that is allowed (`address`). If it listens there, the end of this request will be reported.
    async fn find_port(
        &self,
        id: ConnectionId,
        (key, epoch): (&BrokerKey, Index),
        address: &str,
        host: IpAddr,
    ) -> bool {
        let may_dial = |at: &SocketAddr| at.ip() == host || self.liveness.may_dial(key, at.ip());
        let registered = socket_of(address).filter(may_dial);
        let socket = registered.or_else(|| Some(SocketAddr::new(host, port_of(address)?)));
        let Some(socket) = socket.filter(|at| self.is_one_host(at.ip())) else { return false };
        let mut dialled = Dialled::Unanswered;
        for _ in 0..DIALS_MAX {
            if dialled == Dialled::Unanswered {
                dialled = self.liveness.dial(socket).await;
            }
        }
        if dialled != Dialled::Accepted {
            return false;
        }
        let mut connections = self.liveness.connections.lock();
        connections.renewed(id, key, epoch, Instant::now());
        if registered.is_none() {
            connections.set_listen_host(id, key);
        }
        true
    }
}
