//! Finds the hosts at which replicas may dial brokers ([`super::address`]). They may dial a registered address if the
//! broker's HTTP requests come from its host. While a stock broker runs, a replica also probes the source host of its
//! connection to port 9876. If the broker listens there, the replica may dial that host after the connection has ended.

use std::net::IpAddr;
use std::sync::Arc;

use tokio::time::Instant;

use super::address::{host_of, is_same_host_for_all_replicas};
use super::connections::ConnectionId;
use super::evidence::Dialled;
use crate::routes::command::{BrokerKey, Register};
use crate::service::NameService;
use crate::service::request::Request;

impl NameService {
    /// Whether this address names the same host for all present members.
    pub(crate) fn is_one_host(&self, host: IpAddr) -> bool {
        is_same_host_for_all_replicas(host, &self.log.watch().borrow())
    }

    /// Records the host at which replicas may connect to this broker, replacing the previous one. This replica learns
    /// the host from the source address of an HTTP registration (even a refused one) or of a successful heartbeat. It
    /// also learns it from other replicas ([`Request::CallableAt`], or the answer to a probe).
    pub(crate) fn record_broker_host(&self, key: &BrokerKey, host: Option<IpAddr>) {
        let Some(host) = host else { return };
        let view = self.published.load();
        let mut hosts = self.liveness.hosts.lock();
        if hosts.get(key) == Some(&host) {
            return;
        }
        if hosts.len() >= 1_024 + 2 * view.tables.registrations().len() {
            hosts.retain(|key, _| view.tables.registration(key).is_some());
        }
        hosts.insert(key.clone(), host);
    }

    /// The host of a registration's address, if this replica's own records allow connecting to the broker there.
    pub(crate) fn callable_host(&self, register: &Register) -> Option<IpAddr> {
        let host = host_of(&register.address)?;
        (self.liveness.may_dial(&register.key, host) && self.is_one_host(host)).then_some(host)
    }

    /// Before a callable broker registers over HTTP, this tells the leader that it is callable. The leader then removes
    /// from the registration the topics that were deleted while the broker was away.
    pub(crate) async fn report_callable(self: &Arc<Self>, register: &Register, deadline: Instant) {
        if let Some(host) = self.callable_host(register) {
            let request = Request::CallableAt(register.key.clone(), host);
            // Errors are ignored, because a leader of an earlier release cannot read this request. If it is lost, a
            // deleted topic is in the routes until the broker is told of the deletion, as for a broker behind a NAT.
            self.call::<()>(None, request, deadline).await.ok();
        }
    }

    /// Dials the source host of this connection in the background, and records it if the broker listens there. It is
    /// called after each renewal on the connection.
    pub(crate) fn probe_source_host(self: &Arc<Self>, id: ConnectionId, key: &BrokerKey) {
        let Ok(permit) = Arc::clone(&self.liveness.host_probes).try_acquire_owned() else { return };
        let socket =
            self.liveness.connections.lock().source_socket_to_probe(id, key, Instant::now());
        let Some(socket) = socket.filter(|at| self.is_one_host(at.ip())) else { return };
        let (this, key) = (Arc::clone(self), key.clone());
        self.spawn(async move {
            if this.liveness.dial(socket).await == Dialled::Accepted {
                this.liveness.connections.lock().set_listen_host(id, &key);
            }
            drop(permit);
        });
    }
}
