//! Everything that faults act upon.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use signpost_local::Error;
use signpost_local::cluster::leader_of;
use signpost_local::proxy::Proxy;
use signpost_raft::machine::NodeId;

use super::kind::Lane;
use crate::cluster::Cluster;
use crate::network::Trouble;
use crate::scenario::Scenario;
use crate::watch::Watch;
use crate::workload::settings::ClientSettings;
use crate::workload::stock::StockProcess;

/// The cluster of a run with everything around it.
pub(crate) struct Testbed {
    pub(crate) cluster: Arc<Cluster>,
    /// The observed state of the replicas.
    pub(crate) watch: Watch,
    /// What clients need. Storms need it too, because they are a workload as well as a fault.
    pub(crate) clients: ClientSettings,
    /// Stock brokers. Every second one connects through the balancer.
    pub(super) stock: Vec<StockProcess>,
    /// A load balancer in front of the replicas' port 9876.
    pub(super) balancer: Proxy,
    pub(super) scenario: Scenario,
    storms: AtomicU64,
    pub(crate) log_checks: Mutex<Vec<Result<(), String>>>,
}

impl Testbed {
    /// A testbed without faults. Fails when there are no ports left.
    pub(crate) fn new(
        cluster: Arc<Cluster>,
        watch: Watch,
        scenario: Scenario,
    ) -> Result<Self, Error> {
        let (network, clients) = (&cluster.network, watch.clients.clone());
        let replicas = Arc::clone(&clients.remoting);
        let behind = Arc::new(move || replicas().iter().flat_map(|(_, at)| at.parse()).collect());
        let balancer = Proxy::new(network.own_address()?, network.balancer_host(), behind);
        let mut stock = Vec::new();
        for number in 0..scenario.stock_brokers {
            let through = (number % 2 == 1).then_some(balancer.address);
            stock.push(StockProcess::new(number, network.own_address()?, through, clients.clone()));
        }
        let (storms, log_checks) = Default::default();
        Ok(Testbed { cluster, watch, clients, stock, balancer, scenario, storms, log_checks })
    }

    /// The time since the run began.
    pub(crate) fn now(&self) -> Duration {
        self.clients.recorder.now()
    }

    /// Starts the stock brokers, and the balancer if there are any.
    pub(crate) async fn start_stock(&self) -> Result<(), Error> {
        for broker in &self.stock {
            self.balancer.listen().await?;
            broker.start().await?;
        }
        Ok(())
    }

    /// Records how a replica with a broken log behaved. The result is dropped if a change of members has gone on since the
    /// log fault began, because that change may have caused a failure.
    pub(super) fn judge_log(&self, found: Result<(), String>) {
        let records = self.clients.recorder.faults.lock();
        let of_lane = |lane| records.iter().rev().filter(move |one| one.kind.lane() == lane);
        let began = of_lane(Lane::Cluster).next().map(|own| own.began);
        if of_lane(Lane::Members).all(|other| other.ended.is_some() && other.ended < began) {
            self.log_checks.lock().push(found);
        }
    }

    /// The voters, as the leader knows them, else all members that were started.
    pub(super) fn voters(&self) -> Vec<NodeId> {
        let statuses = self.watch.statuses();
        let known = self.cluster.nodes();
        let leader = leader_of(&statuses).and_then(|(_, leader)| statuses.get(&leader).cloned());
        let members = leader.flatten().map(|status| status.members).unwrap_or_default();
        let voters = members.iter().filter(|member| member.role == "voter").map(|member| member.id);
        let voters: Vec<NodeId> = voters.filter(|id| known.contains(id)).collect();
        if voters.is_empty() { known } else { voters }
    }

    /// The number of the next storm, or of the next large registration.
    pub(super) fn next_storm(&self) -> u64 {
        self.storms.fetch_add(1, Ordering::Relaxed)
    }

    pub(super) async fn repair_links(&self) -> Result<(), Error> {
        self.cluster.network.set(&[], Trouble::Cut).await
    }

    /// Ends all faults that may remain: repairs all links, resumes and starts all processes.
    pub(crate) async fn heal(&self) -> Result<(), Error> {
        self.repair_links().await?;
        self.cluster.end_disk_faults().await;
        for node in self.cluster.nodes() {
            self.cluster.local.resume(node)?;
            self.cluster.start_replica(node, None).await?;
        }
        self.cluster.brokers.keys().try_for_each(|name| self.cluster.start_broker(name))
    }
}
