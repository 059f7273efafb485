//! Three replicas of the real program on loopback.

use std::fs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::LazyLock;
use std::time::Duration;

use hyper::Method;
use signpost_client::types::ClusterStatus;
use signpost_client::{Client, Options};
use signpost_local::cluster::{LocalCluster, START_TIMEOUT};
use signpost_local::http::Request;
use signpost_local::plan::{ProcessName, ReplicaPlan};
use signpost_local::ports::Ports;
use signpost_local::{http, usage};
use signpost_testkit::credentials::{self, TOKEN};
use tempfile::TempDir;
use tokio::time::{Instant, sleep};

use crate::Result;

/// The program that is measured: the one that was built with this, or another release's, which the environment names
/// so that both can be compared on one machine.
pub(crate) static SIGNPOST: LazyLock<PathBuf> = LazyLock::new(|| {
    std::env::var_os("SIGNPOST_PROGRAM")
        .map_or_else(|| PathBuf::from(env!("CARGO_BIN_EXE_signpost")), PathBuf::from)
});

/// The numbers of the replicas.
pub(crate) const IDS: [u64; 3] = [1, 2, 3];
/// Longer than a start or an election takes.
const PATIENCE: Duration = Duration::from_secs(30);
const LOOK_INTERVAL: Duration = Duration::from_millis(20);

/// A cluster of three; its processes die with it.
pub(crate) struct Cluster {
    pub(crate) local: LocalCluster,
    pub(crate) ports: Ports,
    pub(crate) dir: TempDir,
}

impl Cluster {
    /// Three replicas, ready, with the defaults but for these options. Leases are long, so that
    /// registrations made by hand stay, unless an option says otherwise.
    pub(crate) async fn start(options: &[(&str, &str)]) -> Result<Self> {
        Self::start_program(&SIGNPOST, options).await
    }

    /// The same with this program.
    pub(crate) async fn start_program(program: &Path, options: &[(&str, &str)]) -> Result<Self> {
        let (mut ports, dir) = (Ports::default(), tempfile::tempdir()?);
        let usual = [("cluster-id", "bench"), ("lease-ttl", "12h")];
        let options = usual.iter().chain(options);
        let options = options.map(|(name, value)| ((*name).to_owned(), (*value).to_owned()));
        let local = LocalCluster::new(program, dir.path(), options.collect())?;
        for id in IDS {
            local.plan_replica(id, ReplicaPlan::on_loopback(&mut ports)?);
        }
        local.start_replicas().await?;
        let cluster = Self { local, ports, dir };
        if TOKEN.is_some() {
            cluster.enforce_access().await?;
        }
        Ok(cluster)
    }

    fn plan(&self, id: u64) -> ReplicaPlan {
        self.local.plan(id).expect("one of the three that it was made with")
    }

    pub(crate) fn http(&self, id: u64) -> SocketAddr {
        self.plan(id).http
    }

    pub(crate) fn remoting(&self, id: u64) -> SocketAddr {
        self.plan(id).remoting
    }

    /// A client of all replicas that knows nothing yet.
    pub(crate) fn client(&self) -> Result<Client> {
        let client = self.local.client(Options::default())?;
        client.set_token(TOKEN.map(Into::into));
        Ok(client)
    }

    /// Finishes the upgrade, and returns a client of an administrator.
    pub(crate) async fn finish_upgrade(&self) -> Result<Client> {
        let (leader, _) = self.leader().await?;
        let admin_token = Some(self.token(leader)?.as_str().into());
        let options = Options { admin_token, ..Options::default() };
        let admin = Client::new([self.http(leader).to_string()], options)?;
        admin.finish_upgrade().await?;
        Ok(admin)
    }

    /// The same, and access control is enforced on all replicas.
    pub(crate) async fn enforce_access(&self) -> Result<Client> {
        let admin = self.finish_upgrade().await?;
        credentials::enforce(&admin).await?;
        self.converged().await?;
        Ok(admin)
    }

    fn token(&self, id: u64) -> Result<String> {
        Ok(fs::read_to_string(self.local.data_dir(id).join("admin-token"))?.trim().to_owned())
    }

    /// Kills a process with SIGKILL. The caller's thread waits for its end, so that what is measured from
    /// then on does not depend on a timer.
    pub(crate) fn kill(&self, process: impl Into<ProcessName>) {
        if let Some(mut process) = self.local.take(process) {
            process.kill_blocking();
        }
    }

    /// Starts a replica again, and waits until it is ready.
    pub(crate) async fn start_again(&self, id: u64) -> Result<()> {
        self.local.start_replica(id)?;
        Ok(self.local.until_ready(id, START_TIMEOUT).await?)
    }

    /// The status of each running replica.
    async fn statuses(&self) -> Result<Vec<ClusterStatus>> {
        let mut statuses = Vec::new();
        for id in IDS {
            if self.local.pid(id).is_some() {
                statuses.push(self.local.status(id).await?);
            }
        }
        Ok(statuses)
    }

    /// Waits until all running replicas name the same leader in the same term; its number and term.
    pub(crate) async fn leader(&self) -> Result<(u64, u64)> {
        until(PATIENCE, || async {
            let views = self.statuses().await?;
            let views: Vec<_> = views.iter().map(|status| (status.leader, status.term)).collect();
            match views.first() {
                Some((Some(leader), term)) if views.iter().all(|view| *view == views[0]) => {
                    Ok((*leader, *term))
                }
                _ => Err(format!("leaders and terms: {views:?}").into()),
            }
        })
        .await
    }

    /// Waits until all running replicas have applied the same index.
    pub(crate) async fn converged(&self) -> Result<u64> {
        until(PATIENCE, || async {
            let applied: Vec<u64> = self.statuses().await?.iter().map(|one| one.applied).collect();
            match applied.iter().all(|index| *index == applied[0]) {
                true => Ok(applied[0]),
                false => Err(format!("applied: {applied:?}").into()),
            }
        })
        .await
    }

    /// A counter or gauge without labels of a replica's /metrics.
    pub(crate) async fn metric(&self, id: u64, name: &str) -> Result<f64> {
        let metrics = http::get(self.http(id), "/metrics", PATIENCE).await?;
        Ok(metrics.metric(name).ok_or_else(|| format!("no {name} in /metrics"))?)
    }

    pub(crate) async fn log_counters(&self, id: u64) -> Result<LogCounters> {
        Ok(LogCounters {
            entries: self.metric(id, "signpost_log_appended_entries_total").await?,
            bytes: self.metric(id, "signpost_log_appended_bytes_total").await?,
            syncs: self.metric(id, "signpost_log_syncs_total").await?,
        })
    }

    /// CPU time that all replicas have used.
    pub(crate) fn cpu(&self) -> Result<Duration> {
        let pids = IDS.into_iter().filter_map(|id| self.local.pid(id));
        pids.map(|pid| Ok(usage::cpu_time(pid)?)).sum()
    }

    pub(crate) fn pid(&self, id: u64) -> Result<u32> {
        Ok(self.local.pid(id).ok_or_else(|| format!("replica {id} does not run"))?)
    }

    pub(crate) async fn snapshot(&self, id: u64) -> Result<()> {
        let request = Request::new(Method::POST, "/v1/cluster/snapshot", None);
        let request = Request { token: Some(self.token(id)?), ..request };
        let answer = http::send(self.http(id), &request, PATIENCE).await?;
        match answer.status {
            200..=299 => Ok(()),
            status => Err(format!("status {status}: {}", answer.text()).into()),
        }
    }
}

/// What a replica's log has done since the replica was started.
pub(crate) struct LogCounters {
    pub(crate) entries: f64,
    pub(crate) bytes: f64,
    pub(crate) syncs: f64,
}

/// The two replicas that do not lead.
pub(crate) fn followers(leader: u64) -> [u64; 2] {
    [leader % 3 + 1, (leader + 1) % 3 + 1]
}

/// Looks until there is an answer, or `within` is over; `look` says what is still missing.
pub(crate) async fn until<T, F>(within: Duration, mut look: impl FnMut() -> F) -> Result<T>
where
    F: Future<Output = Result<T>>,
{
    let deadline = Instant::now() + within;
    loop {
        match look().await {
            Ok(answer) => return Ok(answer),
            Err(error) if Instant::now() >= deadline => {
                return Err(format!("not within {within:?}: {error}").into());
            }
            Err(_) => sleep(LOOK_INTERVAL).await,
        }
    }
}
