//! Replicas of the name service for one test.

mod replicas;

use std::any::Any;
use std::cell::RefCell;
use std::fs;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::sync::{Arc, Weak};

use signpost_chaos::checks::agreement::union;
use signpost_client::types::ClusterStatus;
use signpost_client::{Client, Options, ReadMode, Secret};
use signpost_local::cluster::LocalCluster;
use signpost_local::log::tail;
use signpost_local::plan::{CommandOptions, Membership, ReplicaPlan};
use signpost_local::ports::Ports;
use signpost_raft::store::journal::read_journal;
use tempfile::TempDir;
use tokio::sync::{RwLock, RwLockReadGuard};

use super::http::Answered;
use super::process::Process;
use super::program::{Ended, signpost};
pub(crate) use super::settings::Settings;
use super::{http, logs};

/// Tests that measure times run alone; all others share the machine.
static MACHINE: RwLock<()> = RwLock::const_new(());

/// Warnings that any replica may log.
const ALLOWED_ALWAYS: &[&str] = &[
    // openraft logs each call that reaches nobody, as happens when peers are killed, paused and started.
    " WARN openraft::",
    // openraft logs these when a request, or the answer to a heartbeat, reaches a replica that is stopping.
    "failed to receive from RaftCore",
    " to RaftCore; when:",
    ": raft stopped",
    // Peers refuse the first calls of the bootstrapping replica, until they learn the cluster's name.
    "this replica belongs to no cluster yet, and was not expected in yours",
    // On a busy machine a leader may be out of touch for a quarter of a short lease, which harms nobody.
    " WARN signpost_raft::status: no quorum: ",
    "no quorum confirmed this leader for a while: ",
    "no leader speaks to this replica",
    // Replicas are restarted with a `--peers` that still names removed replicas.
    "signpost_raft::lifecycle: --peers names replica",
    // These warnings are about the machine that the tests run on.
    "the system allows this process",
    "the network between the replicas is slow",
];

/// Names of options or settings, with their values.
pub(crate) type Pairs<'a> = &'a [(&'a str, &'a str)];

/// A test's lock on the machine, shared or exclusive.
pub(crate) type MachineGuard = Box<dyn Any + Send>;

/// Locks the machine together with other tests that measure nothing. A test with two clusters locks it once: a second
/// lock would wait behind a test that wants the machine alone, which waits for the first lock.
pub(crate) async fn share_machine() -> MachineGuard {
    thread_local!(static HELD: RefCell<Weak<RwLockReadGuard<'static, ()>>> = RefCell::default());
    let guard = match HELD.with_borrow(Weak::upgrade) {
        Some(guard) => guard,
        None => Arc::new(MACHINE.read().await),
    };
    HELD.set(Arc::downgrade(&guard));
    Box::new(guard)
}

/// A cluster, of three replicas usually. When it is dropped its processes are killed; and unless the test has
/// failed already, it fails when a log has an unexpected warning, a replica has ended by itself, or
/// journals disagree.
#[derive(Debug, derive_more::Deref)]
pub(crate) struct Cluster {
    settings: Settings,
    #[deref]
    pub(crate) local: LocalCluster,
    dir: TempDir,
    ports: Ports,
    _machine: MachineGuard,
}

impl Cluster {
    /// Replicas that run, and are ready.
    pub(crate) async fn start(settings: Settings) -> Self {
        let cluster = Self::prepare(settings).await;
        cluster.start_all().await;
        cluster
    }

    /// Like `start`, but no other test runs while this cluster exists.
    pub(crate) async fn start_alone(settings: Settings) -> Self {
        let cluster = Self::plan(settings, Box::new(MACHINE.write().await));
        cluster.start_all().await;
        cluster
    }

    /// Replicas that run, and have finished the upgrade.
    pub(crate) async fn upgraded(settings: Settings) -> Self {
        let cluster = Self::start(settings).await;
        cluster.finish_upgrade().await;
        cluster
    }

    /// Replicas that run, and a broker `broker-a` that is registered.
    pub(crate) async fn with_broker(settings: Settings) -> (Self, Process) {
        let mut cluster = Self::start(settings).await;
        let broker = cluster.registered_broker("broker-a").await;
        (cluster, broker)
    }

    /// Replicas that have never run.
    pub(crate) async fn prepare(settings: Settings) -> Self {
        Self::plan(settings, share_machine().await)
    }

    fn plan(settings: Settings, machine: MachineGuard) -> Self {
        let dir = tempfile::tempdir_in(&settings.directory).expect("a temporary directory");
        let options = settings.options.clone();
        let local = LocalCluster::new(&settings.program, dir.path(), options).expect("made");
        let replicas = 1..=settings.replicas;
        let mut cluster = Self { settings, local, dir, ports: Ports::default(), _machine: machine };
        replicas.for_each(|id| cluster.plan_replica(id, Membership::Bootstrapping));
        cluster
    }

    fn plan_replica(&mut self, id: u64, membership: Membership) {
        let plan = ReplicaPlan::on_loopback(&mut self.ports).expect("ports");
        let journal = ("journal".to_owned(), self.journal(id).display().to_string());
        let mut options = CommandOptions::from_iter(self.settings.is_checked.then_some(journal));
        if let Some(certificates) = &self.settings.certificates {
            let dir = certificates.dir(&format!("replica {id}")).display().to_string();
            options.insert("tls-dir".to_owned(), dir);
        }
        let environment = self.settings.environment.clone();
        self.local.plan_replica(id, ReplicaPlan { membership, options, environment, ..plan });
    }

    fn replica(&self, id: u64) -> ReplicaPlan {
        self.local.plan(id).unwrap_or_else(|| panic!("there is no replica {id}"))
    }

    /// The replicas that run and are not paused.
    pub(crate) fn up(&self) -> Vec<u64> {
        self.ids().into_iter().filter(|id| self.local.is_up(*id)).collect()
    }

    /// All replicas except this one.
    pub(crate) fn others(&self, id: u64) -> Vec<u64> {
        self.ids().into_iter().filter(|other| *other != id).collect()
    }

    pub(crate) fn http(&self, id: u64) -> SocketAddr {
        self.replica(id).http
    }

    /// Where all replicas serve HTTP.
    pub(crate) fn http_servers(&self) -> Vec<SocketAddr> {
        self.ids().into_iter().map(|id| self.http(id)).collect()
    }

    pub(crate) fn peer(&self, id: u64) -> SocketAddr {
        self.replica(id).peer
    }

    /// Where this replica serves RocketMQ's own protocol.
    pub(crate) fn remoting(&self, id: u64) -> SocketAddr {
        self.replica(id).remoting
    }

    /// Where all replicas serve RocketMQ's own protocol.
    pub(crate) fn name_servers(&self) -> Vec<SocketAddr> {
        self.ids().into_iter().map(|id| self.remoting(id)).collect()
    }

    pub(crate) fn journal(&self, id: u64) -> PathBuf {
        self.path(&format!("journal-{id}"))
    }

    /// A path in the test's temporary directory.
    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    /// Creates a directory in the test's temporary directory.
    pub(crate) fn directory(&self, name: &str) -> PathBuf {
        let path = self.path(name);
        fs::create_dir_all(&path).expect("a directory of the test's own");
        path
    }

    /// A further port of this test's own.
    pub(crate) fn port(&mut self) -> SocketAddr {
        self.ports.take().expect("a port")
    }

    /// A broker's ports for clients and for slaves: the third and the fourth of four in a row. Some stock clients dial two
    /// below the port for clients, and stock 4.x serves its slaves one above it, whatever its settings say.
    pub(crate) fn broker_ports(&mut self) -> [SocketAddr; 2] {
        let mut row = [(); 4].map(|()| self.port());
        while row[3].port().wrapping_sub(row[0].port()) != 3 {
            row.rotate_left(1);
            row[3] = self.port();
        }
        [row[2], row[3]]
    }

    /// A typed client of all replicas that knows nothing yet.
    pub(crate) fn client(&self) -> Client {
        self.client_with(Options::default())
    }

    /// A client of all replicas with these options.
    pub(crate) fn client_with(&self, options: Options) -> Client {
        self.local.client(options).expect("addresses")
    }

    /// A client that is given the address of this replica only.
    pub(crate) fn client_at(&self, id: u64, options: Options) -> Client {
        Client::new([self.http(id).to_string()], options).expect("an address")
    }

    /// A client that begins with this replica and carries its admin token.
    pub(crate) fn admin(&self, id: u64) -> Client {
        let admin_token = Some(Secret::from(self.token(id)));
        self.client_at(id, Options { admin_token, ..Options::default() })
    }

    pub(crate) fn token(&self, id: u64) -> String {
        fs::read_to_string(self.token_file(id)).expect("a token").trim().to_owned()
    }

    pub(crate) fn token_file(&self, id: u64) -> PathBuf {
        self.data_dir(id).join("admin-token")
    }

    /// A `GET` at this replica, which must answer something.
    pub(crate) async fn get(&self, id: u64, path: &str) -> Answered {
        http::get(self.http(id), path).await.expect("an answer")
    }

    /// Runs `signpost` with the words of `line` for this cluster.
    pub(crate) async fn signpost(&self, line: &str) -> Ended {
        signpost(line, &[("SIGNPOST_NAMESRV", &self.namesrv())]).await
    }

    /// Starts a command that goes on, such as `consume --follow`. Its output is appended to the test's file `name`.
    pub(crate) fn spawn(&self, name: &str, line: &str) -> Process {
        let mut command = Command::new(env!("CARGO_BIN_EXE_signpost"));
        command.args(line.split_whitespace()).arg("--namesrv").arg(self.namesrv());
        Process::start(name, command, &self.path(name))
    }

    /// Starts a command whose output nobody reads. Its input is a pipe.
    pub(crate) fn spawn_unread(&self, line: &str) -> tokio::process::Child {
        self.spawn_into(line, std::io::pipe().expect("a pipe").1.into(), Stdio::inherit())
    }

    /// Starts a command with these outputs. Its input is a pipe.
    pub(crate) fn spawn_into(&self, line: &str, out: Stdio, err: Stdio) -> tokio::process::Child {
        let mut command = tokio::process::Command::new(env!("CARGO_BIN_EXE_signpost"));
        command.args(line.split_whitespace()).arg("--namesrv").arg(self.namesrv()).env_clear();
        command.stdin(Stdio::piped()).stdout(out).stderr(err);
        command.kill_on_drop(true).spawn().expect("it starts")
    }

    /// Runs `signpost produce` with timeouts so long that it sends no message a second time.
    pub(crate) async fn produce_once(&self, words: &str) {
        let line = format!("produce {words} --attempt-timeout 30s --send-timeout 30s");
        self.signpost(&line).await.ok();
    }

    /// Runs `signpost migrate`, with enough time for a busy machine.
    pub(crate) async fn migrate(&self, words: &str) -> Ended {
        self.signpost(&format!("migrate {words} --timeout 30s")).await
    }

    /// Runs `signpost` as whoever can read the admin token of this replica.
    pub(crate) async fn as_admin(&self, id: u64, line: &str) -> Ended {
        self.signpost(&format!("{line} --token-file {}", self.token_file(id).display())).await
    }

    /// Runs `signpost cluster …` at this replica, with its token. The error is the command's stderr.
    pub(crate) async fn command(&self, id: u64, words: &str) -> Result<(), String> {
        let (at, token) = (self.http(id), self.token_file(id));
        let line =
            format!("cluster --namesrv http://{at} {words} --token-file {}", token.display());
        signpost(&line, &[]).await.result().map(drop).map_err(|ended| ended.stderr)
    }

    /// All that this replica has said.
    pub(crate) fn log(&self, id: u64) -> String {
        String::from_utf8_lossy(&fs::read(self.local.log_path(id)).unwrap_or_default()).into_owned()
    }

    pub(crate) async fn status(&self, id: u64) -> Result<ClusterStatus, String> {
        signpost_local::http::read_status(&*http::get(self.http(id), "/v1/cluster").await?)
    }

    /// The value of a counter or gauge. `name` includes the labels, if there are any.
    pub(crate) async fn metric(&self, id: u64, name: &str) -> Result<u64, String> {
        let metrics = http::get(self.http(id), "/metrics").await?;
        metrics.metric(name).ok_or_else(|| format!("no {name} in {}", metrics.text()))
    }

    /// A value of the KV configuration, by one linearizable read.
    pub(crate) async fn value(&self, namespace: &str, key: &str) -> Option<String> {
        let read = self.client().kv(namespace, key, ReadMode::Linearizable).await;
        read.expect("an answer").value.map(|kv| kv.value)
    }

    /// Starts an embedded broker with further options. Its data directory has the broker's name.
    pub(crate) fn start_broker(&self, name: &str, at: SocketAddr, more: Pairs) -> Process {
        self.start_broker_by(&[], name, at, more)
    }

    /// Like `start_broker`, but the words of `launcher` go before the command.
    pub(crate) fn start_broker_by(
        &self,
        launcher: &[String],
        name: &str,
        at: SocketAddr,
        more: Pairs,
    ) -> Process {
        let options = [("segment-size", "8MiB")].iter().chain(more);
        let options = options.map(|&(name, value)| (name.to_owned(), value.to_owned())).collect();
        self.local.start_broker(launcher, name, at, options).expect("it starts");
        Process(self.local.take(name).expect("it was started"))
    }

    /// Starts an embedded broker at a new port, with its data from before if there is any, and waits until it is
    /// registered there.
    pub(crate) async fn registered_broker(&mut self, name: &str) -> Process {
        self.broker_with(name, &[]).await.0
    }

    /// Like `registered_broker`, with further options. Returns the broker's address too.
    pub(crate) async fn broker_with(
        &mut self,
        name: &str,
        more: Pairs<'_>,
    ) -> (Process, SocketAddr) {
        let address = self.port();
        let process = self.start_broker(name, address, more);
        self.registered_at(name, address).await;
        (process, address)
    }

    /// What is wrong at the end of a test that has gone well so far.
    fn verdict(&self) -> Vec<String> {
        let ended = |id: u64| {
            Some(format!("replica {id} ended by itself: {}", self.local.exit_status(id)?))
        };
        let mut wrong: Vec<String> = self.ids().into_iter().filter_map(ended).collect();
        self.ids().into_iter().for_each(|id| drop(self.local.take(id)));
        let allowed = [ALLOWED_ALWAYS, &self.settings.allowed].concat();
        for id in self.ids() {
            let lines = logs::unexpected(&self.log(id), &allowed);
            wrong.extend(lines.into_iter().map(|line| format!("replica {id} said: {line}")));
        }
        // Claim 9: wherever two journals overlap, they have the same commands, outcomes and digests.
        let written = self.ids().into_iter().filter(|id| self.journal(*id).exists());
        let journals = written.map(|id| (id, read_journal(&self.journal(id)).expect("a journal")));
        wrong.extend(union(&journals.collect()).err().map(|why| why.to_string()));
        wrong
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        let failed = std::thread::panicking();
        let wrong = if failed || !self.settings.is_checked { Vec::new() } else { self.verdict() };
        if failed || !wrong.is_empty() {
            for id in self.ids() {
                eprintln!("---- the end of replica {id}'s log\n{}", tail(&self.local.log_path(id)));
            }
        }
        assert!(wrong.is_empty(), "{}", wrong.join("\n"));
    }
}
