//! Replicas of the name service and brokers on this machine: start, kill, pause and stop them. All methods take `&self`,
//! so that tasks can share a cluster.
//!
//! | module | holds |
//! | --- | --- |
//! | this file | how each process is started |
//! | `processes` | the processes that were started: kill, pause, stop |
//! | `status` | asks the replicas for their status, and waits until processes are up |

mod processes;
mod status;

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::fs;
use std::io;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use signpost_client::{Client, Options};
use tokio::sync::Mutex as AsyncMutex;

pub use self::status::leader_of;
use crate::http::Caller;
use crate::log::LogOutput;
use crate::plan::{CommandOptions, ProcessName, ReplicaPlan, arguments, options, replica_args};
use crate::process::{Process, signpost};
use crate::{Error, lock};

/// How long a replica or broker may take to come up.
pub const START_TIMEOUT: Duration = Duration::from_secs(30);
/// How long a process may take to stop after SIGTERM.
pub const STOP_GRACE: Duration = Duration::from_secs(8);
/// The RocketMQ cluster of all embedded brokers, under RocketMQ's own default name.
pub const BROKER_CLUSTER: &str = "DefaultCluster";

/// Between two looks at something that is awaited.
const LOOK_INTERVAL: Duration = Duration::from_millis(10);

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
        Ok(LocalCluster {
            program: program.to_owned(),
            dir: dir.to_owned(),
            options,
            replicas: Mutex::default(),
            processes: Mutex::default(),
            callers: Mutex::default(),
        })
    }

    /// Adds a replica, or changes how one is started from its next start on.
    pub fn plan_replica(&self, id: u64, plan: ReplicaPlan) {
        lock(&self.replicas).insert(id, plan);
    }

    /// How a replica is started.
    #[must_use]
    pub fn plan(&self, id: u64) -> Option<ReplicaPlan> {
        lock(&self.replicas).get(&id).cloned()
    }

    /// Kills a replica and forgets it.
    pub async fn discard(&self, id: u64) {
        self.kill(id).await;
        lock(&self.replicas).remove(&id);
    }

    /// All replicas, running or not.
    #[must_use]
    pub fn ids(&self) -> Vec<u64> {
        lock(&self.replicas).keys().copied().collect()
    }

    /// The data directory of a process.
    #[must_use]
    pub fn data_dir(&self, process: impl Into<ProcessName>) -> PathBuf {
        self.dir.join(process.into().0)
    }

    /// The file with all logs of a process.
    #[must_use]
    pub fn log_path(&self, process: impl Into<ProcessName>) -> PathBuf {
        self.dir.join("logs").join(format!("{}.log", process.into().0))
    }

    /// All replicas, as `--namesrv` takes them.
    #[must_use]
    pub fn namesrv(&self) -> String {
        let replicas = lock(&self.replicas);
        let urls = replicas.values().map(|replica| format!("http://{}", replica.http));
        urls.collect::<Vec<_>>().join(",")
    }

    /// A client of all replicas that knows nothing yet.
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
    #[must_use]
    pub fn replica_args(&self, id: u64, plan: &ReplicaPlan) -> Vec<String> {
        replica_args(id, &lock(&self.replicas), plan, &self.data_dir(id), &self.options)
    }

    /// Starts a broker that serves at `address`, unless its process is there already.
    pub fn start_broker(
        &self,
        name: &str,
        address: SocketAddr,
        more: CommandOptions,
    ) -> io::Result<()> {
        self.start_broker_with_launcher(&[], name, address, more)
    }

    /// The same, with words before its command, such as `ip netns exec NAME`. `name` names the process, and the broker
    /// too unless `more` has the option `name`.
    pub fn start_broker_with_launcher(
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
        if let Entry::Vacant(vacant) = lock(&self.processes).entry(name) {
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
        for id in self.ids() {
            self.until_ready(id, START_TIMEOUT).await?;
        }
        Ok(())
    }
}
