//! Three replicas, the connections of brokers to them, and the hosts of brokers as the replicas dial them.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use parking_lot::Mutex;
use signpost_raft::machine::{Index, NodeId};
use signpost_raft::network::{Network, NetworkFuture, Stream};
use signpost_raft::replica::CallFuture;
use signpost_remoting::{RemotingCommand, ServerLimits, serve};
use signpost_testkit::pipes::{self, Arrivals, Wire};
use signpost_testkit::stock_broker::{Stock, stock};
use signpost_testkit::wait::until_within;
use tokio::io::{DuplexStream, duplex};
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

use super::super::Registrations;
use crate::config::NodeConfig;
use crate::fake_log::{FakeLog, Scene, master};
use crate::gateway::Gateway;
use crate::liveness::connections::ConnectionTable;
use crate::routes::RouteTables;
use crate::routes::command::RouteCommand;
use crate::service::call_handler;

/// Bytes that a connection holds before its writer waits.
const PIPE_BYTES: usize = 256 * 1024;

/// The number that identifies the new process of a restarted replica.
const RESTARTED: u64 = 2;

/// One replica and its server for brokers.
#[derive(derive_more::Deref)]
pub(super) struct SceneReplica {
    #[deref]
    scene: Scene,
    registrations: Arc<Registrations>,
    arrivals: mpsc::UnboundedSender<DuplexStream>,
    pub(super) stop: CancellationToken,
}

/// Replicas 1 (the leader), 2 and 3.
pub(super) struct ClusterScene {
    pub(super) replicas: BTreeMap<NodeId, SceneReplica>,
    pub(super) hosts: Arc<Hosts>,
}

/// The host from which all brokers of these tests connect.
pub(super) const HOST: &str = pipes::HOST;

/// What becomes of a connection to a broker's address.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Port {
    /// Nobody listens there.
    Refuses,
    /// Nobody listens there; its host takes this long to say it.
    RefusesAfter(Duration),
    Accepts,
    /// Nothing comes back.
    Silent,
}

/// The brokers' hosts, as replicas dial them: all ports are alike.
#[derive(Debug)]
pub(super) struct Hosts {
    port: Mutex<Port>,
    dialled: Mutex<Vec<String>>,
}

impl Hosts {
    pub(super) fn set(&self, port: Port) {
        *self.port.lock() = port;
    }

    /// Every address that was dialled.
    pub(super) fn dialled(&self) -> Vec<String> {
        self.dialled.lock().clone()
    }
}

impl Network for Hosts {
    fn dial<'a>(&'a self, address: &'a str) -> NetworkFuture<'a, Box<dyn Stream>> {
        self.dialled.lock().push(address.to_owned());
        let port = *self.port.lock();
        Box::pin(async move {
            match port {
                Port::Refuses => {}
                Port::RefusesAfter(time) => sleep(time).await,
                Port::Accepts => return Ok(Box::new(duplex(1).0) as Box<dyn Stream>),
                Port::Silent => std::future::pending().await,
            }
            Err(io::ErrorKind::ConnectionRefused.into())
        })
    }
}

impl SceneReplica {
    fn open(scene: Scene) -> Self {
        let gateway = Arc::new(Gateway::new(Arc::clone(&scene.service)));
        let registrations = Arc::clone(&gateway.0.registrations);
        let (arrivals, incoming) = mpsc::unbounded_channel();
        let (limits, stop) = (ServerLimits::default(), CancellationToken::new());
        tokio::spawn(serve(Arrivals(incoming), gateway, limits, stop.clone()));
        Self { scene, registrations, arrivals, stop }
    }

    /// How many registrations were recognised by their hash, and how many had to be parsed.
    pub(super) fn counts(&self) -> (u64, u64) {
        (self.registrations.repeated.load(Relaxed), self.registrations.compared.load(Relaxed))
    }

    /// From now on `answer` gets the calls of this replica to replica `to`.
    pub(super) fn intercept(
        &self,
        to: NodeId,
        answer: impl Fn(Vec<u8>) -> CallFuture + Send + Sync + 'static,
    ) {
        self.log.set_peer_of(to, Arc::new(move |_, call| answer(call)));
    }

    pub(super) fn connect(&self) -> Wire {
        let (near, far) = duplex(PIPE_BYTES);
        self.arrivals.send(far).expect("the server accepts it");
        Wire::new(near)
    }
}

impl ClusterScene {
    pub(super) fn new() -> Self {
        Self::with(|_| ())
    }

    pub(super) fn with(change: impl Fn(&mut NodeConfig)) -> Self {
        let mut replicas = BTreeMap::new();
        let hosts = Arc::new(Hosts { port: Mutex::new(Port::Refuses), dialled: Mutex::default() });
        for id in 1..=3 {
            let (log, service) = FakeLog::lead(id, &change);
            log.begin_term(1, 1);
            service.dial_brokers_over(Arc::clone(&hosts) as Arc<dyn Network>);
            replicas.insert(id, SceneReplica::open(Scene { log, service }));
        }
        for of in replicas.values() {
            for (id, other) in &replicas {
                of.log.set_peer_of(*id, call_handler(&other.service));
            }
        }
        Self { replicas, hosts }
    }

    /// Applies on the followers what the leader has proposed: their logs do not do it by themselves.
    pub(super) async fn replicate(&self) {
        for follower in self.replicas.values().skip(1) {
            follower.log.catch_up_with(&self.leader().log);
        }
        // Their servers learn of it.
        sleep(Duration::from_millis(1)).await;
    }

    pub(super) fn replica(&self, id: NodeId) -> &SceneReplica {
        &self.replicas[&id]
    }

    /// Restarts the server of a replica, which then knows nothing of former connections.
    pub(super) fn restart(&mut self, id: NodeId) {
        let SceneReplica { scene, stop, .. } = self.replica(id);
        stop.cancel();
        *scene.service.liveness.connections.lock() = ConnectionTable::new(RESTARTED);
        let restarted = SceneReplica::open(scene.clone());
        self.replicas.insert(id, restarted);
    }

    /// From now on this follower neither answers the others nor reaches the leader.
    pub(super) fn take_down(&self, id: NodeId) {
        for (_, other) in self.replicas.iter().filter(|(other, _)| **other != id) {
            other.intercept(id, |_| Box::pin(std::future::pending()));
        }
        self.replica(id).log.set_status(|status| status.leader = None);
    }

    pub(super) fn leader(&self) -> &SceneReplica {
        self.replica(1)
    }

    /// The leader's tables.
    pub(super) fn tables(&self) -> RouteTables {
        self.leader().tables()
    }

    pub(super) fn proposed(&self) -> Vec<RouteCommand> {
        self.leader().log.proposed()
    }

    /// The live epoch of a master.
    pub(super) fn epoch(&self, name: &str) -> Option<Index> {
        self.tables().registration(&master(name)).map(|live| live.epoch)
    }

    pub(super) fn is_alive(&self, name: &str) -> bool {
        self.epoch(name).is_some()
    }

    /// A broker connected to, and registered at, all three.
    pub(super) async fn broker(&self, broker: &Stock) -> Wires {
        self.broker_at(&[1, 2, 3], broker).await
    }

    pub(super) async fn broker_at(&self, replicas: &[NodeId], broker: &Stock) -> Wires {
        let mut wires = self.connect(replicas);
        wires.register_ok(broker).await;
        wires
    }

    pub(super) fn connect(&self, replicas: &[NodeId]) -> Wires {
        Wires(replicas.iter().map(|id| (*id, self.replica(*id).connect())).collect())
    }

    /// Like [`Self::broker_at`], and the followers' tables have it too.
    pub(super) async fn replicated(&self, replicas: &[NodeId], broker: &Stock) -> Wires {
        let wires = self.broker_at(replicas, broker).await;
        self.replicate().await;
        wires
    }

    /// Like [`Self::replicated`], for a broker that listens. The replicas have had time to find that out.
    pub(super) async fn listening(&self, replicas: &[NodeId], broker: &Stock) -> Wires {
        self.hosts.set(Port::Accepts);
        let wires = self.replicated(replicas, broker).await;
        sleep(Duration::from_millis(100)).await;
        wires
    }

    /// A broker's process ends: its host closes its connections, and refuses new ones.
    pub(super) fn kill(&self, wires: Wires) {
        self.hosts.set(Port::Refuses);
        drop(wires);
    }

    /// Checks that broker `a` is still registered after a minute, and that no broker has expired.
    pub(super) async fn lives_on(&self) {
        sleep(Duration::from_secs(60)).await;
        assert!(self.is_alive("a"));
        assert_eq!(self.leader().log.expiries(), 0);
    }

    /// Broker `a` leaves the leader's tables in this time.
    pub(super) async fn is_gone_within(&self, time: Duration) {
        self.until(time, |scene| !scene.is_alive("a")).await;
    }

    /// Like [`Self::is_gone_within`], but by this deadline. `case` names what is tested.
    pub(super) async fn is_gone_by(&self, deadline: Instant, case: &str) {
        let is_gone = async || self.epoch("a").map_or(Ok(()), Err);
        until_within(deadline - Instant::now(), case, is_gone).await;
    }

    pub(super) async fn until(&self, within: Duration, holds: impl Fn(&Self) -> bool) {
        until_within(within, "it holds", async || holds(self).ok_or("not yet")).await;
    }
}

/// Three replicas, and the broker of most tests, which is registered at all of them.
pub(super) async fn with_stock() -> (ClusterScene, Stock, Wires) {
    let scene = ClusterScene::new();
    let wires = scene.broker(&stock()).await;
    (scene, stock(), wires)
}

/// The connections of one process, by replica.
pub(super) struct Wires(pub(super) BTreeMap<NodeId, Wire>);

impl Wires {
    pub(super) fn to(&mut self, replica: NodeId) -> &mut Wire {
        self.0.get_mut(&replica).expect("connected")
    }

    pub(super) fn close(&mut self, replica: NodeId) {
        self.0.remove(&replica);
    }

    pub(super) fn each(&mut self) -> impl Iterator<Item = &mut Wire> {
        self.0.values_mut()
    }

    /// Sends a request on each connection, without waiting for the answers.
    pub(super) async fn send(&mut self, command: RemotingCommand) {
        for wire in self.each() {
            wire.send(command.clone()).await;
        }
    }

    /// Sends a request on one connection after the other, and expects success on each.
    pub(super) async fn ask_ok(&mut self, command: &RemotingCommand) {
        for wire in self.each() {
            wire.ask_ok(command.clone()).await;
        }
    }

    pub(super) async fn register_ok(&mut self, broker: &Stock) {
        self.ask_ok(&broker.registration()).await;
    }
}
