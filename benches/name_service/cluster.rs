//! Three replicas of the real program on loopback, and what benchmarks ask of them.

use std::path::PathBuf;

use clap::Args;
use signpost_client::Client;
use signpost_testkit::credentials::TOKEN;
use signpost_testkit::wait::PATIENCE;

use crate::Result;
use crate::fixture::{self, BROKERS, TOPICS};
use crate::support::cluster::{Cluster, Pairs, Settings};

/// Starts three replicas and waits until they are ready. `options` override the defaults.
pub(crate) async fn start(options: Pairs<'_>) -> Cluster {
    start_as(Settings::measured(), options).await
}

async fn start_as(settings: Settings, options: Pairs<'_>) -> Cluster {
    // Leases are long, so that registrations made by hand stay.
    let options = [("lease-ttl", "12h")].iter().chain(options);
    let settings = options.fold(settings, |settings, (name, value)| settings.option(name, value));
    let cluster = Cluster::start(settings).await;
    if TOKEN.is_some() {
        cluster.finish_upgrade().await;
        cluster.enforce_for_benchmarks().await;
    }
    cluster
}

// Builds are compared within one run: the machine's speed may vary more between runs than the builds differ.
#[derive(Debug, Args)]
pub(crate) struct BesideArgs {
    /// Another build of signpost, measured in the same rounds. May be given several times
    #[arg(long, value_name = "PROGRAM")]
    beside: Vec<PathBuf>,
}

impl BesideArgs {
    /// Starts a cluster of each program, with these options. Returns them with the programs' paths.
    pub(crate) async fn start(&self, options: Pairs<'_>) -> Vec<(String, Cluster)> {
        let mut clusters = Vec::new();
        for program in &self.beside {
            let settings = Settings { program: program.clone(), ..Settings::measured() };
            clusters.push((program.display().to_string(), start_as(settings, options).await));
        }
        clusters
    }
}

impl Cluster {
    /// A new client of all replicas that may write. It has no connections yet, and does not know which replicas answer.
    pub(crate) fn writer(&self) -> Client {
        let client = self.client();
        client.set_token(TOKEN.map(Into::into));
        client
    }

    /// Registers the brokers whose route is read, and waits until all replicas have them. Returns the leader and a follower.
    pub(crate) async fn fill(&self) -> Result<(u64, u64)> {
        let (leader, [follower, _]) = self.roles().await;
        fixture::register(self.http(leader), 0..BROKERS, TOPICS).await?;
        self.converged().await;
        Ok((leader, follower))
    }

    /// Fails if there was an election.
    pub(crate) async fn still_led_by(&self, leader: u64, term: u64) -> Result<()> {
        let (before, now) = ((leader, term), self.leader().await);
        let error = format!("there was an election: leader and term {before:?}, then {now:?}");
        if now == before { Ok(()) } else { Err(error.into()) }
    }

    pub(crate) async fn log_counters(&self, id: u64) -> Result<LogCounters> {
        Ok(LogCounters {
            entries: self.metric(id, "signpost_log_appended_entries_total").await? as f64,
            bytes: self.metric(id, "signpost_log_appended_bytes_total").await? as f64,
            syncs: self.metric(id, "signpost_log_syncs_total").await? as f64,
        })
    }

    pub(crate) fn pids(&self) -> Vec<u32> {
        self.ids().into_iter().map(|id| self.pid(id)).collect()
    }

    pub(crate) async fn snapshot(&self, id: u64) -> Result<()> {
        Ok(self.admin(id).with_timeout(PATIENCE).snapshot().await.map(drop)?)
    }
}

/// What a replica's log has done since the replica was started.
pub(crate) struct LogCounters {
    pub(crate) entries: f64,
    pub(crate) bytes: f64,
    pub(crate) syncs: f64,
}
