//! Everything that faults act upon, and the record of what was done.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use signpost_local::Error;
use signpost_local::cluster::leader_of;
use signpost_raft::machine::{NodeId, Term};

use super::kind::{FaultKind, Lane};
use super::record::FaultRecord;
use crate::cluster::Cluster;
use crate::lock;
use crate::network::balancer::Balancer;
use crate::random::Random;
use crate::scenario::Scenario;
use crate::watch::Watch;
use crate::workload::client::ClientSettings;
use crate::workload::stock::StockBrokers;

/// The cluster of a run with everything around it.
pub(crate) struct Testbed {
    pub(crate) cluster: Arc<Cluster>,
    /// The observed state of the replicas.
    pub(crate) watch: Watch,
    /// What clients need. Storms need it too, because they are a workload as well as a fault.
    pub(crate) clients: ClientSettings,
    /// Stock brokers; some of them connect through the balancer.
    pub(crate) stock: StockBrokers,
    /// A load balancer before the replicas' port 9876.
    pub(super) balancer: Balancer,
    /// How many brokers register in a storm.
    pub(super) storm_brokers: u64,
    pub(super) large_bytes: u64,
    storms: AtomicU64,
    records: Mutex<Vec<FaultRecord>>,
    log_checks: Mutex<Vec<Result<(), String>>>,
}

impl Testbed {
    /// A testbed without faults. Fails when there are no ports left.
    pub(crate) fn new(
        cluster: &Arc<Cluster>,
        watch: Watch,
        clients: ClientSettings,
        scenario: &Scenario,
    ) -> Result<Testbed, Error> {
        let behind = Arc::clone(cluster);
        let (host, address) = (cluster.network.balancer_host(), cluster.network.own_address()?);
        Ok(Testbed {
            cluster: Arc::clone(cluster),
            watch,
            stock: StockBrokers::new(clients.clone()),
            clients,
            balancer: Balancer::new(address, host, Arc::new(move || behind.remoting())),
            storm_brokers: scenario.storm_brokers,
            large_bytes: scenario.large_bytes,
            storms: AtomicU64::new(0),
            records: Mutex::default(),
            log_checks: Mutex::default(),
        })
    }

    /// The time since the run began.
    pub(crate) fn now(&self) -> Duration {
        self.clients.recorder.now()
    }

    /// Starts the balancer and `count` stock brokers: every other one connects through it, the others to all
    /// replicas.
    pub(crate) async fn start_stock(&self, count: u64) -> Result<(), Error> {
        if count == 0 {
            return Ok(());
        }
        self.balancer.start().await?;
        for number in 0..count {
            let (cluster, balancer) = (Arc::clone(&self.cluster), self.balancer.at);
            let balanced = number % 2 == 1;
            let replicas = move || if balanced { vec![(0, balancer)] } else { cluster.remoting() };
            let address = self.cluster.network.own_address()?;
            self.stock.add(address, Arc::new(replicas), !balanced).await?;
        }
        Ok(())
    }

    /// Adds what a replica without a log was found to do, unless a change of members went on since that fault began:
    /// what another fault may have brought about is nobody's failure.
    pub(super) fn judge_log(&self, found: Result<(), String>) {
        let records = self.records();
        let of_lane = |lane| records.iter().rev().filter(move |one| one.kind.lane() == lane);
        let began = of_lane(Lane::Cluster).next().map(|own| own.began);
        if of_lane(Lane::Members).all(|other| other.ended.is_some() && other.ended < began) {
            lock(&self.log_checks).push(found);
        }
    }

    pub(crate) fn log_checks(&self) -> Vec<Result<(), String>> {
        lock(&self.log_checks).clone()
    }

    pub(crate) fn records(&self) -> Vec<FaultRecord> {
        lock(&self.records).clone()
    }

    /// Records that a fault begins. Returns the record's place.
    pub(super) fn open_record(&self, kind: FaultKind) -> usize {
        let record = FaultRecord {
            kind,
            nodes: Vec::new(),
            leader: self.leader(),
            began: self.now(),
            ended: None,
            note: String::new(),
            failed: false,
        };
        let mut records = lock(&self.records);
        records.push(record);
        records.len() - 1
    }

    pub(super) fn change_record(&self, at: usize, change: impl FnOnce(&mut FaultRecord)) {
        if let Some(record) = lock(&self.records).get_mut(at) {
            change(record);
        }
    }

    /// Records that a fault has ended, or that it failed.
    pub(super) fn close_record(&self, at: usize, made: Result<(), Error>) {
        let now = self.now();
        self.change_record(at, |record| {
            record.ended = Some(now);
            if let Err(error) = made {
                record.failed = true;
                record.add_note(&error.to_string());
            }
        });
    }

    /// Term and number of the leader, by its own latest status.
    pub(super) fn leader(&self) -> Option<(Term, NodeId)> {
        leader_of(&self.watch.statuses())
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

    /// The leader, or any voter while nobody leads, and the other voters, in an order that `choice` decides. There
    /// must be two voters at least.
    pub(super) fn leader_and_others(&self, choice: u64) -> Result<(NodeId, Vec<NodeId>), Error> {
        let mut voters = self.voters();
        if voters.len() < 2 {
            return Err(Error::new("there are not two voters"));
        }
        Random::fork(choice, 1).shuffle(&mut voters);
        let leader = self.leader().map(|(_, leader)| leader);
        let leader = leader.filter(|leader| voters.contains(leader)).unwrap_or(voters[0]);
        voters.retain(|node| *node != leader);
        Ok((leader, voters))
    }

    /// The number of the next storm, or of the next large registration.
    pub(super) fn next_storm(&self) -> u64 {
        self.storms.fetch_add(1, Ordering::Relaxed)
    }

    pub(super) async fn repair_links(&self) -> Result<(), Error> {
        self.cluster.network.set(&BTreeMap::new()).await
    }

    /// Ends all faults that may remain: repairs all links, resumes and starts all processes.
    pub(crate) async fn heal(&self) -> Result<(), Error> {
        self.repair_links().await?;
        for node in self.cluster.nodes() {
            self.cluster.local.resume(node)?;
            self.cluster.start_replica(node, None).await?;
        }
        for name in self.cluster.brokers.keys() {
            self.cluster.start_broker(name)?;
        }
        Ok(())
    }
}
