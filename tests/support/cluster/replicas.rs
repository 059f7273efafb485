//! Starts, kills, pauses, stops and moves replicas.

use signpost_local::plan::{Membership, ReplicaPlan};
use signpost_testkit::wait::until;

use super::Cluster;
use crate::support::process::Process;

impl Cluster {
    /// Starts all replicas that do not run, at once, and waits until they are ready.
    pub(crate) async fn start_all(&self) {
        self.local.start_replicas().await.unwrap_or_else(|error| panic!("{error}"));
    }

    /// Starts a replica and waits until it is ready.
    pub(crate) async fn start_replica(&self, id: u64) {
        self.launch(id);
        self.ready(id).await;
    }

    pub(crate) fn launch(&self, id: u64) {
        self.local.start_replica(id).expect("it starts");
    }

    /// Starts a replica with the words of `launcher` before its command. Later starts do not use them.
    pub(crate) fn launch_by(&self, id: u64, launcher: impl Into<Vec<String>>) {
        let plan = ReplicaPlan { launcher: launcher.into(), ..self.replica(id) };
        self.local.start_replica_as(id, &plan).expect("it starts");
    }

    /// Changes how this replica is started, from its next start on.
    pub(crate) fn replan(&self, id: u64, change: impl FnOnce(&mut ReplicaPlan)) {
        let mut plan = self.replica(id);
        change(&mut plan);
        self.local.plan_replica(id, plan);
    }

    /// From its next start on this replica has a further option.
    pub(crate) fn give_option(&self, id: u64, name: &str, value: impl ToString) {
        self.replan(id, |plan| drop(plan.options.insert(name.to_owned(), value.to_string())));
    }

    pub(crate) fn options_of(&self, id: u64) -> Vec<String> {
        self.local.replica_args(id, &self.replica(id)).split_off(1)
    }

    pub(crate) fn pid(&self, id: u64) -> u32 {
        self.local.pid(id).unwrap_or_else(|| panic!("replica {id} does not run"))
    }

    /// Starts a new replica with an unused id, which waits to be added.
    pub(crate) fn launch_joining(&mut self, id: u64) {
        assert!(self.local.plan(id).is_none(), "replica {id} is new");
        self.plan_replica(id, Membership::Joining);
        self.launch(id);
    }

    /// Starts a new replica, and adds it to the cluster through the replica `member`.
    pub(crate) async fn add(&mut self, member: u64, id: u64) {
        self.launch_joining(id);
        until("the new replica serves", || self.status(id)).await;
        self.command(member, &format!("add {id} {}", self.peer(id))).await.unwrap();
    }

    /// Gives a stopped replica new ports. Only replicas that are started from now on are told of them.
    pub(crate) fn relocate(&mut self, id: u64) {
        assert_eq!(self.local.pid(id), None, "replica {id} runs");
        self.plan_replica(id, self.replica(id).membership);
    }

    /// kill -9.
    pub(crate) fn kill(&self, id: u64) {
        self.take(id).kill();
    }

    /// kill -9 of the leader, once there is one. Returns its number.
    pub(crate) async fn kill_leader(&self) -> u64 {
        let (leader, _) = self.leader().await;
        self.kill(leader);
        leader
    }

    /// Stops a replica gracefully, starts it again, and waits until it is ready.
    pub(crate) async fn restart(&self, id: u64) {
        self.take(id).stop().await;
        self.start_replica(id).await;
    }

    /// kill -9 of all.
    pub(crate) fn kill_all(&self) {
        let started = self.ids().into_iter().filter(|id| self.local.pid(*id).is_some());
        started.for_each(|id| self.kill(id));
    }

    /// SIGSTOP.
    pub(crate) async fn pause(&self, id: u64) {
        assert!(self.local.pause(id).await.expect("our own child"), "replica {id} runs");
    }

    /// SIGCONT.
    pub(crate) fn resume(&self, id: u64) {
        self.local.resume(id).expect("our own child");
    }

    /// Hands out the process of a replica that is to be stopped, or that ends by itself.
    pub(crate) fn take(&self, id: u64) -> Process {
        Process(self.local.take(id).unwrap_or_else(|| panic!("replica {id} does not run")))
    }
}
