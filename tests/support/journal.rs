//! Compares the apply journals of replicas.

use std::collections::BTreeMap;
use std::path::PathBuf;

use signpost_chaos::checks::agreement::union;
use signpost_raft::store::journal::read_journal;

/// What is wrong with these replicas' journals, if anything. Claim 9 at its simplest: wherever two of them
/// overlap, the replicas applied the same command at the same index, with the same outcome and the same digest after it.
pub(crate) fn disagreement(journals: &[PathBuf]) -> Option<String> {
    let mut read = BTreeMap::new();
    for (replica, path) in (1..).zip(journals).filter(|(_, path)| path.exists()) {
        match read_journal(path) {
            Ok(records) => drop(read.insert(replica, records)),
            Err(error) => return Some(format!("{}: {error}", path.display())),
        }
    }
    let wrong = union(&read).err()?;
    Some(format!("{wrong}\n(counted from 1 in {journals:?})"))
}
