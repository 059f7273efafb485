//! What a quorum is.

use std::collections::BTreeSet;

use crate::machine::NodeId;

/// Whether the voters that agree are a quorum: a majority of each set of voters. A membership has one set, and two
/// sets while its voters are being changed.
pub(crate) fn is_quorum(configs: &[BTreeSet<NodeId>], agrees: impl Fn(&NodeId) -> bool) -> bool {
    let is_majority = |voters: &BTreeSet<NodeId>| {
        voters.iter().filter(|voter| agrees(voter)).count() * 2 > voters.len()
    };
    !configs.is_empty() && configs.iter().all(is_majority)
}

#[cfg(test)]
pub(crate) fn configs(sets: &[&[NodeId]]) -> Vec<BTreeSet<NodeId>> {
    sets.iter().map(|voters| voters.iter().copied().collect()).collect()
}
