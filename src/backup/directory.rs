//! Reads, prepares and replaces the data of a replica that does not run.
//!
//! Opening a disk writes to it, so only copies of existing data are opened. New data is prepared under another name, and
//! put into place by one rename. So a crash leaves the data directory as it was, or with all of the new data.

use std::fmt::Display;
use std::fs::{self, File, Permissions};
use std::io;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _, chown};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use rustix::fs::{CWD, RenameFlags, renameat_with};
use signpost_namesrv::backup::Backup;
use signpost_raft::disk::Disk;
use signpost_raft::disk::sled::{DiskOpenError, SledDisk};
use signpost_raft::recovery::{NewCluster, StoppedReplica};
use tempfile::TempDir;

use crate::failure::{Failure, about};
use crate::new_file;
use crate::serve::namesrv::RAFT_DIR;

/// The file in `RAFT_DIR` that a running replica has locked.
const LOCKED_FILE: &str = "db";

const CACHE_BYTES: u64 = 32 << 20;

/// The locked data directory of a stopped replica. The replica cannot start as long as this value exists.
pub(super) struct StoppedDirectory<'d> {
    dir: &'d Path,
    _lock: File,
}

impl<'d> StoppedDirectory<'d> {
    pub(super) fn lock(dir: &'d Path) -> Result<Self, Failure> {
        let file = fs_err::File::open(dir.join(RAFT_DIR).join(LOCKED_FILE)).map(File::from);
        let file = file.map_err(|error| match error.kind() {
            io::ErrorKind::NotFound if dir.join(LOCKED_FILE).is_file() => about(
                dir,
                "it is a part of a data directory: name a directory that holds it as `raft`",
            ),
            io::ErrorKind::NotFound if !dir.exists() => {
                about(dir, "it does not exist, so it holds no data: check the path")
            }
            io::ErrorKind::NotFound
                if SledDisk::files(&dir.join(RAFT_DIR)).iter().any(|file| file.exists()) =>
            {
                about(
                    dir,
                    "its file raft/db is missing: put it back, or use another replica's directory",
                )
            }
            io::ErrorKind::NotFound => about(dir, "it holds no data of a replica"),
            _ => about(dir, error),
        })?;
        match file.try_lock() {
            Ok(()) => Ok(Self { dir, _lock: file }),
            Err(fs::TryLockError::WouldBlock) => {
                Err(about(dir, "its replica is running: stop it first"))
            }
            Err(fs::TryLockError::Error(error)) => Err(about(dir, error)),
        }
    }

    /// Copies the replica's data to a directory below `scratch`, and reads the copy.
    pub(super) fn read(&self, scratch: &Path) -> Result<(Backup, StoppedReplica), Failure> {
        let read = || {
            // The data that is read must stay as it is.
            if scratch.canonicalize()?.starts_with(self.dir.join(RAFT_DIR).canonicalize()?) {
                return Err(io::Error::other(
                    "a backup cannot be saved among the files that it is read from",
                ));
            }
            let copied = unfinished_in(scratch)?;
            copy(&self.dir.join(RAFT_DIR), copied.path())?;
            with_disk(copied.path(), Backup::of_disk)
        };
        read().map_err(|error| match error.kind() {
            io::ErrorKind::InvalidData => about(
                self.dir,
                format!("use the directory of another replica, or a backup. This one is damaged: {error}"),
            ),
            io::ErrorKind::StorageFull => about(
                scratch,
                "there is no room here for a copy of the replica's data, which needs about three times its size. Free some \
                 space, or use `signpost backup save --from-dir` with a file on another volume",
            ),
            _ => about(self.dir, error),
        })
    }

    /// Where `force-new-cluster` keeps the former data when it creates `cluster`.
    pub(super) fn data_before(&self, cluster: impl Display) -> PathBuf {
        self.dir.join(format!("raft.before-{cluster}"))
    }

    /// Replaces its data by that of a new cluster. Returns where the former data is kept.
    pub(super) fn replace(
        &self,
        cluster: &NewCluster,
        backup: &Backup,
    ) -> Result<PathBuf, Failure> {
        check_replaceable(self.dir)?;
        let in_dir = |error: io::Error| about(self.dir, error);
        let raft = self.dir.join(RAFT_DIR);
        let kept = self.data_before(cluster.uuid());
        let prepared = prepare(self.dir, cluster, backup).map_err(in_dir)?;
        // The new data first gets the name under which the former data is to be kept. One atomic exchange then swaps the
        // two. So `raft` always exists, and the former data never has the name of an unfinished directory.
        fs::rename(prepared.path(), &kept).map_err(in_dir)?;
        if let Err(error) = renameat_with(CWD, &kept, CWD, &raft, RenameFlags::EXCHANGE) {
            // Back under its temporary name, the new data is removed when `prepared` is dropped.
            fs::rename(&kept, prepared.path()).ok();
            let why = format!(
                "nothing is changed, because two directories cannot be exchanged here: {error}. Use `signpost \
                 backup save --from-dir`, move all that is in the directory elsewhere, and use `signpost backup restore`"
            );
            return Err(about(self.dir, why));
        }
        sync(self.dir).map_err(in_dir)?;
        Ok(kept)
    }
}

/// Checks that no replica has used this data directory. It need not exist.
pub(super) fn check_unused(dir: &Path) -> Result<(), Failure> {
    check_replaceable(dir)?;
    match fs::read_dir(dir.join(RAFT_DIR)).map(|mut entries| entries.next().is_some()) {
        Ok(true) => Err(about(
            dir,
            "this data directory holds the data of a replica or of an earlier restore, and a backup is restored \
             into an empty one only: stop the replica, and move all that is in the directory elsewhere",
        )),
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(about(dir, error)),
        _ => Ok(()),
    }
}

/// Gives an unused data directory the data of a new cluster.
pub(super) fn create(dir: &Path, cluster: &NewCluster, backup: &Backup) -> Result<(), Failure> {
    let created = || {
        fs::create_dir_all(dir)?;
        let prepared = prepare(dir, cluster, backup)?;
        // This fails if a replica has begun to use the directory meanwhile.
        fs::rename(prepared.path(), dir.join(RAFT_DIR))?;
        // `SledDisk::open` has already synced the parents of `dir`.
        sync(dir)
    };
    created().map_err(|error| about(dir, error))
}

/// Writes and syncs the data of a new cluster in a temporary directory below `dir`.
fn prepare(dir: &Path, cluster: &NewCluster, backup: &Backup) -> io::Result<TempDir> {
    let prepared = unfinished_in(dir)?;
    let (tables, index) = (&backup.tables, backup.header.origin.index);
    with_disk(prepared.path(), |disk| {
        cluster.write(disk, index, tables.sections(), tables.digest())
    })?;
    // Operators run this as root, and the replica runs as the owner of its directory.
    let owner = dir.metadata()?;
    let owner = (prepared.path().metadata()?.uid() == 0 && owner.uid() != 0)
        .then(|| (owner.uid(), owner.gid()));
    hand_over(prepared.path(), owner)?;
    Ok(prepared)
}

fn unfinished_in(dir: &Path) -> io::Result<TempDir> {
    let private = Permissions::from_mode(0o700);
    new_file::unfinished().permissions(private).tempdir_in(dir)
}

/// Opens a disk for this work. The work has a runtime of its own, so that no task holds the disk when this returns.
fn with_disk<T, F>(dir: &Path, work: impl FnOnce(Arc<dyn Disk>) -> F) -> io::Result<T>
where
    F: Future<Output = io::Result<T>>,
{
    tokio::task::block_in_place(|| {
        let disk = SledDisk::open(dir, CACHE_BYTES).map_err(|error| match error {
            DiskOpenError::Damaged { detail, .. } => {
                io::Error::new(io::ErrorKind::InvalidData, detail)
            }
            DiskOpenError::Io { source, .. } => source,
            other => io::Error::other(other),
        })?;
        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build()?;
        runtime.block_on(work(Arc::new(disk)))
    })
}

/// Copies the files of a disk.
fn copy(from: &Path, to: &Path) -> io::Result<()> {
    for path in SledDisk::contents(from)? {
        let copied = to.join(path.strip_prefix(from).map_err(io::Error::other)?);
        if path.is_dir() {
            fs::create_dir(copied)?;
        } else {
            // `fs::copy` would keep a file read-only.
            io::copy(&mut fs_err::File::open(path)?, &mut File::create(copied)?)?;
        }
    }
    Ok(())
}

/// Checks that a rename can replace `RAFT_DIR`, and that the new data would be on the same volume.
fn check_replaceable(dir: &Path) -> Result<(), Failure> {
    match (dir.metadata(), dir.join(RAFT_DIR).symlink_metadata()) {
        (Ok(outer), Ok(raft)) if raft.is_symlink() || raft.dev() != outer.dev() => Err(about(
            dir,
            "`raft` in it is a link or a mount point, which cannot be replaced: link or mount the whole data directory instead",
        )),
        _ => Ok(()),
    }
}

/// Gives a directory and all in it to this user and group, if any, and makes it durable.
fn hand_over(path: &Path, owner: Option<(u32, u32)>) -> io::Result<()> {
    if path.is_dir() {
        fs::read_dir(path)?.try_for_each(|entry| hand_over(&entry?.path(), owner))?;
    }
    if let Some((user, group)) = owner {
        chown(path, Some(user), Some(group))?;
    }
    sync(path)
}

fn sync(path: &Path) -> io::Result<()> {
    File::open(path)?.sync_all()
}
