//! `signpost backup`: backups of the name cluster's tables, and the way back from a lost majority.

use std::ffi::OsString;
use std::path::PathBuf;
use std::time::Duration;

use clap::builder::{PathBufValueParser, TypedValueParser};
use clap::{Args, Subcommand};
use signpost_options::parse_duration;
use uuid::Uuid;

use super::target::{Freshness, Target};

/// Saves, checks and restores backups; begins anew after the loss of a majority
#[derive(Debug, Args)]
pub(crate) struct BackupArgs {
    #[command(subcommand)]
    pub(crate) action: BackupAction,
}

#[derive(Debug, Subcommand)]
pub(crate) enum BackupAction {
    Save(Save),
    /// Checks a backup, and shows where it comes from and what it holds
    Inspect {
        /// The backup
        file: PathBuf,
    },
    /// Checks every byte of a backup, and that this release can restore it
    Verify {
        /// The backup
        file: PathBuf,
    },
    Restore(Restore),
    ForceNewCluster(ForceNewCluster),
    Export(Export),
    Import(Import),
}

/// Saves all tables, at one log index, to a file
///
/// A running cluster gives them to administrators only.
#[derive(Debug, Args)]
pub(crate) struct Save {
    #[command(flatten)]
    pub(crate) out: OutputFile,
    /// Read this data directory of a stopped replica instead of asking the cluster
    #[arg(long, value_name = "DIR")]
    pub(crate) from_dir: Option<PathBuf>,
    #[command(flatten)]
    pub(crate) freshness: Freshness,
    #[command(flatten)]
    pub(crate) target: Target,
}

/// Makes a new cluster from a backup
///
/// Start all replicas but one with empty data directories, run this on the machine of the last
/// one, and then start that one, too. The cluster gets a new uuid.
#[derive(Debug, Args)]
pub(crate) struct Restore {
    /// The backup
    pub(crate) file: PathBuf,
    #[command(flatten)]
    pub(crate) first: FirstReplica,
}

/// Makes a new cluster from the disk of one replica, when those of a majority are lost for good
///
/// Stop this replica, start all others with empty data directories, run this, and start this
/// replica again. Without --confirm it only says what the disk holds and what may be lost.
#[derive(Debug, Args)]
pub(crate) struct ForceNewCluster {
    /// The uuid of the cluster that is given up
    #[arg(long, value_name = "UUID")]
    pub(crate) confirm: Option<Uuid>,
    #[command(flatten)]
    pub(crate) first: FirstReplica,
}

/// Writes KV configuration and topics as JSON, to be read, edited and imported
///
/// A running cluster gives them to administrators only. The file holds no credentials.
#[derive(Debug, Args)]
pub(crate) struct Export {
    #[command(flatten)]
    pub(crate) out: OutputFile,
    /// Read this backup instead of asking the cluster
    #[arg(long, value_name = "FILE")]
    pub(crate) from_backup: Option<PathBuf>,
    #[command(flatten)]
    pub(crate) freshness: Freshness,
    #[command(flatten)]
    pub(crate) target: Target,
}

/// Writes the KV configuration and topics of an export into a running cluster
///
/// It adds and overwrites, and deletes nothing. The brokers that the file names must be registered.
#[derive(Debug, Args)]
pub(crate) struct Import {
    /// The export
    pub(crate) file: PathBuf,
    /// Also if topics get fewer queues to read than they have: nobody reads the messages in the others
    #[arg(long)]
    pub(crate) force: bool,
    #[command(flatten)]
    pub(crate) target: Target,
}

/// The file that a command writes.
#[derive(Debug, Args)]
pub(crate) struct OutputFile {
    /// The file to write; only its owner may read it
    #[arg(value_parser = file_to_write())]
    pub(crate) file: PathBuf,
    /// Replace the file if it exists, once the new one is complete
    #[arg(long)]
    pub(crate) overwrite: bool,
}

/// Parses the name of a file to write. Whoever writes `-` expects its content on stdout, and would pipe a message on.
pub(super) fn file_to_write() -> impl TypedValueParser<Value = PathBuf> {
    PathBufValueParser::new().try_map(|path| match path.as_os_str() == "-" {
        true => Err("expected the name of a file: this command does not write it to stdout"),
        false => Ok(path),
    })
}

/// The replica from which a new cluster begins.
#[derive(Debug, Args)]
pub(crate) struct FirstReplica {
    /// How long to wait until the other replicas in --peers answer
    #[arg(long, value_name = "DURATION", default_value = "10s", value_parser = parse_duration)]
    pub(crate) wait_for_peers: Duration,
    /// The options with which `signpost namesrv` starts this replica, such as --config FILE
    /// --node-id 1 --data-dir DIR; its environment variables count, too
    #[arg(last = true, value_name = "OPTIONS OF THE REPLICA")]
    pub(crate) options: Vec<OsString>,
}

impl BackupArgs {
    /// The name cluster, if it is asked over HTTP.
    pub(crate) fn target(&self) -> Option<&Target> {
        match &self.action {
            BackupAction::Save(Save { from_dir: None, target, .. })
            | BackupAction::Export(Export { from_backup: None, target, .. })
            | BackupAction::Import(Import { target, .. }) => Some(target),
            _ => None,
        }
    }
}
