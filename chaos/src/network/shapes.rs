//! Which links a fault of the network concerns. Pure.

use signpost_raft::machine::NodeId;

use super::Link;

/// Both directions between each of `these` and each of `those`.
pub fn between(these: &[NodeId], those: &[NodeId]) -> Vec<Link> {
    let pairs = these.iter().flat_map(|a| those.iter().map(move |b| (*a, *b)));
    pairs.filter(|(a, b)| a != b).flat_map(|(a, b)| [(a, b), (b, a)]).collect()
}

/// Both directions between one replica and all others.
pub fn isolated(one: NodeId, all: &[NodeId]) -> Vec<Link> {
    between(&[one], all)
}

/// What this replica sends to any other one.
pub fn from(one: NodeId, all: &[NodeId]) -> Vec<Link> {
    all.iter().filter(|other| **other != one).map(|other| (one, *other)).collect()
}

/// What any other one sends to this replica.
pub fn to(one: NodeId, all: &[NodeId]) -> Vec<Link> {
    all.iter().filter(|other| **other != one).map(|other| (*other, one)).collect()
}

/// Only `middle` reaches everybody; the others fall into two halves that do not reach each other.
pub(crate) fn bridge(middle: NodeId, all: &[NodeId]) -> Vec<Link> {
    let others: Vec<NodeId> = all.iter().copied().filter(|id| *id != middle).collect();
    let (left, right) = others.split_at(others.len() / 2);
    between(left, right)
}

/// Each replica reaches only its two neighbours in a ring. With five, each sees a majority, but no two see the same one.
/// With three or four, a ring would cut few links or none, so one link is cut instead.
pub(crate) fn ring(all: &[NodeId]) -> Vec<Link> {
    let count = all.len();
    if count < 5 {
        return all.get(..2).map_or_else(Vec::new, |two| between(&two[..1], &two[1..]));
    }
    let to_distant = |at: usize| (2..count - 1).map(move |gap| (all[at], all[(at + gap) % count]));
    (0..count).flat_map(to_distant).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn reaches(cut: &[Link], all: &[NodeId], from: NodeId) -> Vec<NodeId> {
        all.iter().copied().filter(|to| *to != from && !cut.contains(&(from, *to))).collect()
    }

    #[test]
    fn an_isolated_replica_reaches_nobody_and_the_others_all_but_it() {
        let cut = isolated(2, &[1, 2, 3]);
        assert!(reaches(&cut, &[1, 2, 3], 2).is_empty());
        assert_eq!(reaches(&cut, &[1, 2, 3], 1), [3]);
    }

    #[test]
    fn one_way_cuts_leave_the_other_way() {
        assert_eq!(from(1, &[1, 2, 3]), [(1, 2), (1, 3)]);
        assert_eq!(to(1, &[1, 2, 3]), [(2, 1), (3, 1)]);
    }

    #[test]
    fn across_a_bridge_only_the_middle_reaches_all() {
        let all = [1, 2, 3, 4, 5];
        let cut = bridge(3, &all);
        assert_eq!(reaches(&cut, &all, 3), [1, 2, 4, 5]);
        assert_eq!(reaches(&cut, &all, 1), [2, 3]);
        assert_eq!(reaches(&cut, &all, 5), [3, 4]);
    }

    #[test]
    fn in_a_ring_of_five_each_sees_a_majority_of_its_own() {
        let all = [1, 2, 3, 4, 5];
        let seen = all.map(|one| reaches(&ring(&all), &all, one));
        assert_eq!(seen, [[2, 5], [1, 3], [2, 4], [3, 5], [1, 4]]);
        assert_eq!(ring(&[1, 2, 3]), [(1, 2), (2, 1)]);
    }
}
