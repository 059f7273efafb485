//! The elections of masters during a run. The name cluster keeps only the last few, so they are collected all along.

use std::collections::BTreeMap;

use signpost_client::types::{Election, GroupEntry};

/// By the group's name, and then by the master epoch that each has started.
#[derive(Debug, Default)]
pub(super) struct Elections(BTreeMap<String, BTreeMap<i32, Election>>);

impl Elections {
    pub(super) fn note(&mut self, groups: &[GroupEntry]) {
        for group in groups {
            let elections = group.elections.iter().map(|one| (one.master_epoch, one.clone()));
            self.0.entry(group.name.clone()).or_default().extend(elections);
        }
    }

    /// The cause of each election that has made another member the master. A master that restarts may be elected again,
    /// which tests no failover.
    pub(super) fn replacements(&self) -> impl Iterator<Item = &str> {
        let pairs = self.0.values().flat_map(|group| group.values().zip(group.values().skip(1)));
        pairs.filter(|(former, next)| former.master != next.master).map(|(_, next)| &*next.cause)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_change_of_the_master_counts_and_only_once() {
        let group = |name: &str, elections: &[(i32, u64, &str)]| {
            let election = |&(master_epoch, master, cause): &(_, _, &str)| Election {
                index: 0,
                master,
                master_epoch,
                cause: cause.into(),
            };
            let elections = elections.iter().map(election).collect();
            GroupEntry { name: name.into(), elections, ..GroupEntry::default() }
        };
        let mut seen = Elections::default();
        seen.note(&[group("a", &[(1, 1, "first"), (2, 1, "restarted"), (3, 2, "silent")])]);
        seen.note(&[
            group("a", &[(3, 2, "silent"), (4, 1, "gone")]),
            group("b", &[(1, 2, "first")]),
        ]);
        assert_eq!(Vec::from_iter(seen.replacements()), ["silent", "gone"]);
    }
}
