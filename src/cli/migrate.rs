//! `signpost migrate`: from stock name servers to Signpost, and back.

use std::path::PathBuf;

use clap::{Args, Subcommand};

use super::target::Target;

/// Moves an installation from stock name servers to Signpost, and back
///
/// Take over the KV configuration (`kv`), let the brokers register with both name services, and move
/// the clients when `check` succeeds. docs/MIGRATION.md has each step.
#[derive(Debug, Args)]
pub(crate) struct MigrateArgs {
    #[command(flatten)]
    pub(crate) target: Target,
    #[command(subcommand)]
    pub(crate) action: MigrateAction,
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
    pub(crate) from: Vec<String>,
    /// The way back: the stock name servers that clients are to return to
    #[arg(long, value_name = "HOST:PORT,…")]
    pub(crate) to: Vec<String>,
    #[command(flatten)]
    pub(crate) namespaces: Namespaces,
    /// How many differences of each kind are shown. All are counted
    #[arg(long, value_name = "N", default_value = "10")]
    pub(crate) limit: usize,
    #[command(flatten)]
    pub(crate) stock: StockAccess,
    /// Sign requests to the replicas with the key in this file (RocketMQ's tools.yml), if they refuse
    /// anonymous reads
    #[arg(long, value_name = "FILE")]
    pub(crate) signing_key_file: Option<PathBuf>,
}

/// Takes over the KV configuration of a stock name server
///
/// Checks the whole file, and compares it with what Signpost has, before it writes anything. It can
/// be run again.
#[derive(Debug, Args)]
pub(crate) struct ImportKv {
    /// The name server's kvConfig.json: ~/namesrv/kvConfig.json, unless kvConfigPath is set
    pub(crate) file: PathBuf,
    #[command(flatten)]
    pub(crate) writing: Writing,
}

/// The way back: gives Signpost's KV configuration to stock name servers
///
/// Compares with what all of them have before it writes anything. It can be run again.
#[derive(Debug, Args)]
pub(crate) struct ExportKv {
    /// Stock name servers that run, with commas or semicolons between them
    #[arg(long, value_name = "HOST:PORT,…")]
    pub(crate) to: Vec<String>,
    /// Write a new kvConfig.json instead, for name servers that do not run yet
    #[arg(long, value_name = "FILE", value_parser = super::backup::file_to_write())]
    pub(crate) out: Option<PathBuf>,
    #[command(flatten)]
    pub(crate) namespaces: Namespaces,
    #[command(flatten)]
    pub(crate) writing: Writing,
    #[command(flatten)]
    pub(crate) stock: StockAccess,
}

/// Which KV namespaces are meant. Name servers cannot be asked which ones they have.
#[derive(Debug, Args)]
pub(crate) struct Namespaces {
    /// A KV namespace beside ORDER_TOPIC_CONFIG; may be given several times. Name servers cannot list
    /// their namespaces
    #[arg(long, value_name = "NAME")]
    pub(crate) namespace: Vec<String>,
    /// The same for all namespaces that this kvConfig.json names
    #[arg(long, value_name = "FILE")]
    pub(crate) namespaces_of: Option<PathBuf>,
}

/// How KV values are written.
#[derive(Debug, Clone, Copy, Args)]
pub(crate) struct Writing {
    /// Say what would be written, and write nothing
    #[arg(long)]
    pub(crate) dry_run: bool,
    /// Where a key has another value already, replace it [default: write nothing at all]
    #[arg(long, conflicts_with = "keep_existing")]
    pub(crate) overwrite: bool,
    /// Where a key has another value already, leave it, and write the others
    #[arg(long)]
    pub(crate) keep_existing: bool,
}

/// How stock name servers are reached.
#[derive(Debug, Clone, Copy, Args)]
pub(crate) struct StockAccess {
    /// Speak TLS with stock name servers, whatever certificate they have, as RocketMQ's own clients do
    #[arg(long)]
    pub(crate) stock_tls: bool,
}
