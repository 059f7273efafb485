//! Measures the name service: real processes of the release binary on loopback, beside the limit or
//! the peer that each goal names, in one run and in interleaved rounds.
//!
//! ```text
//! cargo bench --bench name_service -- reads-local        one scenario
//! cargo bench --bench name_service -- --help             all of them, and their options
//! cargo bench                                            all that can run here, short
//! ```
//!
//! | module | holds |
//! | --- | --- |
//! | [`reads`] | route reads over HTTP beside a bare axum handler, on the leader and on a follower |
//! | [`lookups`] | route lookups by RocketMQ's protocol beside an echo, a stock name server and etcd |
//! | [`lookups::access`] | what TLS and signatures cost a replica for each lookup |
//! | [`writes`] | writes beside etcd's, their CPU time, entries per sync |
//! | [`registrations`] | 100 brokers × 1,000 topics beside a stock name server, first and repeated |
//! | [`registrations::repeats`] | 200 brokers × 5,000 topics register unchanged for a minute: the log does not grow |
//! | [`memory`] | resident memory with 10,000 topics on four brokers |
//! | [`wake`] | kill -9 of a broker → a waiting producer holds the new route |
//! | [`neighbours`] | an honest client's p99 beside large registrations, removals, wakes, snapshots and restarts |
//! | [`steps`] | the longest step in which a long command is applied |
//! | [`failover`] | kill -9 of the leader → first acknowledged write, or SIGTERM → slowest write; nothing lost |
//! | [`groups`] | heartbeats of a thousand broker groups; a master ends → its slave is told |
//! | [`writes::steady`] | full write load for minutes: no election |
//! | [`cluster`], [`etcd`] | starting and stopping the clusters that are measured |
//! | [`server`] | a stock name server, a bare axum handler, an echo and a crowd of waiting clients, each in a process of its own |
//! | [`load`], [`http`], [`frames`] | callers in a closed loop, cheap enough not to be the limit |
//! | [`fixture`] | registrations as JSON and as RocketMQ writes them |
//!
//! A missed goal is reported but does not fail the run, since figures depend on the machine. A broken
//! promise (an acknowledged write lost, a failed local read, an election under load) fails the run.

#![allow(clippy::print_stdout, clippy::print_stderr, reason = "it reports to whoever runs it")]

mod cluster;
mod etcd;
mod failover;
mod fixture;
mod frames;
mod groups;
mod http;
mod load;
mod lookups;
mod memory;
mod neighbours;
mod reads;
mod registrations;
mod server;
mod steps;
#[path = "../../tests/support/mod.rs"]
#[expect(dead_code, reason = "shared with suites that need all of it")]
mod support;
mod wake;
mod writes;

use std::panic::AssertUnwindSafe;
use std::process::ExitCode;

use clap::{CommandFactory as _, Parser, Subcommand};
use futures_util::FutureExt as _;
use signpost_testkit::report;

/// The allocator that `signpost` uses, so that the baseline servers use the same one.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Anything that ends a scenario early; it is shown and nothing else is done with it.
type Result<T, E = Box<dyn std::error::Error + Send + Sync>> = std::result::Result<T, E>;

/// Measures the name service beside its limits and peers, on this machine
#[derive(Debug, Parser)]
#[command(name = "name_service")]
struct Cli {
    #[command(subcommand)]
    scenario: Option<Scenario>,
}

#[derive(Debug, Subcommand)]
enum Scenario {
    /// All that can run here, with their short defaults
    All,
    /// Local route reads at one replica beside a bare axum handler
    ReadsLocal(reads::ReadsArgs),
    /// Linearizable route reads on a follower beside local reads at the same replica
    ReadsLinearizable(reads::ReadsArgs),
    /// Local lookups by RocketMQ's protocol beside an echo and a stock name server
    LookupsLocal(lookups::LookupsArgs),
    /// Linearizable lookups by RocketMQ's protocol on a follower beside etcd's reads
    LookupsLinearizable(lookups::LookupsArgs),
    /// What a lookup by RocketMQ's protocol costs over TLS, and signed, with access control enforced
    Access(lookups::AccessArgs),
    /// Writes on three processes beside etcd's
    Writes(writes::WritesArgs),
    /// Registrations of many brokers with the same topics beside a stock name server's
    Registrations(registrations::RegistrationsArgs),
    /// Minutes of many brokers that repeat themselves to all replicas and write nothing
    Repeats(registrations::RepeatsArgs),
    /// Resident memory of a replica
    Memory(memory::MemoryArgs),
    /// From a broker's death to the new route at a waiting producer
    Wake(wake::WakeArgs),
    /// What an honest client notices of large neighbours
    Neighbours(neighbours::NeighboursArgs),
    /// Processor time of the longest step of long commands
    Steps(steps::StepsArgs),
    /// From the leader's death to the first acknowledged write
    Failover(failover::FailoverArgs),
    /// Heartbeats of many broker groups, and from a master's end to the notice to its slave
    Groups(groups::GroupsArgs),
    /// Elections under full write load
    Steady(writes::SteadyArgs),
    /// Does the job of a child process
    #[command(hide = true)]
    Job { listen: std::net::SocketAddr, json: String },
}

#[tokio::main]
async fn main() -> ExitCode {
    // Cargo appends its own flag for benchmark harnesses.
    let cli = Cli::parse_from(std::env::args_os().filter(|arg| arg != "--bench"));
    support::process::raise_limit_on_open_files();
    let outcome = match cli.scenario.unwrap_or(Scenario::All) {
        Scenario::All => all().await,
        Scenario::Job { listen, json } => server::Job::run(listen, &json).await,
        one => measure(one).await,
    };
    if let Err(error) = outcome {
        println!("FAILED: {error}");
        return ExitCode::FAILURE;
    }
    ExitCode::SUCCESS
}

/// Runs every scenario; one that fails does not keep the others from running.
async fn all() -> Result<()> {
    let mut failed = Vec::new();
    let command = Cli::command();
    let shown = command.get_subcommands().filter(|scenario| !scenario.is_hide_set());
    for name in shown.map(|scenario| scenario.get_name()).filter(|name| *name != "all") {
        let scenario = Cli::try_parse_from(["name_service", name])?.scenario;
        if let Err(error) = measure(scenario.expect("it was named")).await {
            println!("FAILED: {error}");
            failed.push(name);
        }
    }
    if failed.is_empty() { Ok(()) } else { Err(format!("failed: {}", failed.join(", ")).into()) }
}

async fn measure(scenario: Scenario) -> Result<()> {
    let _stolen = report::machine();
    // Whatever waits for the cluster panics when time is up, and the cluster then shows its logs.
    AssertUnwindSafe(run(scenario)).catch_unwind().await.map_err(|_| "it has panicked")?
}

async fn run(scenario: Scenario) -> Result<()> {
    match scenario {
        Scenario::ReadsLocal(options) => reads::local(&options).await,
        Scenario::ReadsLinearizable(options) => reads::linearizable(&options).await,
        Scenario::LookupsLocal(options) => lookups::local(&options).await,
        Scenario::LookupsLinearizable(options) => lookups::linearizable(&options).await,
        Scenario::Groups(options) => groups::run(&options).await,
        Scenario::Access(options) => lookups::access(&options).await,
        Scenario::Writes(options) => writes::run(&options).await,
        Scenario::Registrations(options) => registrations::run(&options).await,
        Scenario::Repeats(options) => registrations::repeats(&options).await,
        Scenario::Memory(options) => memory::run(&options).await,
        Scenario::Wake(options) => wake::run(&options).await,
        Scenario::Neighbours(options) => neighbours::run(&options).await,
        Scenario::Steps(options) => steps::run(&options),
        Scenario::Failover(options) => failover::run(&options).await,
        Scenario::Steady(options) => writes::steady(&options).await,
        Scenario::All | Scenario::Job { .. } => Ok(()),
    }
}
