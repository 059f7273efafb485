//! `signpost backup`, as docs/BACKUP.md describes it.
//!
//! | module | holds |
//! | --- | --- |
//! | this file | `save`, `inspect`, `verify` |
//! | `file` | reads and downloads backups; writes files whole or not at all |
//! | `kind` | what a file is that was given to the wrong command |
//! | `directory` | reads, prepares and replaces the data of a replica that does not run |
//! | `restore` | `restore` and `force-new-cluster` |
//! | `export`, `import` | KV configuration and topics as JSON |

mod directory;
mod export;
mod file;
mod import;
mod kind;
mod restore;

use std::io::Write as _;
use std::path::Path;

use serde::Serialize;
use signpost_namesrv::backup::{Backup, Header, Origin, Source};

use self::directory::StoppedDirectory;
use self::file::NewFile;
pub(crate) use self::kind::FileKind;
use crate::cli::backup::{BackupAction, BackupArgs, Save};
use crate::failure::{Failure, OK};
use crate::output::{self, Format};
use crate::units::utc_time;

pub(crate) async fn run(options: &BackupArgs, format: Format) -> Result<u8, Failure> {
    match &options.action {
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
            let (backup, replica) = StoppedDirectory::lock(dir)?.read(out.directory())?;
            backup.encode().try_for_each(|bytes| out.write_all(&bytes))?;
            output::complain(restore::log_of(&replica).trim_end());
            out.read_back()?
        }
    };
    out.keep_backup_of_other_cluster(&backup)?;
    out.finish()?;
    let summary = Summary::of(&backup)?;
    Ok(output::answer(format, &summary, || summary.line(&options.out.file, "is saved"))?)
}

/// What a backup holds.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
struct Summary {
    #[serde(flatten)]
    header: Header,
    /// As `GET /v1/cluster` shows it.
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
            brokers: tables.registrations().count(),
            topics: tables.topics().count(),
            kv_values: tables.users_kv().count(),
            credentials: tables.access().credentials().count(),
            signing_keys: backup.locked_keys(None).map_err(Failure::failed)?.len(),
        })
    }

    fn line(&self, file: &Path, state: &str) -> String {
        let Origin { cluster, index, .. } = self.header.origin;
        format!(
            "{} {state}: cluster {cluster} at index {index}; {}\n",
            file.display(),
            self.counts()
        )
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
