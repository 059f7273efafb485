//! The replicas of a run, and what can be done to them. Three replicas bootstrap the cluster; others may replace them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use parking_lot::Mutex;
use signpost_chaos::access::proofs::SECRETS_KEY;
use signpost_chaos::checks::convergence::ReplicaState;
use signpost_chaos::workload::settings::Replicas;
use signpost_raft::disk::simulated::{Loss, SimulatedDisk};
use signpost_raft::machine::{NodeId, Term};
use signpost_raft::status::Role;
use signpost_raft::store::journal::{JournalRecord, read_journal};
use tempfile::TempDir;
use tokio_util::sync::CancellationToken;

use crate::network::host;
use crate::node::{BOOTSTRAPPING, Node, SECRETS_KEY_FILE};
use crate::world::{Death, World};

/// The replicas of one run.
pub(crate) struct Cluster {
    seed: u64,
    nodes: BTreeMap<NodeId, Arc<Node>>,
    /// The replicas that clients know of.
    members: Arc<Mutex<Vec<NodeId>>>,
    /// The replicas that never come back.
    gone: BTreeSet<NodeId>,
    dir: TempDir,
}

impl Cluster {
    /// Starts three replicas, which bootstrap a cluster.
    pub(crate) fn start(world: &mut World, seed: u64) -> Cluster {
        // The prefix has the process id: all processes draw the same random names, because their clocks stand still. After
        // three collisions, `tempfile` would use up random numbers of the seed, and the run would take another course.
        let dir = TempDir::with_prefix(format!("simulation-{}-", std::process::id()))
            .expect("a temporary directory");
        std::fs::write(dir.path().join(SECRETS_KEY_FILE), SECRETS_KEY).expect("a file for the key");
        let members = Arc::new(Mutex::new(BOOTSTRAPPING.collect()));
        let (nodes, gone) = Default::default();
        let mut cluster = Cluster { seed, nodes, members, gone, dir };
        for id in BOOTSTRAPPING {
            cluster.add(world, id, None);
        }
        cluster
    }

    fn add(&mut self, world: &mut World, id: NodeId, joins: Option<Vec<NodeId>>) {
        self.nodes.insert(id, Arc::new(Node::new(id, self.seed, joins, self.dir.path())));
        self.restart(world, id);
    }

    /// Starts an empty replica under a new number. It is a member once operators have made it one.
    pub(crate) fn join(&mut self, world: &mut World) -> NodeId {
        let id = self.nodes.keys().max().map_or(1, |highest| highest + 1);
        self.add(world, id, Some(self.members()));
        self.members.lock().push(id);
        id
    }

    /// Kills a replica that never comes back.
    pub(crate) fn kill_forever(&mut self, world: &mut World, id: NodeId, death: Death) {
        self.gone.insert(id);
        world.kill(id, death);
    }

    /// Removes a replica from the list that clients know.
    pub(crate) fn forget(&mut self, id: NodeId) {
        self.members.lock().retain(|member| *member != id);
    }

    /// Kills a replica; its disk keeps what was synchronised, and what `loss` leaves of the rest.
    pub(crate) fn crash(&self, world: &mut World, id: NodeId, death: Death, loss: Loss) {
        world.kill(id, death);
        let mut disk = self.nodes[&id].disk.lock();
        *disk = disk.crash(loss);
        disk.set_sync_latency(Some(self.nodes[&id].sync_latency.clone()));
    }

    /// Starts a replica, unless it runs, or never comes back.
    pub(crate) fn restart(&self, world: &mut World, id: NodeId) {
        if self.gone.contains(&id) || world.is_alive(id) {
            return;
        }
        let node = Arc::clone(&self.nodes[&id]);
        *node.stop.lock() = CancellationToken::new();
        world.boot(id, &host(id), move |nic| node.run(nic));
    }

    /// Lets a replica stop as an operator would.
    pub(crate) fn stop(&self, id: NodeId) {
        self.nodes[&id].stop.lock().cancel();
    }

    /// A handle of a replica's disk.
    pub(crate) fn disk(&self, id: NodeId) -> SimulatedDisk {
        self.nodes[&id].disk.lock().clone()
    }

    /// Ends a disk's faults. If the disk has failed meanwhile, its replica starts again on what the disk kept.
    /// Returns whether the disk had failed.
    pub(crate) fn heal(&self, world: &mut World, id: NodeId, loss: Loss) -> bool {
        let disk = self.disk(id);
        disk.heal();
        disk.set_sync_latency(Some(self.nodes[&id].sync_latency.clone()));
        let failed = disk.failures() > 0;
        if failed {
            self.crash(world, id, Death::Killed, loss);
            self.restart(world, id);
        }
        failed
    }

    pub(crate) fn members(&self) -> Vec<NodeId> {
        self.members.lock().clone()
    }

    /// The members as they come and go, each with this address.
    pub(crate) fn members_at(&self, address: fn(NodeId) -> String) -> Replicas {
        let members = Arc::clone(&self.members);
        Arc::new(move || members.lock().iter().map(|node| (*node, address(*node))).collect())
    }

    /// The members that run, or will be restarted.
    pub(crate) fn present(&self) -> Vec<NodeId> {
        self.members().into_iter().filter(|id| !self.gone.contains(id)).collect()
    }

    /// Term and number of the leader: of the living replicas that say that they lead, the one with the highest term.
    pub(crate) fn leader(&self) -> Option<(Term, NodeId)> {
        let statuses = self.nodes.values().filter_map(|node| Some(node.service()?.status()));
        let leading = statuses.filter(|status| status.role == Role::Leader);
        leading.map(|status| (status.term, status.node_id)).max()
    }

    /// Whether a leader's mass-expiry brake holds.
    pub(crate) fn brake_holds(&self) -> bool {
        let mut services = self.nodes.values().filter_map(|node| node.service());
        services.any(|service| service.counters().brake_holds)
    }

    /// The state of the living members.
    pub(crate) fn states(&self) -> Vec<ReplicaState> {
        let state = |id: &NodeId| {
            let service = self.nodes[id].service()?;
            let (status, view) = (service.status(), service.reads().view_unchecked());
            let (applied, digest) = (view.applied, view.tables.digest());
            Some(ReplicaState { node: status.node_id, leader: status.leader, applied, digest })
        };
        self.members().iter().filter_map(state).collect()
    }

    /// Everything that each replica has applied, across all its restarts.
    pub(crate) fn journals(&self) -> BTreeMap<NodeId, Vec<JournalRecord>> {
        // A replica that died before it had data has none.
        let nodes = self.nodes.iter().filter(|(_, node)| node.journal.exists());
        nodes.map(|(id, node)| (*id, read_journal(&node.journal).expect("a journal"))).collect()
    }
}
