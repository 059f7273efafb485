//! The data directory: which broker it belongs to, which process has it open, and that process's incarnation.

use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use signpost_client::{BrokerIdentity, Incarnations};

use crate::config::BrokerConfig;
use crate::{durable, store, table_file};

/// This many former incarnations are remembered.
const FORMER_MAX: usize = 16;

/// Incarnations stay below this, because larger JSON numbers are not exact.
const INCARNATION_LIMIT: u64 = 1 << 53;

/// Why a data directory cannot be used.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum DataDirError {
    /// Another process has it open.
    #[error("{0} is in use by another broker process: stop that one, or give this one its own")]
    InUse(PathBuf),
    /// It belongs to another broker.
    #[error(
        "{path} belongs to broker {theirs}, not to {ours}: use that broker's cluster and name, or \
         another directory. If it holds no messages that you need, you can empty it"
    )]
    OtherBroker {
        /// The directory.
        path: PathBuf,
        /// `cluster/name/id` that it belongs to.
        theirs: String,
        /// `cluster/name/id` of this broker.
        ours: String,
    },
    /// It holds the messages of another program.
    #[error(
        "{0} has no identity.json, and looks like the store of an Apache RocketMQ broker, which this broker cannot \
         open: give it a directory of its own. If this is a part of a Signpost broker's directory, copy all of that"
    )]
    ForeignStore(PathBuf),
    /// It belongs to a member of a group. Running alone, the broker would acknowledge messages that the master never gets.
    #[error(
        "{path} belongs to member {id} of a broker group: add --replicate. To go on without the \
         group, stop its slaves and then its master (`signpost groups` shows which that is), run \
         `signpost groups clean NAME`, and start that master with --leave-group"
    )]
    Member {
        /// The directory.
        path: PathBuf,
        /// Its member id.
        id: u64,
    },
    /// No number above the last incarnation is left.
    #[error("the last incarnation {0} leaves none above it: repair `incarnation` in identity.json")]
    NoIncarnation(u64),
    /// Reading or writing failed.
    #[error("cannot use {path}: {source}{}", full_disk_advice(source))]
    Io {
        /// The file or directory.
        path: PathBuf,
        /// What the system said.
        source: io::Error,
    },
}

/// `identity.json`.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Identity {
    cluster: String,
    name: String,
    /// The member id, if the broker has been in a group. Releases that know no groups refuse such a directory.
    id: u64,
    /// The broker has left that group, and would join another one as a new member.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    has_left: bool,
    /// Distinguishes this broker's commit log from every other.
    log_id: u64,
    /// The last incarnation that was used.
    incarnation: u64,
    /// The earlier incarnations, oldest first.
    #[serde(default)]
    former: Vec<u64>,
}

/// A data directory, and the incarnations that have used it. A registration by any of them is this broker's own.
pub(crate) struct DataDir {
    file: PathBuf,
    identity: Mutex<Identity>,
}

impl DataDir {
    /// Opens or creates the directory and begins a new incarnation: one above the last, or the wall clock in ms if that
    /// is more. So a new directory usually gets a higher incarnation than a lost one had; if not, the lease keeper
    /// finds out. This process has the directory to itself until the returned file is closed.
    pub(crate) fn open(config: &BrokerConfig, now_ms: u64) -> Result<(Self, File), DataDirError> {
        let path = &config.data_dir;
        durable::create_directory(path).map_err(|error| io_error(path, error))?;
        let lock = lock_file(path)?;
        let file = path.join("identity.json");
        let stored = read(&file)?;
        // Once the identity is written, a start would take that log for its own, and erase it.
        let unreadable = |error| io_error(path, io::Error::other(error));
        if stored.is_none() && store::is_foreign(path).map_err(unreadable)? {
            return Err(DataDirError::ForeignStore(path.clone()));
        }
        let mut identity = stored.unwrap_or_else(|| Identity {
            cluster: config.cluster.clone(),
            name: config.name.clone(),
            id: config.id,
            log_id: uuid::Uuid::new_v4().as_u64_pair().0,
            ..Identity::default()
        });
        if (&identity.cluster, &identity.name) != (&config.cluster, &config.name) {
            let theirs = format!("{}/{}/{}", identity.cluster, identity.name, identity.id);
            let ours = format!("{}/{}/{}", config.cluster, config.name, config.id);
            return Err(DataDirError::OtherBroker { path: path.clone(), theirs, ours });
        }
        if identity.id != config.id && !identity.has_left && config.replicate.is_none() {
            if !config.leave_group {
                return Err(DataDirError::Member { path: path.clone(), id: identity.id });
            }
            identity.has_left = true;
        }
        let last = identity.incarnation;
        if last > 0 {
            identity.former.push(last);
        }
        let forgotten = identity.former.len().saturating_sub(FORMER_MAX);
        identity.former.drain(..forgotten);
        identity.incarnation = last.saturating_add(1).max(now_ms);
        if identity.incarnation >= INCARNATION_LIMIT {
            return Err(DataDirError::NoIncarnation(last));
        }
        table_file::write(&file, &identity).map_err(|error| io_error(&file, error))?;
        Ok((Self { file, identity: Mutex::new(identity) }, lock))
    }

    /// The current incarnation. It is higher than every former one, and is on disk before anybody sees it.
    pub(crate) fn incarnation(&self) -> u64 {
        self.identity.lock().incarnation
    }

    /// Stores and returns a higher incarnation, as [`DataDir::open`] chooses it.
    pub(crate) fn next_incarnation(&self, now_ms: u64) -> io::Result<u64> {
        let next = self.incarnation().saturating_add(1).max(now_ms);
        self.rise(next).map(|()| next)
    }

    pub(crate) fn log_id(&self) -> u64 {
        self.identity.lock().log_id
    }

    /// The broker's identity. Its id is the member id, or 0 outside a group.
    pub(crate) fn broker(&self) -> BrokerIdentity {
        let Identity { cluster, name, id, has_left, .. } = self.identity.lock().clone();
        BrokerIdentity { cluster, name, id: if has_left { 0 } else { id } }
    }

    /// Stores the member id that the name cluster has given.
    pub(crate) fn become_member(&self, id: u64) -> io::Result<()> {
        self.change(|identity| Identity { id, has_left: false, ..identity })
    }

    fn change(&self, change: impl FnOnce(Identity) -> Identity) -> io::Result<()> {
        let mut identity = self.identity.lock();
        let next = change(identity.clone());
        table_file::write(&self.file, &next)?;
        *identity = next;
        Ok(())
    }
}

impl Incarnations for DataDir {
    fn former(&self) -> Vec<u64> {
        self.identity.lock().former.clone()
    }

    fn rise(&self, incarnation: u64) -> io::Result<()> {
        self.change(|identity| Identity { incarnation, ..identity })
    }
}

/// Reads the id of a data directory's commit log, which is needed to read that log offline.
pub fn log_id(data_dir: &Path) -> Result<u64, DataDirError> {
    let file = data_dir.join("identity.json");
    Ok(read(&file)?.ok_or_else(|| io_error(&file, io::ErrorKind::NotFound.into()))?.log_id)
}

fn read(file: &Path) -> Result<Option<Identity>, DataDirError> {
    let text = durable::if_found(std::fs::read(file)).map_err(|error| io_error(file, error))?;
    let identity = text.map(|text| serde_json::from_slice(&text)).transpose();
    identity.map_err(|error| {
        let why =
            format!("{error}; repair or restore it, because the commit log needs its `logId`. If this broker was never in a group, you can move the file away: the next start then prints that `logId`");
        io_error(file, io::Error::new(io::ErrorKind::InvalidData, why))
    })
}

fn lock_file(path: &Path) -> Result<File, DataDirError> {
    let file = path.join("lock");
    let opened = File::options().write(true).create(true).truncate(false).open(&file);
    let opened = opened.map_err(|error| io_error(&file, error))?;
    match opened.try_lock() {
        Ok(()) => Ok(opened),
        Err(std::fs::TryLockError::WouldBlock) => Err(DataDirError::InUse(path.to_owned())),
        Err(error) => Err(io_error(&file, error.into())),
    }
}

fn full_disk_advice(error: &io::Error) -> &'static str {
    match error.kind() {
        io::ErrorKind::StorageFull => {
            ". Free some space; you can remove `reserve/` in the data directory, if it is there"
        }
        _ => "",
    }
}

fn io_error(path: &Path, source: io::Error) -> DataDirError {
    DataDirError::Io { path: path.to_owned(), source }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::tests::config;

    #[test]
    fn each_process_is_above_the_last_whatever_the_clock_says() {
        let directory = tempfile::tempdir().unwrap();
        let config = BrokerConfig { data_dir: directory.path().join("b"), ..config(&[]) };
        let open = |now_ms| {
            DataDir::open(&config, now_ms).map(|(dir, _)| (dir.incarnation(), dir.log_id()))
        };
        let (first, log) = open(1000).unwrap();
        assert_eq!(first, 1000);
        assert_eq!(open(500).unwrap(), (1001, log));
        assert_eq!(open(5000).unwrap(), (5000, log));
        assert_eq!(log_id(&config.data_dir).unwrap(), log);
        assert_eq!(DataDir::open(&config, 0).unwrap().0.former(), [1000, 1001, 5000]);
        std::assert_matches!(open(1 << 53), Err(DataDirError::NoIncarnation(5001)));
        for _ in 0..FORMER_MAX {
            open(0).unwrap();
        }
        let former = DataDir::open(&config, 0).unwrap().0.former();
        assert_eq!((former.len(), former[FORMER_MAX - 1]), (FORMER_MAX, 5001 + FORMER_MAX as u64));
        // After a process has raised its incarnation, later processes are above the raised one.
        DataDir::open(&config, 0).unwrap().0.rise(1 << 50).unwrap();
        let next = DataDir::open(&config, 0).unwrap().0;
        assert_eq!(next.incarnation(), (1 << 50) + 1);
        assert_eq!(next.former().last(), Some(&(1 << 50)));
    }

    #[test]
    fn a_member_serves_alone_only_when_it_is_told_to_leave_its_group() {
        let directory = tempfile::tempdir().unwrap();
        let open = |words: &[&str]| {
            let config = BrokerConfig { data_dir: directory.path().into(), ..config(words) };
            DataDir::open(&config, 1).map(|(dir, _)| dir)
        };
        let replicating = || open(&["--replicate=sync"]).unwrap();
        replicating().become_member(2).unwrap();
        assert!(matches!(open(&[]), Err(DataDirError::Member { id: 2, .. })));
        assert_eq!(replicating().broker().id, 2);

        open(&["--leave-group"]).unwrap();
        open(&[]).unwrap();
        assert_eq!(replicating().broker().id, 0, "it asks for a new id");
        replicating().become_member(1).unwrap();
        assert!(matches!(open(&[]), Err(DataDirError::Member { id: 1, .. })));
    }

    #[tokio::test]
    async fn the_store_of_a_stock_broker_is_refused_but_not_a_log_that_has_lost_its_identity() {
        let directory = tempfile::tempdir().unwrap();
        let config = BrokerConfig { data_dir: directory.path().into(), ..config(&[]) };
        let (ours, _) = store::Store::open(directory.path(), store::tests::OPTIONS).unwrap();
        ours.append(vec![store::tests::message(0)]).unwrap().await.unwrap();
        ours.close();
        let segment = directory.path().join(format!("commitlog/{:020}", 0));
        let whole = std::fs::read(&segment).unwrap();
        // The same message without its commit mark.
        std::fs::write(&segment, &whole[..store::tests::message(0).encoded_bytes()]).unwrap();
        for _ in 0..2 {
            assert!(matches!(DataDir::open(&config, 1), Err(DataDirError::ForeignStore(_))));
        }
        std::fs::write(&segment, whole).unwrap();
        DataDir::open(&config, 1).unwrap();

        // A stock broker may have its log elsewhere.
        let config = BrokerConfig { data_dir: directory.path().join("stock"), ..config };
        std::fs::create_dir_all(config.data_dir.join("config")).unwrap();
        std::fs::write(config.data_dir.join("config/topics.json"), "{}").unwrap();
        assert!(matches!(DataDir::open(&config, 1), Err(DataDirError::ForeignStore(_))));
    }

    #[test]
    fn a_directory_serves_one_process_and_one_broker() {
        let directory = tempfile::tempdir().unwrap();
        let config = BrokerConfig { data_dir: directory.path().into(), ..config(&[]) };
        let held = DataDir::open(&config, 1).unwrap();
        assert!(matches!(DataDir::open(&config, 1), Err(DataDirError::InUse(_))));
        drop(held);
        let other = BrokerConfig { name: "broker-b".into(), ..config.clone() };
        let error = DataDir::open(&other, 1).err().unwrap().to_string();
        assert!(error.contains("belongs to broker DefaultCluster/broker-a/0"), "{error}");
        std::fs::write(directory.path().join("identity.json"), "{").unwrap();
        assert!(matches!(DataDir::open(&config, 1), Err(DataDirError::Io { .. })));
    }
}
