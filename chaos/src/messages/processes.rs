//! The processes of a run that judges messages: name replicas, brokers and consumers.

use std::collections::BTreeMap;
use std::path::PathBuf;

use signpost_client::types::GroupEntry;
use signpost_client::{CallError, Client};
use signpost_local::Error;
use signpost_local::plan::{ReplicaPlan, on_any_disk, options, replica_name};
use signpost_local::process::{Process, signpost};
use signpost_raft::machine::NodeId;
use tokio::sync::Mutex;

use super::MessageRunKind;
use super::elections::Elections;
use crate::cluster::Cluster;
use crate::network::shapes::between;
use crate::network::{Network, Trouble};
use crate::scenario::RunRequest;

/// Members of the consumer group.
const CONSUMERS: usize = 3;
/// Brokers are nodes of the network too, with numbers above those of replicas.
const FIRST_BROKER_NODE: NodeId = 11;

/// One process, over all its starts.
#[derive(Debug)]
pub(super) struct Target {
    /// The name of its data directory and its log.
    pub(super) name: String,
    pub(super) program: Program,
    /// Its number in the network. Consumers have none.
    node: Option<NodeId>,
}

#[derive(Debug)]
pub(super) enum Program {
    Replica(NodeId),
    /// A broker with its name in routes. It gets the addresses that a replica would get at its node.
    Broker(String, Box<ReplicaPlan>),
    /// A consumer that finds its brokers at these addresses.
    Consumer(String),
}

impl Target {
    /// Its name in routes, if it is a broker.
    pub(super) fn broker(&self) -> Option<&str> {
        if let Program::Broker(name, _) = &self.program { Some(name) } else { None }
    }
}

/// All processes of the run. They end when this is dropped.
#[derive(Debug)]
pub(super) struct Processes {
    pub(super) kind: MessageRunKind,
    pub(super) request: RunRequest,
    pub(super) cluster: Cluster,
    /// Replicas, then brokers, then consumers.
    pub(super) targets: Vec<Target>,
    /// The name cluster's HTTP addresses, and its `namesrvAddr`. Clients take them in turn.
    pub(super) addresses: [String; 2],
    /// The file in which consumers write down what they have handled.
    pub(super) handled: PathBuf,
    /// The elections that [`Self::groups`] has seen.
    pub(super) elections: parking_lot::Mutex<Elections>,
    /// Whom each node has been cut off from by its own fault.
    cuts: Mutex<BTreeMap<NodeId, Vec<NodeId>>>,
}

impl Processes {
    /// Prepares directories and network; nothing runs yet.
    pub(super) async fn prepare(kind: MessageRunKind, request: RunRequest) -> Result<Self, Error> {
        let mut only_replicas = request.clone();
        only_replicas.scenario.brokers = 0;
        let cluster = Cluster::prepare(&only_replicas, false).await?;
        let replica =
            |id| Target { name: replica_name(id), program: Program::Replica(id), node: Some(id) };
        let mut targets: Vec<Target> = cluster.nodes().into_iter().map(replica).collect();
        let mut node = FIRST_BROKER_NODE;
        for (number, letter) in (0..request.scenario.brokers).zip('a'..='z') {
            let members = match kind {
                MessageRunKind::Consumers => 1,
                MessageRunKind::BrokerFailover => 2 + number % 2,
            };
            for member in 1..=members {
                let plan = Box::new(cluster.network.add(node).await?);
                let program = Program::Broker(format!("broker-{letter}"), plan);
                let name = format!("broker-{letter}-{member}");
                targets.push(Target { name, program, node: Some(node) });
                node += 1;
            }
        }
        let remoting: Vec<_> = cluster.remoting().into_iter().map(|(_, at)| at).collect();
        let addresses = [cluster.local.namesrv(), remoting.join(";")];
        for (number, addresses) in (1..=CONSUMERS).zip(addresses.iter().cycle()) {
            let program = Program::Consumer(addresses.clone());
            targets.push(Target { name: format!("consumer-{number}"), program, node: None });
        }
        let (handled, cuts) = (request.dir.join("handled.jsonl"), Mutex::default());
        let elections = parking_lot::Mutex::default();
        Ok(Processes { kind, request, cluster, targets, addresses, handled, elections, cuts })
    }

    /// The name of each broker process, and its name in routes.
    pub(super) fn brokers(&self) -> impl Iterator<Item = (&str, &str)> {
        self.targets.iter().filter_map(|one| Some((&*one.name, one.broker()?)))
    }

    pub(super) fn consumers(&self) -> impl Iterator<Item = &Target> {
        self.targets.iter().filter(|one| matches!(one.program, Program::Consumer(_)))
    }

    /// Reads the groups of brokers, and notes their elections.
    pub(super) async fn groups(&self, names: &Client) -> Result<Vec<GroupEntry>, CallError> {
        let groups = names.groups().await?.value.groups;
        self.elections.lock().note(&groups);
        Ok(groups)
    }

    /// Only namespaces can cut off brokers, because proxies are only between the replicas.
    pub(super) fn can_cut_brokers(&self) -> bool {
        matches!(self.cluster.network, Network::Namespaces(_))
    }

    /// Starts a process that does not run.
    pub(super) async fn start(&self, target: &Target) -> Result<(), Error> {
        let (local, name) = (&self.cluster.local, target.name.as_str());
        match &target.program {
            Program::Replica(id) => self.cluster.start_replica(*id, None).await?,
            Program::Broker(in_routes, plan) => {
                let mut own = on_any_disk();
                own.insert("name".to_owned(), in_routes.clone());
                if self.kind == MessageRunKind::BrokerFailover {
                    own.extend(options([("replicate", "sync"), ("slave-lag-max", "2s")]));
                    // Without a ttl of its own, a silent master is replaced only after 10 s. No fault lasts so long.
                    let ttl = format!("{}ms", self.request.scenario.lease_ttl_ms);
                    own.insert("lease-ttl".to_owned(), ttl);
                    own.insert("ha-listen".to_owned(), plan.http.to_string());
                }
                local.start_broker(&plan.launcher, name, plan.remoting, own)?;
            }
            Program::Consumer(addresses) => {
                let handled = self.handled.display().to_string();
                let args = ["chaos", "--as-consumer", addresses, &handled].map(str::to_owned);
                let command = signpost(&self.request.program, &[], &args);
                local.put_back(Process::start(name, command, &local.log_path(name))?);
            }
        }
        Ok(())
    }

    /// Kills a process with SIGKILL, if it runs.
    pub(super) async fn kill(&self, target: &Target) {
        match &target.program {
            Program::Replica(id) => self.cluster.kill(*id).await,
            _ => self.cluster.kill_process(target.name.as_str()).await,
        }
    }

    /// Cuts a process off from those that `from` chooses, in place of its former cut. Clients reach it all the time.
    pub(super) async fn cut(
        &self,
        target: &Target,
        from: impl Fn(&Target) -> bool,
    ) -> Result<(), Error> {
        let Some(node) = target.node else { return Ok(()) };
        let mut cuts = self.cuts.lock().await;
        let others = self.targets.iter().filter(|other| from(other));
        cuts.insert(node, others.filter_map(|other| other.node).collect());
        let links = cuts.iter().flat_map(|(node, others)| between(&[*node], others));
        self.cluster.network.set(&links.collect::<Vec<_>>(), Trouble::Cut).await
    }
}
