//! `signpost migrate`: from stock name servers to Signpost, and back (docs/MIGRATION.md).
//!
//! | module | holds |
//! | --- | --- |
//! | `check` | asks all name servers, and asks again for what differs |
//! | `facts` | their answers in a form that can be compared (pure) |
//! | `compare` | what differs, and whether clients would notice (pure) |
//! | `report` | the verdict, and what to do next (pure) |
//! | `kv` | copies the KV configuration, in both directions |
//! | `kv_file` | reads and writes `kvConfig.json` |
//! | `server` | calls to one name server, over RocketMQ's protocol |

mod check;
mod compare;
mod facts;
mod kv;
mod kv_file;
mod report;
mod server;

use std::path::PathBuf;

use clap::{Args, Subcommand};

use crate::backup::file_to_write;
use crate::cli::target::Target;
use crate::failure::Failure;
use crate::output::Format;
use crate::text::printable;

/// The most characters that are shown of a name or a value.
const LETTERS_MAX: usize = 300;

/// Moves an installation from stock name servers to Signpost, and back
///
/// Copy the KV configuration (`kv`), let the brokers register with both name services, and move the
/// clients when `check` succeeds. docs/MIGRATION.md has each step.
#[derive(Debug, Args)]
pub(crate) struct MigrateArgs {
    #[command(flatten)]
    pub(crate) target: Target,
    #[command(subcommand)]
    action: MigrateAction,
}

#[derive(Debug, Subcommand)]
pub(crate) enum MigrateAction {
    Check(MigrateCheck),
    Kv(ImportKv),
    KvBack(ExportKv),
}

/// Compares stock name servers with Signpost, and says what to do next
///
/// Asks each stock name server and each replica for settings, brokers, KV configuration and all
/// routes, over RocketMQ's protocol. It changes nothing. Exit codes: 0 clients may be moved, 1 not yet.
#[derive(Debug, Args)]
pub(crate) struct MigrateCheck {
    /// The stock name servers that clients are to leave, with commas or semicolons between them
    #[arg(long, value_name = "HOST:PORT,…")]
    from: Vec<String>,
    /// To migrate back: the stock name servers that clients are to return to
    #[arg(long, value_name = "HOST:PORT,…")]
    to: Vec<String>,
    #[command(flatten)]
    namespaces: Namespaces,
    /// How many differences of each kind are shown. All are counted
    #[arg(long, value_name = "N", default_value = "10")]
    limit: usize,
    #[command(flatten)]
    stock: StockAccess,
    /// Sign requests to the replicas with the key in this file (RocketMQ's tools.yml), if they refuse
    /// anonymous reads
    #[arg(long, value_name = "FILE")]
    signing_key_file: Option<PathBuf>,
}

/// Copies the KV configuration of a stock name server into Signpost
///
/// Checks the whole file, and compares it with what Signpost has, before it writes anything. It can
/// be run again.
#[derive(Debug, Args)]
pub(crate) struct ImportKv {
    /// The name server's kvConfig.json: ~/namesrv/kvConfig.json, unless kvConfigPath is set
    file: PathBuf,
    #[command(flatten)]
    writing: Writing,
}

/// Copies Signpost's KV configuration to stock name servers, to migrate back
///
/// Compares it with what each of those servers has, before it writes anything. It can be run again.
#[derive(Debug, Args)]
pub(crate) struct ExportKv {
    /// Running stock name servers, with commas or semicolons between them
    #[arg(long, value_name = "HOST:PORT,…")]
    to: Vec<String>,
    /// Write a new kvConfig.json instead, for name servers that do not run yet
    #[arg(long, value_name = "FILE", value_parser = file_to_write())]
    out: Option<PathBuf>,
    #[command(flatten)]
    namespaces: Namespaces,
    #[command(flatten)]
    writing: Writing,
    #[command(flatten)]
    stock: StockAccess,
}

/// Which KV namespaces are meant. RocketMQ's protocol has no request that lists them.
#[derive(Debug, Args)]
pub(crate) struct Namespaces {
    /// A KV namespace to include in addition to ORDER_TOPIC_CONFIG; may be repeated. Other namespaces are left out
    #[arg(long, value_name = "NAME")]
    namespace: Vec<String>,
    /// Also include all namespaces that this kvConfig.json names
    #[arg(long, value_name = "FILE")]
    namespaces_of: Option<PathBuf>,
}

/// How KV values are written.
#[derive(Debug, Clone, Copy, Args)]
pub(crate) struct Writing {
    /// Say what would be written, and write nothing
    #[arg(long)]
    dry_run: bool,
    /// Where a key has another value already, replace it [default: write nothing at all]
    #[arg(long, conflicts_with = "keep_existing")]
    overwrite: bool,
    /// Where a key has another value already, leave it, and write the others
    #[arg(long)]
    keep_existing: bool,
}

/// How stock name servers are reached.
#[derive(Debug, Clone, Copy, Args)]
pub(crate) struct StockAccess {
    /// Use TLS with stock name servers, accepting any certificate, as RocketMQ's own clients do
    #[arg(long)]
    stock_tls: bool,
}

/// Does what was asked for, and returns the exit code.
pub(crate) async fn run(options: &MigrateArgs, format: Format) -> Result<u8, Failure> {
    let target = &options.target;
    match &options.action {
        MigrateAction::Check(check) => check::run(check, target, format).await,
        MigrateAction::Kv(import) => kv::import(import, target, format).await,
        MigrateAction::KvBack(export) => kv::export(export, target, format).await,
    }
}

/// The beginning of a long text.
fn shortened(text: &str) -> String {
    match text.char_indices().nth(LETTERS_MAX) {
        Some((end, _)) => format!("{}… ({} bytes)", &text[..end], text.len()),
        None => text.to_owned(),
    }
}

/// A text from outside, shortened and printable, for a message.
fn excerpt(text: &str) -> String {
    printable(&shortened(text))
}
