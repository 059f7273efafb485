//! Finds out whether a broker's process is still there, by its connections and its port.
//!
//! When a process ends, its host closes its connections and refuses new ones to its port, at once. So a broker need not
//! stay in the routes until its lease ends (docs/GUARANTEES.md, "Closed connections"):
//!
//! ```text
//! a connection ends ──► its replica reports it to the leader ──grace──► the leader asks every member
//!                       ──► the leader and the other members dial the broker ──► evidence ──► the lease ends, or not
//! ```
//!
//! | file | holds |
//! | --- | --- |
//! | this file | [`Liveness`]: what one replica knows about the processes of brokers |
//! | `connections` | the connections of brokers to this replica (pure) |
//! | `others` | what the other replicas have said about their connections (pure) |
//! | `report` | tells the leader which brokers have lost their connections |
//! | `disconnected` | these brokers, and when the leader asks about them (pure) |
//! | `inquiry` | the leader asks, dials and decides |
//! | `questions` | what replicas ask each other about brokers, and how they find the answers |
//! | `evidence` | what the replicas know of one broker, and what follows from it (pure) |
//! | `address` | which addresses may be dialled (pure) |
//! | `calls` | brokers are called over TLS if they speak it |
//! | `presence` | the open request by which a broker that registers over HTTP has a connection |
//! | `hosts` | the hosts that brokers call from, and whether they listen there |
//! | `planted` | a wrapper around the judgement of evidence, with a bug for tests |

pub(crate) mod address;
mod calls;
pub(crate) mod connections;
mod disconnected;
pub(crate) mod evidence;
mod hosts;
mod inquiry;
pub(crate) mod others;
mod planted;
mod presence;
mod questions;
mod report;

use std::collections::BTreeMap;
use std::hash::{BuildHasher as _, RandomState};
use std::io::ErrorKind;
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use parking_lot::Mutex;
use signpost_raft::machine::Index;
use signpost_raft::network::{Network, Tcp};
use signpost_remoting::Network as Subnet;
use signpost_tls::TlsKeys;
use tokio::sync::{Notify, Semaphore};
use tokio::time::timeout;

use self::connections::ConnectionTable;
use self::disconnected::Disconnected;
use self::evidence::Dialled;
use self::others::OtherReplicas;
use crate::config::RemotingConfig;
use crate::routes::command::BrokerKey;

/// How long a broker's host has to answer.
const DIAL_TIMEOUT: Duration = Duration::from_millis(150);

/// How many brokers are dialled at once to find the hosts where they listen. The others are dialled when they register
/// again.
const HOST_PROBES_MAX: usize = 256;

/// What one replica knows about the processes of brokers.
pub(crate) struct Liveness {
    pub(crate) connections: Mutex<ConnectionTable>,
    /// If both are locked, the connections are locked first.
    pub(crate) others: Mutex<OtherReplicas>,
    /// Used by the leader.
    disconnected: Mutex<Disconnected>,
    /// Wakes the task that tells the leader of ended connections.
    wake_reporter: Notify,
    /// Wakes the leader's task that asks about disconnected brokers.
    wake_inquiry: Notify,
    /// Limits how many brokers are dialled at once to find the hosts where they listen.
    host_probes: Arc<Semaphore>,
    /// The network over which brokers are dialled. TCP, unless a simulation has set another one.
    network: Arc<OnceLock<Arc<dyn Network>>>,
    /// The keys for TLS with brokers. Unset: brokers are called in plain text.
    tls_keys: Arc<OnceLock<TlsKeys>>,
    probe_networks: Vec<Subnet>,
    /// The hosts that brokers which register over HTTP have connected from.
    hosts: Mutex<BTreeMap<BrokerKey, IpAddr>>,
}

impl Liveness {
    pub(crate) fn new(config: &RemotingConfig) -> Self {
        Self {
            connections: Mutex::new(ConnectionTable::new(RandomState::new().hash_one(()))),
            others: Mutex::default(),
            disconnected: Mutex::new(Disconnected::new(config.close_grace)),
            wake_reporter: Notify::new(),
            wake_inquiry: Notify::new(),
            host_probes: Arc::new(Semaphore::new(HOST_PROBES_MAX)),
            network: Arc::default(),
            tls_keys: Arc::default(),
            probe_networks: config.probe_networks.clone(),
            hosts: Mutex::default(),
        }
    }

    /// Whether this replica may dial this broker at this host: see `address`.
    pub(crate) fn may_dial(&self, key: &BrokerKey, host: IpAddr) -> bool {
        self.connections.lock().is_listen_host(key, host)
            || self.others.lock().is_listen_host(key, host)
            || self.hosts.lock().get(key) == Some(&host)
            || address::is_within(&self.probe_networks, host)
    }

    /// The host where the process of this epoch listens, if a connection to any replica has shown it.
    fn listen_host(&self, key: &BrokerKey, epoch: Index) -> Option<IpAddr> {
        let listen_host = self.connections.lock().listen_host(key, epoch);
        listen_host.or_else(|| self.others.lock().listen_host(key, epoch))
    }

    /// Wakes the task that reports disconnected brokers to the leader.
    pub(crate) fn tell_leader(&self) {
        self.wake_reporter.notify_one();
    }

    /// Finds out whether anybody listens there. The connection is closed at once, and nothing is sent.
    pub(crate) async fn dial(&self, socket: SocketAddr) -> Dialled {
        let address = socket.to_string();
        let dialling = self.network.get().map_or(&Tcp as &dyn Network, AsRef::as_ref);
        match timeout(DIAL_TIMEOUT, dialling.dial(&address)).await {
            Ok(Ok(_connection)) => Dialled::Accepted,
            Ok(Err(error)) if error.kind() == ErrorKind::ConnectionRefused => Dialled::Refused,
            Ok(Err(_)) | Err(_) => Dialled::Unanswered,
        }
    }
}

#[cfg(test)]
mod tests {
    use signpost_raft::network::{NetworkFuture, Stream};

    use super::*;
    use crate::fake_log::{Scene, stock_master};
    use crate::routes::command::Register;

    struct FailingNetwork(ErrorKind);

    impl Network for FailingNetwork {
        fn dial<'a>(&'a self, _: &'a str) -> NetworkFuture<'a, Box<dyn Stream>> {
            Box::pin(async { Err(self.0.into()) })
        }
    }

    #[tokio::test(start_paused = true)]
    async fn the_leader_dials_where_another_replica_may_and_only_a_refusal_is_proof() {
        let broker = Register { address: "10.0.0.1:10911".into(), ..stock_master("a", &[]) };
        for error in [ErrorKind::ConnectionRefused, ErrorKind::HostUnreachable] {
            let (leader, other, key) = (Scene::new(), Scene::new(), &broker.key);
            leader.log.set_peer_of(2, crate::service::call_handler(&other.service));
            other.service.record_broker_host(key, Some([10, 0, 0, 1].into()));
            for (scene, may_dial) in [(&other, true), (&leader, false)] {
                scene.service.dial_brokers_over(Arc::new(FailingNetwork(error)));
                scene.register_stock(broker.clone(), None).await.expect("registered");
                let beat = scene.service.beat_of(key, broker.address.clone(), None);
                assert_eq!(beat.is_callable, may_dial);
            }
            let report = [(key.clone(), leader.log.last_index())];
            leader.service.take_report(&report, leader.deadline()).await.expect("it leads");
            tokio::time::sleep(Duration::from_secs(5)).await;
            assert_eq!(leader.log.expiries(), usize::from(error == ErrorKind::ConnectionRefused));
        }
    }
}
