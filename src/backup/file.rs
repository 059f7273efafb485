//! Reads and downloads backups, tells other files from them, and writes files whole or not at all.

use std::fs::{self, File};
use std::io::{self, BufReader, Read as _, Write};
use std::path::Path;

use chrono::Utc;
use signpost_namesrv::backup::{Backup, Source};
use tempfile::NamedTempFile;

use super::OutputFile;
use crate::cli::target::{Freshness, Target};
use crate::failure::{Failure, about};
use crate::new_file::{not_written, parent, sync_name, unfinished};
use crate::output;

/// The limit of a download. Replicas accept no larger snapshot from each other.
const DOWNLOAD_BYTES_MAX: u64 = 16 << 30;

/// How many bytes at the start of a file are read to detect its kind.
const BEGINNING_BYTES: u64 = 64;

/// How the files of gzip, zstd, xz, bzip2 and zip begin.
const PACKED: [&[u8]; 5] = [b"\x1f\x8b", b"\x28\xb5\x2f\xfd", b"\xfd7zXZ", b"BZh", b"PK\x03\x04"];

/// The kinds of files that operators may confuse during an incident, and give to the wrong command.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum FileKind {
    Backup,
    Export,
    KvConfig,
    Packed,
}

impl FileKind {
    /// Detects a file's kind from its first bytes. A pipe is not inspected, because it can be read only once.
    pub(super) fn of(path: &Path) -> Option<Self> {
        let (file, mut bytes) = (path.is_file().then(|| File::open(path))?.ok()?, Vec::new());
        file.take(BEGINNING_BYTES).read_to_end(&mut bytes).ok()?;
        if PACKED.iter().any(|magic| bytes.starts_with(magic)) {
            return Some(Self::Packed);
        }
        // Only visible ASCII is kept, so indentation and encoding do not matter.
        bytes.retain(u8::is_ascii_graphic);
        let beginnings: [(&[u8], _); 3] = [
            (b"SIGNPOSTBACKUP", Self::Backup),
            (br#"{"format""#, Self::Export),
            (br#"{"configTable""#, Self::KvConfig),
        ];
        beginnings.into_iter().find_map(|(begins, kind)| bytes.starts_with(begins).then_some(kind))
    }

    /// Explains why a file cannot be read as this kind. If it is of another known kind, the text names that. Otherwise it is `why`.
    pub(crate) fn explain(self, path: &Path, why: impl ToString) -> String {
        let instead = match Self::of(path).filter(|found| *found != self) {
            None => return why.to_string(),
            Some(Self::Backup) => {
                "it is a backup: `signpost backup restore` takes it, and `signpost backup export --from-backup` makes \
                 JSON of it"
            }
            Some(Self::Export) => "it is an export: `signpost backup import` takes it",
            Some(Self::KvConfig) => {
                "it is a stock name server's KV configuration: `signpost migrate kv` takes it"
            }
            Some(Self::Packed) => "it is compressed: unpack it first",
        };
        instead.to_owned()
    }
}

/// Reads a backup, and checks all of it.
pub(super) fn read(path: &Path) -> Result<Backup, Failure> {
    let file = File::open(path).map_err(|error| match error.kind() {
        io::ErrorKind::PermissionDenied => about(path, error)
            .with_line("a backup is saved with mode 0600: run this as its owner, or as root"),
        _ => about(path, error),
    })?;
    Backup::read(BufReader::new(file))
        .map_err(|why| about(path, FileKind::Backup.explain(path, why)))
}

/// Downloads a backup into `out`, and checks all of it.
pub(super) async fn download(
    target: &Target,
    freshness: Freshness,
    out: &mut NewFile<'_>,
) -> Result<Backup, Failure> {
    let answer = target.admin_client()?.backup(freshness.mode()).await;
    let answer = answer.map_err(|error| match error.status() {
        Some(404) => Failure::from(error).with_line(
            "ask an upgraded one with its token, or stop this one and use `signpost backup save --from-dir`",
        ),
        _ => freshness.unanswered(error),
    })?;
    let (mut download, mut total) = (answer.value, 0);
    while let Some(bytes) = download.next_bytes().await? {
        total += bytes.len() as u64;
        if total > DOWNLOAD_BYTES_MAX {
            return Err(Failure::failed(format!(
                "a backup has at most {DOWNLOAD_BYTES_MAX} bytes"
            )));
        }
        out.write_all(&bytes)?;
    }
    out.read_back()
}

/// A file that only its owner may read, and that gets its name when it is complete and durable.
pub(super) struct NewFile<'o> {
    out: &'o OutputFile,
    unfinished: NamedTempFile,
}

impl Write for NewFile<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.unfinished.write(bytes).map_err(|error| not_written(&self.out.file, &error))
    }

    /// Makes the content durable. Some file systems report a full disk only now.
    fn flush(&mut self) -> io::Result<()> {
        self.unfinished.as_file().sync_all().map_err(|error| not_written(&self.out.file, &error))
    }
}

impl<'o> NewFile<'o> {
    pub(super) fn begin(out: &'o OutputFile) -> Result<Self, Failure> {
        match out.file.symlink_metadata() {
            Ok(found) if !found.is_file() => {
                return Err(about(&out.file, "it is no ordinary file"));
            }
            Ok(_) if !out.overwrite => {
                return Err(about(&out.file, "it exists; choose another name, or add --overwrite"));
            }
            _ => {}
        }
        let made = unfinished().tempfile_in(parent(&out.file));
        Ok(Self { out, unfinished: made.map_err(|error| not_written(&out.file, &error))? })
    }

    /// Reads what was written as a backup.
    pub(super) fn read_back(&self) -> Result<Backup, Failure> {
        let read = Backup::read(BufReader::new(self.unfinished.reopen()?));
        read.map_err(|error| Failure::failed(format!("the backup is not saved: {error}")))
    }

    /// Moves the backup that would be replaced aside, unless `new` is surely a later state of the same cluster. After a loss
    /// of disks, `new` may come from an empty cluster or from a replica that was behind.
    pub(super) fn keep_irreplaceable_backup(&self, new: &Backup) -> Result<(), Failure> {
        let OutputFile { file, overwrite } = self.out;
        if !overwrite || !file.metadata().is_ok_and(|found| found.len() > 0) {
            return Ok(());
        }
        let new = &new.header.origin;
        let (why, suffix) = match read(file).map(|former| former.header.origin) {
            Ok(of) => {
                let why = if of.cluster != new.cluster {
                    "is of another cluster"
                } else if of.index > new.index {
                    "has a later index"
                } else if new.source == Source::Directory && of.replica != new.replica {
                    // A former leader's log can be longer, with entries that were never committed.
                    "may have writes that this replica's directory lacks"
                } else {
                    return Ok(());
                };
                (why, format!(".{}-{}", of.cluster, of.index))
            }
            Err(_) => ("cannot be read", format!(".unreadable-{}", Utc::now().timestamp_millis())),
        };
        let mut name = file.clone().into_os_string();
        name.push(suffix);
        // Two replicas' directories can have different entries at one index.
        if Path::new(&name).exists() {
            name.push(format!("-{}", Utc::now().timestamp_millis()));
        }
        fs::rename(file, &name).map_err(|error| about(file, error))?;
        output::complain(format!("the former backup {why}, and is kept as {}", name.display()));
        Ok(())
    }

    /// Gives the file its name. It must have been flushed.
    pub(super) fn finish(self) -> Result<(), Failure> {
        let Self { out: OutputFile { file, overwrite }, unfinished } = self;
        let named =
            if *overwrite { unfinished.persist(file) } else { unfinished.persist_noclobber(file) };
        named.map_err(|failed| not_written(file, &failed.error))?;
        Ok(sync_name(file).map_err(|error| not_written(file, &error))?)
    }
}
