//! `signpost backup`, as docs/BACKUP.md describes it.
//!
//! | module | holds |
//! | --- | --- |
//! | this file | the options; `save`, `inspect`, `verify` |
//! | `file` | reads and downloads backups; tells other files from them; writes files whole or not at all |
//! | `directory` | reads, prepares and replaces the data of a replica that does not run |
//! | `restore` | `restore` and `force-new-cluster` |
//! | `former_members` | makes sure that no member of the former cluster runs |
//! | `export`, `import` | KV configuration and topics as JSON |

mod directory;
mod export;
mod file;
mod former_members;
mod import;
mod restore;

use std::ffi::OsString;
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::builder::{PathBufValueParser, TypedValueParser};
use clap::{Args, Subcommand};
use serde::Serialize;
use signpost_namesrv::backup::{Backup, Header, Origin, Source};
use signpost_options::parse_duration;
use uuid::Uuid;

use self::directory::StoppedDirectory;
pub(crate) use self::file::FileKind;
use self::file::NewFile;
use crate::cli::target::{Freshness, Target};
use crate::failure::{Failure, OK};
use crate::new_file;
use crate::output::{self, Format};
use crate::units::utc_time;

/// Saves, checks and restores backups; makes a new cluster after the loss of a majority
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
/// To read from a running cluster, you must be an administrator.
#[derive(Debug, Args)]
pub(crate) struct Save {
    #[command(flatten)]
    out: OutputFile,
    /// Read this data directory of a stopped replica instead of asking the cluster
    #[arg(long, value_name = "DIR")]
    from_dir: Option<PathBuf>,
    #[command(flatten)]
    freshness: Freshness,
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
    file: PathBuf,
    #[command(flatten)]
    first: FirstReplica,
}

/// Makes a new cluster from the disk of one replica, when a majority of the disks is permanently lost
///
/// Stop this replica, start all others with empty data directories, run this, and start this
/// replica again. Without --confirm it only says what the disk holds and what may be lost.
#[derive(Debug, Args)]
pub(crate) struct ForceNewCluster {
    /// The uuid of the old cluster, to confirm that it is to be replaced
    #[arg(long, value_name = "UUID")]
    confirm: Option<Uuid>,
    /// Members that you know to be down. A member whose former address is not in --peers must be named
    /// here, unless its host refuses the connection
    #[arg(long, value_name = "N,...", value_delimiter = ',')]
    assume_down: Vec<u64>,
    #[command(flatten)]
    first: FirstReplica,
}

/// Writes KV configuration and topics as JSON, to be read, edited and imported
///
/// To read from a running cluster, you must be an administrator. The file holds no credentials.
#[derive(Debug, Args)]
pub(crate) struct Export {
    #[command(flatten)]
    out: OutputFile,
    /// Read this backup instead of asking the cluster
    #[arg(long, value_name = "FILE")]
    from_backup: Option<PathBuf>,
    #[command(flatten)]
    freshness: Freshness,
    #[command(flatten)]
    pub(crate) target: Target,
}

/// Writes the KV configuration and topics of an export into a running cluster
///
/// It adds and overwrites, and deletes nothing. Each broker that the file names must have a registered master.
#[derive(Debug, Args)]
pub(crate) struct Import {
    /// The export
    file: PathBuf,
    /// Import even if a topic loses its read or write permission, or gets fewer read queues than it has
    /// now or than it has write queues; nobody reads the other queues
    #[arg(long)]
    force: bool,
    #[command(flatten)]
    pub(crate) target: Target,
}

/// The file that a command writes.
#[derive(Debug, Args)]
pub(crate) struct OutputFile {
    /// The file to write; only its owner may read it
    #[arg(value_parser = file_to_write())]
    file: PathBuf,
    /// Replace the file if it exists, once the new one is complete
    #[arg(long)]
    overwrite: bool,
}

/// Parses the name of a file to write. Refuses `-`: its user expects the content on stdout, but would get only a message.
pub(crate) fn file_to_write() -> impl TypedValueParser<Value = PathBuf> {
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
    wait_for_peers: Duration,
    /// The options with which `signpost namesrv` starts this replica, such as --config FILE
    /// --node-id 1 --data-dir DIR; its environment variables count, too
    #[arg(last = true, value_name = "OPTIONS OF THE REPLICA")]
    options: Vec<OsString>,
}

impl BackupAction {
    /// The name cluster that this action calls over HTTP. `None` means that it calls none.
    pub(crate) fn target(&self) -> Option<&Target> {
        match self {
            BackupAction::Save(Save { from_dir: None, target, .. })
            | BackupAction::Export(Export { from_backup: None, target, .. })
            | BackupAction::Import(Import { target, .. }) => Some(target),
            _ => None,
        }
    }
}

pub(crate) async fn run(action: &BackupAction, format: Format) -> Result<u8, Failure> {
    match action {
        BackupAction::Save(options) => save(options, format).await?,
        BackupAction::Inspect { file } => {
            let summary = Summary::of(&file::read(file)?)?;
            output::answer(format, &summary, || summary.lines())?;
        }
        BackupAction::Verify { file } => {
            let summary = Summary::of(&file::read(file)?)?;
            output::answer(format, &summary, || summary.line(file, "is intact"))?;
        }
        BackupAction::Restore(options) => restore::restore(options, format).await?,
        BackupAction::ForceNewCluster(options) => restore::force(options, format).await?,
        BackupAction::Export(options) => export::run(options, format).await?,
        BackupAction::Import(options) => import::run(options, format).await?,
    }
    Ok(OK)
}

async fn save(options: &Save, format: Format) -> Result<(), Failure> {
    let mut out = NewFile::begin(&options.out)?;
    let backup = match &options.from_dir {
        None => file::download(&options.target, options.freshness, &mut out).await?,
        Some(dir) => {
            let (backup, replica) =
                StoppedDirectory::lock(dir)?.read(new_file::parent(&options.out.file))?;
            backup.encode().try_for_each(|bytes| out.write_all(&bytes))?;
            output::complain(restore::log_of(&replica).trim_end());
            out.read_back()?
        }
    };
    out.flush()?;
    out.keep_irreplaceable_backup(&backup)?;
    out.finish()?;
    let summary = Summary::of(&backup)?;
    Ok(output::answer(format, &summary, || summary.line(&options.out.file, "is saved"))?)
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
struct Summary {
    #[serde(flatten)]
    header: Header,
    /// The tables' digest, in the format of `GET /v1/cluster`.
    digest: String,
    brokers: usize,
    topics: usize,
    kv_values: usize,
    credentials: usize,
    signing_keys: usize,
}

impl Summary {
    fn of(backup: &Backup) -> Result<Self, Failure> {
        let tables = &backup.tables;
        Ok(Self {
            header: backup.header.clone(),
            digest: format!("{:032x}", tables.digest()),
            brokers: tables.registrations().len(),
            topics: tables.topics().count(),
            kv_values: tables.users_kv().count(),
            credentials: tables.access().credentials().count(),
            signing_keys: backup.locked_keys(None).map_err(Failure::failed)?.len(),
        })
    }

    fn line(&self, file: &Path, state: &str) -> String {
        let Origin { cluster, index, .. } = self.header.origin;
        let (file, counts) = (file.display(), self.counts());
        format!("{file} {state}: cluster {cluster} at index {index}; {counts}\n")
    }

    fn counts(&self) -> String {
        let Self { brokers, topics, kv_values, credentials, .. } = self;
        format!(
            "brokers {brokers}, topics {topics}, KV values {kv_values}, credentials {credentials}"
        )
    }

    fn lines(&self) -> String {
        let Header { origin, saved_at_ms, cluster_version } = &self.header;
        let source = match origin.source {
            Source::Linearizable => "with a quorum: it holds every write acknowledged before",
            Source::Local => "by itself: it may lack writes that were acknowledged before",
            Source::Directory => "from its directory: it may lack writes that others had",
        };
        let keys = match self.signing_keys {
            0 => "none".to_owned(),
            count => format!("{count}, encrypted: keep the cluster's secrets.key, too"),
        };
        let lines = [
            ("cluster", format!("{} ({})", origin.cluster_name.escape_debug(), origin.cluster)),
            ("version", cluster_version.to_string()),
            ("index", origin.index.to_string()),
            ("digest", self.digest.clone()),
            ("saved", utc_time(i64::try_from(*saved_at_ms).unwrap_or(0))),
            ("read", format!("at replica {}, {source}", origin.replica)),
            ("holds", self.counts()),
            ("signing keys", keys),
        ];
        lines.iter().map(|(name, value)| format!("{name:<14}{value}\n")).collect()
    }
}
