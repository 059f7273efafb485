//! Measures the embedded broker's store, beside the limit that each goal names: the same bytes
//! written, synced or read by nothing but system calls, in one run and in interleaved rounds.
//!
//! ```text
//! cargo bench --bench broker_store -- sync-sends      one scenario
//! cargo bench --bench broker_store -- --help          all of them, and their options
//! ```
//!
//! | module | holds |
//! | --- | --- |
//! | [`sends`] | sends with synchronous and with asynchronous flush, and to a pair of brokers |
//! | [`pulls`] | read throughput, and the latency from a send to its consumer |
//! | [`stage`] | the setup: a broker with clients, a store alone, and the message that is sent |
//! | [`raw`] | the baselines: plain writes, syncs and reads of files |
//!
//! A missed goal is reported but does not fail the run, since figures depend on the machine. A failed send
//! fails the run.

#![allow(clippy::print_stdout, clippy::print_stderr, reason = "it reports to whoever runs it")]

mod pulls;
mod raw;
mod sends;
mod stage;
#[path = "../../tests/support/mod.rs"]
#[expect(dead_code, reason = "shared with suites that need all of it")]
mod support;

use std::path::PathBuf;
use std::time::Duration;

use bytes::Bytes;
use clap::{Args, Parser, Subcommand};
use signpost_testkit::report;

/// The allocator that `signpost` uses.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Anything that ends a scenario early; it is shown and nothing else is done with it.
type Result<T, E = Box<dyn std::error::Error + Send + Sync>> = std::result::Result<T, E>;

/// Measures the embedded broker's store beside its limits, on this machine
#[derive(Debug, Parser)]
#[command(name = "broker_store")]
struct Cli {
    #[command(subcommand)]
    scenario: Option<Scenario>,
}

#[derive(Debug, Subcommand)]
enum Scenario {
    /// All, one after the other
    All(Options),
    /// Sends to a broker with synchronous flush, 1, 16 and 64 clients, beside fdatasync
    SyncSends(Options),
    /// Appends with asynchronous flush beside raw writes of the same bytes
    AsyncSends(Options),
    /// Sends of 16 clients to a pair with --replicate sync, beside sends to one broker
    ReplicatedSends(Options),
    /// Messages read from the store, and pulled from a broker, beside reading the file
    Pulls(Options),
    /// From the start of a send until a waiting consumer has the message
    Latency(Options),
}

#[derive(Debug, Clone, Args)]
struct Options {
    /// Rounds; in each all lanes come one after the other
    #[arg(long, default_value = "5")]
    rounds: usize,
    /// How long each lane of a round takes, in ms
    #[arg(long, default_value = "2000")]
    lane_ms: u64,
    /// Bytes of a message's body
    #[arg(long, default_value = "1024")]
    body: usize,
    /// Directory on the disk that is measured
    #[arg(long, default_value = env!("CARGO_TARGET_TMPDIR"))]
    dir: PathBuf,
}

impl Options {
    fn lane(&self) -> Duration {
        Duration::from_millis(self.lane_ms)
    }

    fn body(&self) -> Bytes {
        Bytes::from(vec![7; self.body])
    }

    fn directory(&self) -> Result<tempfile::TempDir> {
        Ok(tempfile::tempdir_in(&self.dir)?)
    }
}

#[tokio::main]
async fn main() -> Result<()> {
    // Cargo appends its own flag for benchmark harnesses.
    let cli = Cli::parse_from(std::env::args_os().filter(|arg| arg != "--bench"));
    let dir = env!("CARGO_TARGET_TMPDIR").into();
    let short = Options { rounds: 3, lane_ms: 1000, body: 1024, dir };
    let scenario = cli.scenario.unwrap_or(Scenario::All(short));
    let _stolen = report::machine();
    match &scenario {
        Scenario::All(options) => {
            sends::with_sync(options).await?;
            sends::without_sync(options).await?;
            sends::with_copies(options).await?;
            pulls::throughput(options).await?;
            pulls::latency(options).await
        }
        Scenario::SyncSends(options) => sends::with_sync(options).await,
        Scenario::AsyncSends(options) => sends::without_sync(options).await,
        Scenario::ReplicatedSends(options) => sends::with_copies(options).await,
        Scenario::Pulls(options) => pulls::throughput(options).await,
        Scenario::Latency(options) => pulls::latency(options).await,
    }
}
