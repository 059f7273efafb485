//! `signpost namesrv`: one replica of the name service.

use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use signpost_namesrv::config::{
    BrakeConfig, DEFAULT_ELECTION_TIMEOUT, Limits, RemotingConfig, Timings,
};
use signpost_options::{Switch as _, parse_bytes, parse_duration, parse_host_port};

use super::replica_security::SecurityOptions;
use super::service::ServiceProcess;
use crate::units::{DurationRange, PeerEntry};

/// Where a replica serves HTTP by default.
pub(super) const HTTP_ADDR: &str = "0.0.0.0:8876";

/// Runs one replica of the name service
///
/// Start every replica with the same --cluster-id and --peers, in any order; they bootstrap the
/// cluster together. Restart a replica with the same options. Exit codes: 0 stopped as asked,
/// 1 could not start, 3 cannot go on (wiped, refused by its cluster, or damaged: its last log line
/// says what to do), 64 wrong options.
#[derive(Debug, Args)]
pub(crate) struct NamesrvArgs {
    /// Number of this replica, at least 1, never given to another one again
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    pub(crate) node_id: u64,
    /// Name of the cluster: a guard against wrong addresses (its uuid is created at the bootstrap)
    #[arg(long, value_name = "NAME")]
    pub(crate) cluster_id: String,
    /// Directory of this replica alone: log, tables, admin token
    #[arg(long, value_name = "DIR")]
    pub(crate) data_dir: PathBuf,
    /// Where to serve RocketMQ's own protocol: stock brokers, clients and tools. Opens when this
    /// replica has data for the first time
    #[arg(long, value_name = "HOST:PORT", default_value = "0.0.0.0:9876",
          value_parser = parse_host_port)]
    pub(crate) remoting_addr: String,
    /// Where to serve the HTTP API and metrics
    #[arg(long, value_name = "HOST:PORT", default_value = HTTP_ADDR,
          value_parser = parse_host_port)]
    pub(crate) http_addr: String,
    /// Where to serve the other replicas (Raft)
    #[arg(long, value_name = "HOST:PORT", default_value = "0.0.0.0:7876",
          value_parser = parse_host_port)]
    pub(crate) peer_addr: String,
    /// All replicas that bootstrap the cluster, this one too, with their peers' ports:
    /// 1=host:port,2=host:port,…
    #[arg(long, value_name = "ID=HOST:PORT,…", value_delimiter = ',')]
    pub(crate) peers: Vec<PeerEntry>,
    /// Wait to be added to a running cluster under a new number, instead of bootstrapping one
    #[arg(long, switch = false)]
    pub(crate) join: bool,
    /// Where clients reach the HTTP API [default: the host of this replica's entry in --peers, and
    /// the port of --http-addr]. The others learn it when this replica becomes a member
    #[arg(long, value_name = "HOST:PORT", value_parser = parse_host_port)]
    pub(crate) http_advertise: Option<String>,
    /// Where stock programs reach --remoting-addr, for the address server (/rocketmq/nsaddr over
    /// HTTP) [default: the host of --http-advertise, and the port of --remoting-addr]. The others
    /// learn it when this replica becomes a member
    #[arg(long, value_name = "HOST:PORT", value_parser = parse_host_port)]
    pub(crate) remoting_advertise: Option<String>,
    #[command(flatten)]
    pub(crate) security: SecurityOptions,
    #[command(flatten)]
    pub(crate) timings: Timings,
    /// A follower that hears nothing for MAX and a random time of MIN..MAX more stands for election
    #[arg(long, value_name = "MIN..MAX", default_value = default_election_timeout())]
    pub(crate) election_timeout: DurationRange,
    /// How often the leader sends heartbeats to its followers; at most half of the election MIN
    #[arg(long, value_name = "DURATION", default_value = "50ms", value_parser = parse_duration)]
    pub(crate) heartbeat_interval: Duration,
    #[command(flatten)]
    pub(crate) brake: BrakeConfig,
    /// Routes carry the order configuration of their topic (RocketMQ's orderMessageEnable)
    #[arg(long, switch = false)]
    pub(crate) order_messages: bool,
    #[command(flatten)]
    pub(crate) remoting: RemotingConfig,
    /// Threads that serve everything (RocketMQ's serverWorkerThreads) [default: one for each core]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(1..=1024))]
    pub(crate) worker_threads: Option<u16>,
    #[command(flatten)]
    pub(crate) limits: Limits,
    /// Log entries after which a snapshot is made
    #[arg(long, value_name = "N", default_value = "20000",
          value_parser = clap::value_parser!(u64).range(1..))]
    pub(crate) snapshot_every: u64,
    /// Log entries kept behind a snapshot, for followers that were away for a moment
    #[arg(long, value_name = "N", default_value = "5000")]
    pub(crate) log_keep: u64,
    /// Bytes that the log may take, roughly, before a snapshot takes the place of all of it
    #[arg(long, value_name = "BYTES", default_value = "256MiB", value_parser = parse_bytes::<u64>)]
    pub(crate) log_bytes_max: u64,
    /// Memory for the cache of the disk store
    #[arg(long, value_name = "BYTES", default_value = "32MiB", value_parser = parse_bytes::<u64>)]
    pub(crate) disk_cache: u64,
    /// Write every applied entry, its outcome and the tables' digest to this file, for checkers
    #[arg(long, value_name = "FILE")]
    pub(crate) journal: Option<PathBuf>,
    #[command(flatten)]
    pub(crate) process: ServiceProcess,
}

fn default_election_timeout() -> String {
    let range = DEFAULT_ELECTION_TIMEOUT;
    format!("{}ms..{}ms", range.start.as_millis(), range.end.as_millis())
}
