//! What logs and journals may say.

use std::collections::BTreeMap;
use std::path::PathBuf;

use signpost_chaos::checks::agreement::union;
use signpost_raft::store::journal::read_journal;

/// The lines of a log that must not be there: warnings, errors and panics, except those with a fragment that
/// is `allowed`.
pub(crate) fn unexpected(log: &str, allowed: &[&str]) -> Vec<String> {
    let is_bad = |line: &&str| {
        line.contains(" WARN ") || line.contains(" ERROR ") || line.contains("panicked at")
    };
    let is_allowed = |line: &str| allowed.iter().any(|fragment| line.contains(fragment));
    log.lines().filter(is_bad).filter(|line| !is_allowed(line)).map(str::to_owned).collect()
}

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

#[test]
fn unexpected_lines_are_found() {
    let log = "t  INFO a: fine\nt  WARN b: odd\nt ERROR c: bad\nthread 'x' panicked at y\n";
    assert_eq!(unexpected(log, &[]).len(), 3);
    assert_eq!(unexpected(log, &["b: odd", "c: "]), ["thread 'x' panicked at y"]);
}
