//! Replicas of the name service and brokers on this machine: start, kill, pause and stop them. All methods take `&self`,
//! so that tasks can share a cluster.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::fs;
use std::io;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{join_all, try_join_all};
use parking_lot::Mutex;
use signpost_client::types::ClusterStatus;
use signpost_client::{Client, Options, ReadMode};
use tokio::sync::Mutex as AsyncMutex;
use tokio::time::{Instant, sleep};

use crate::Error;
use crate::http::{Answer, Caller, read_status};
use crate::log::{LogOutput, tail};
use crate::plan::{CommandOptions, Membership, ProcessName, ReplicaPlan, arguments, options};
use crate::process::{Process, describe_exit, signpost};

/// How long a replica or broker may take to come up.
pub const START_TIMEOUT: Duration = Duration::from_secs(30);
/// How long a process may take to stop after SIGTERM.
pub const STOP_GRACE: Duration = Duration::from_secs(8);
/// The RocketMQ cluster of all embedded brokers, under RocketMQ's own default name.
pub const BROKER_CLUSTER: &str = "DefaultCluster";

/// How often an awaited condition is checked.
const LOOK_INTERVAL: Duration = Duration::from_millis(10);

/// How long one replica may take to tell its status.
const STATUS_TIMEOUT: Duration = Duration::from_millis(500);

/// A cluster whose processes are children of this one, and end with it.
#[derive(Debug)]
pub struct LocalCluster {
    program: PathBuf,
    dir: PathBuf,
    /// The options of every replica.
    options: CommandOptions,
    replicas: Mutex<BTreeMap<u64, ReplicaPlan>>,
    processes: Mutex<BTreeMap<ProcessName, Process>>,
    /// Kept connections for status requests. Each closed connection would occupy a port for a minute.
    callers: Mutex<BTreeMap<u64, Arc<AsyncMutex<Caller>>>>,
}

impl LocalCluster {
    /// A cluster without replicas. Its processes run `program` with these options, and write below `dir`.
    pub fn new(program: &Path, dir: &Path, options: CommandOptions) -> io::Result<LocalCluster> {
        fs::create_dir_all(dir.join("logs"))?;
        let (program, dir) = (program.to_owned(), dir.to_owned());
        let (replicas, processes, callers) = Default::default();
        Ok(LocalCluster { program, dir, options, replicas, processes, callers })
    }

    /// Adds a replica, or changes how one is started from its next start on.
    pub fn plan_replica(&self, id: u64, plan: ReplicaPlan) {
        self.replicas.lock().insert(id, plan);
    }

    /// How a replica is started.
    pub fn plan(&self, id: u64) -> Option<ReplicaPlan> {
        self.replicas.lock().get(&id).cloned()
    }

    /// Kills a replica and forgets it.
    pub async fn discard(&self, id: u64) {
        self.kill(id).await;
        self.replicas.lock().remove(&id);
    }

    /// All replicas, running or not.
    pub fn ids(&self) -> Vec<u64> {
        self.replicas.lock().keys().copied().collect()
    }

    /// The data directory of a process.
    pub fn data_dir(&self, process: impl Into<ProcessName>) -> PathBuf {
        self.dir.join(process.into().0)
    }

    /// The file with all logs of a process.
    pub fn log_path(&self, process: impl Into<ProcessName>) -> PathBuf {
        self.dir.join("logs").join(format!("{}.log", process.into().0))
    }

    /// All replicas, as `--namesrv` takes them.
    pub fn namesrv(&self) -> String {
        let replicas = self.replicas.lock();
        let urls = replicas.values().map(|replica| format!("http://{}", replica.http));
        urls.collect::<Vec<_>>().join(",")
    }

    /// A new client of all replicas, which has not learned anything about them yet.
    pub fn client(&self, options: Options) -> Result<Client, Error> {
        Client::new(self.namesrv().split(','), options).map_err(Error::new)
    }

    /// Starts a replica, unless its process is there already.
    pub fn start_replica(&self, id: u64) -> io::Result<()> {
        let unknown = || io::Error::other(format!("there is no replica {id}"));
        self.start_replica_as(id, &self.plan(id).ok_or_else(unknown)?)
    }

    /// Starts a replica by another plan than its own, this time only.
    pub fn start_replica_as(&self, id: u64, plan: &ReplicaPlan) -> io::Result<()> {
        let mut command = signpost(&self.program, &plan.launcher, &self.replica_args(id, plan));
        command.envs(&plan.environment);
        self.start(id.into(), command, plan.output)
    }

    /// The arguments with which a replica is started by this plan: `namesrv`, and its options.
    pub fn replica_args(&self, id: u64, replica: &ReplicaPlan) -> Vec<String> {
        let is_named = |other: u64, plan: &ReplicaPlan| match plan.membership {
            Membership::Bootstrapping => true,
            Membership::Joining => other == id,
            Membership::Joined => false,
        };
        let replicas = self.replicas.lock();
        let peers = replicas.iter().filter(|(other, plan)| is_named(**other, plan));
        let peers: Vec<String> = peers.map(|(id, plan)| format!("{id}={}", plan.peer)).collect();
        let mut own = options([
            ("node-id", id.to_string()),
            ("data-dir", self.data_dir(id).display().to_string()),
            ("http-addr", replica.http.to_string()),
            ("remoting-addr", replica.remoting.to_string()),
            ("peer-addr", replica.peer_listen.unwrap_or(replica.peer).to_string()),
            ("peers", peers.join(",")),
        ]);
        own.extend(self.options.clone());
        own.extend(replica.options.clone());
        let mut args = arguments("namesrv", own);
        if replica.membership == Membership::Joining {
            args.push("--join".to_owned());
        }
        args
    }

    /// Starts a broker that serves at `address`, unless its process is there already.
    /// `launcher` is the prefix of its command, if any, such as `ip netns exec NAME`. `name` names the process, and
    /// the broker too unless `more` has the option `name`.
    pub fn start_broker(
        &self,
        launcher: &[String],
        name: &str,
        address: SocketAddr,
        more: CommandOptions,
    ) -> io::Result<()> {
        let mut own = options([
            ("namesrv", self.namesrv()),
            ("cluster", BROKER_CLUSTER.to_owned()),
            ("name", name.to_owned()),
            ("listen", address.to_string()),
            ("advertise", address.to_string()),
            ("data-dir", self.data_dir(name).display().to_string()),
            ("segment-size", "64MiB".to_owned()),
        ]);
        own.extend(more);
        let command = signpost(&self.program, launcher, &arguments("broker", own));
        self.start(name.into(), command, LogOutput::File)
    }

    fn start(&self, name: ProcessName, command: Command, output: LogOutput) -> io::Result<()> {
        let log = self.log_path(name.clone());
        if let Entry::Vacant(vacant) = self.processes.lock().entry(name) {
            let process = Process::start_with_output(&vacant.key().0, command, &log, output)?;
            vacant.insert(process);
        }
        Ok(())
    }

    /// Starts all replicas that have no process, and waits until all are ready.
    pub async fn start_replicas(&self) -> Result<(), Error> {
        for id in self.ids() {
            self.start_replica(id)?;
        }
        // A replica that has ended keeps the others from becoming ready, so all are watched at once.
        let ready = self.ids().into_iter().map(|id| self.until_ready(id, START_TIMEOUT));
        try_join_all(ready).await.map(drop)
    }

    /// Calls `look` with a process, if it was started and neither killed nor stopped since.
    pub fn process<T>(
        &self,
        process: impl Into<ProcessName>,
        look: impl FnOnce(&mut Process) -> T,
    ) -> Option<T> {
        self.processes.lock().get_mut(&process.into()).map(look)
    }

    /// Removes a process from the cluster's table and returns it. The caller owns it from then on.
    pub fn take(&self, process: impl Into<ProcessName>) -> Option<Process> {
        self.processes.lock().remove(&process.into())
    }

    /// Puts back a process that was taken.
    pub fn put_back(&self, process: Process) {
        self.processes.lock().insert(process.name().into(), process);
    }

    /// The process id, if the process was started and neither killed nor stopped since.
    pub fn pid(&self, process: impl Into<ProcessName>) -> Option<u32> {
        self.process(process, |process| process.pid())
    }

    /// How a process ended by itself, if it has.
    pub fn exit_status(&self, process: impl Into<ProcessName>) -> Option<ExitStatus> {
        self.process(process, Process::exit_status).flatten()
    }

    /// Whether a process was started, and neither killed, stopped nor paused since.
    pub fn is_up(&self, process: impl Into<ProcessName>) -> bool {
        self.process(process, |process| !process.is_paused).unwrap_or(false)
    }

    /// Kills a process with SIGKILL.
    pub async fn kill(&self, process: impl Into<ProcessName>) {
        let Some(mut process) = self.take(process) else { return };
        process.kill().await;
    }

    /// Stops a process with SIGTERM, or SIGKILL if it takes too long.
    pub async fn stop(&self, process: impl Into<ProcessName>) {
        let Some(mut process) = self.take(process) else { return };
        process.stop(STOP_GRACE).await;
    }

    /// Pauses a process with SIGSTOP, and waits until all its threads have stopped. Returns whether there was
    /// one.
    pub async fn pause(&self, process: impl Into<ProcessName>) -> io::Result<bool> {
        let name = process.into();
        let Some(paused) = self.process(name.clone(), Process::pause) else { return Ok(false) };
        paused?;
        // Another task may resume the process meanwhile.
        let is_stopping = |process: &mut Process| process.is_paused && !process.is_stopped();
        while self.process(name.clone(), is_stopping) == Some(true) {
            sleep(LOOK_INTERVAL).await;
        }
        Ok(true)
    }

    /// Lets a paused process go on.
    pub fn resume(&self, process: impl Into<ProcessName>) -> io::Result<()> {
        let resume =
            |process: &mut Process| if process.is_paused { process.resume() } else { Ok(()) };
        self.process(process, resume).unwrap_or(Ok(()))
    }

    /// Waits until a replica is ready. Fails when it ends, or time is up.
    pub async fn until_ready(&self, id: u64, within: Duration) -> Result<(), Error> {
        let begun = Instant::now();
        loop {
            let why = match self.get(id, "/readyz").await {
                Ok(answer) if answer.status == 200 => return Ok(()),
                Ok(answer) => answer.text(),
                Err(why) => why,
            };
            let missing = format!("replica {id} is not ready ({why})");
            self.keep_waiting(id.into(), begun + within, &missing).await?;
        }
    }

    /// Waits until a broker is registered. Fails when it ends, or after [`START_TIMEOUT`].
    pub async fn until_registered(&self, name: &str) -> Result<(), Error> {
        let (deadline, client) = (Instant::now() + START_TIMEOUT, self.client(Options::default())?);
        loop {
            let listed = client.brokers(ReadMode::Linearizable).await;
            if listed.is_ok_and(|listed| listed.value.brokers.iter().any(|b| b.name == name)) {
                return Ok(());
            }
            let missing = format!("{name} is not registered");
            self.keep_waiting(name.into(), deadline, &missing).await?;
        }
    }

    /// Waits a moment for something that a process is to do, unless it has ended or time is up.
    /// The error begins with `missing`, and shows the end of the process's log.
    pub async fn keep_waiting(
        &self,
        name: ProcessName,
        deadline: Instant,
        missing: &str,
    ) -> Result<(), Error> {
        let ended = self.exit_status(name.clone()).map(describe_exit);
        if ended.is_some() || Instant::now() > deadline {
            let how = ended.unwrap_or_else(|| "time is up".to_owned());
            let tail = tail(&self.log_path(name.clone()));
            let message = format!("{missing}: {}: {how}; the end of its log:\n{tail}", name.0);
            return Err(Error::new(message));
        }
        sleep(LOOK_INTERVAL).await;
        Ok(())
    }

    /// The status of a replica.
    pub async fn status(&self, id: u64) -> Result<ClusterStatus, String> {
        read_status(&self.get(id, "/v1/cluster").await?)
    }

    async fn get(&self, id: u64, path: &str) -> Result<Answer, String> {
        let replica = self.plan(id).ok_or_else(|| format!("there is no replica {id}"))?;
        let caller = Arc::clone(self.callers.lock().entry(id).or_default());
        let mut caller = caller.lock().await;
        caller.get(replica.http, path, STATUS_TIMEOUT).await
    }

    /// The status of each replica; `None` for those that do not answer.
    pub async fn statuses(&self) -> BTreeMap<u64, Option<ClusterStatus>> {
        let asked =
            self.ids().into_iter().map(|id| async move { (id, self.status(id).await.ok()) });
        join_all(asked).await.into_iter().collect()
    }
}

/// Term and number of the leader: of the replicas that say that they lead, the one with the highest term.
pub fn leader_of(statuses: &BTreeMap<u64, Option<ClusterStatus>>) -> Option<(u64, u64)> {
    let leading = statuses.values().flatten().filter(|status| status.role == "leader");
    leading.map(|status| (status.term, status.node_id)).max()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ports::Ports;

    #[tokio::test]
    async fn a_start_fails_for_the_replica_that_has_ended_and_not_for_those_that_wait_for_it() {
        let dir = tempfile::tempdir().expect("a directory of the test's own");
        let cluster = LocalCluster::new(Path::new(""), dir.path(), CommandOptions::new());
        let (cluster, mut ports) = (cluster.expect("its directories are made"), Ports::default());
        for (id, script) in [(1, "exec sleep 1000"), (2, "exit 7")] {
            let plan = ReplicaPlan::on_loopback(&mut ports).expect("free ports");
            let launcher = ["sh", "-c", script].map(str::to_owned).to_vec();
            cluster.plan_replica(id, ReplicaPlan { launcher, ..plan });
        }
        let error = cluster.start_replicas().await.expect_err("none is ready").to_string();
        assert!(error.contains("namesrv-2: exit code 7"), "{error}");
    }

    #[test]
    fn peers_are_told_who_bootstraps_and_who_joins_is_told_of_itself() {
        let address = |port: u16| SocketAddr::from(([127, 0, 0, 1], port));
        let memberships = [Membership::Bootstrapping, Membership::Joining, Membership::Joined];
        let dir = tempfile::tempdir().expect("a directory of the test's own");
        let cluster = LocalCluster::new(Path::new(""), dir.path(), options([("lease-ttl", "1s")]));
        let cluster = cluster.expect("its directories are made");
        for (id, membership) in (1..=3).zip(memberships) {
            let plan = ReplicaPlan::new(address(80), address(90), address(id));
            cluster.plan_replica(id.into(), ReplicaPlan { membership, ..plan });
        }
        let args = |id| cluster.replica_args(id, &cluster.plan(id).expect("it is planned"));
        let peers = |id| args(id).iter().skip_while(|arg| *arg != "--peers").nth(1).cloned();
        assert_eq!(peers(1).as_deref(), Some("1=127.0.0.1:1"));
        assert_eq!(peers(2).as_deref(), Some("1=127.0.0.1:1,2=127.0.0.1:2"));
        assert_eq!(peers(3).as_deref(), Some("1=127.0.0.1:1"));
        let joins = [1, 2, 3].map(|id| args(id).contains(&"--join".to_owned()));
        assert_eq!(joins, [false, true, false]);
        assert!(args(1).windows(2).any(|pair| pair == ["--lease-ttl", "1s"]));
    }
}
