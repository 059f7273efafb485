//! The observed state of the cluster, and the difference between two states in words. Pure.

use std::collections::BTreeMap;
use std::time::Duration;

use signpost_local::plan::replica_name;

use super::cluster::Group;
use crate::units::readable_duration;

/// One observation of the cluster.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Picture {
    /// Term and number of the leader, by its own status.
    pub(super) leader: Option<(u64, u64)>,
    /// For each process that `dev` started and that has ended: how it ended, and the command line that restarts it.
    pub(super) ends: BTreeMap<String, (String, String)>,
    /// By replica: whether a process answers at its address.
    pub(super) answers: BTreeMap<u64, bool>,
    /// For each broker process: the epoch of its registration, if it has one.
    pub(super) epochs: BTreeMap<&'static str, Option<u64>>,
    /// The groups by name, as the name cluster last reported them.
    pub(super) groups: BTreeMap<String, Group>,
    /// Whether a replica told which brokers are registered.
    pub(super) registered_is_known: bool,
}

/// What has happened between two observations. `without_leader` is for how long no leader had been seen
/// before `now`.
pub(super) fn differences(
    before: &Picture,
    now: &Picture,
    without_leader: Option<Duration>,
) -> Vec<String> {
    let mut events = Vec::new();
    let new_end = |name: &str| {
        let (how, line) = now.ends.get(name).filter(|_| !before.ends.contains_key(name))?;
        Some(format!("{how}. Start it again with:\n  {line}"))
    };
    for (id, answers) in &now.answers {
        let end = new_end(&replica_name(*id));
        events.extend(end.map(|end| format!("replica {id} has ended: {end}")));
        match (before.answers.get(id) == Some(&true), *answers) {
            (true, false) => events.push(format!("replica {id} does not answer")),
            (false, true) => events.push(format!("replica {id} answers again")),
            _ => {}
        }
    }
    match (before.leader, now.leader) {
        (Some((_, old)), None) => {
            events.push(format!("nobody leads (replica {old} did): {}", what_works(now)));
        }
        (old, Some((term, id))) if old != Some((term, id)) => {
            let pause = without_leader
                .map(|pause| {
                    format!(", {} after the old leader stopped answering", readable_duration(pause))
                })
                .unwrap_or_default();
            events.push(format!("replica {id} leads, in term {term}{pause}"));
        }
        _ => {}
    }
    for (name, epoch) in &now.epochs {
        events.extend(new_end(name).map(|end| format!("{name} has ended: {end}")));
        if !(before.registered_is_known && now.registered_is_known) {
            continue;
        }
        match (before.epochs.get(name).copied().flatten(), *epoch) {
            (Some(epoch), None) => events.push(format!(
                "{name} is no longer registered (epoch {epoch}): every replica's routes are \
                 without it"
            )),
            (old, Some(epoch)) if old != Some(epoch) => {
                events.push(format!("{name} is registered anew (epoch {epoch})"));
            }
            _ => {}
        }
    }
    for (name, group) in &now.groups {
        let was = before.groups.get(name).cloned().unwrap_or_default();
        match group.master {
            None if was.master.is_some() => {
                events.push(format!("{name} has no master that serves"))
            }
            Some(master) if (was.master, was.epoch) != (group.master, group.epoch) => {
                events.push(format!("{master} is the master of {name}, in epoch {}", group.epoch));
            }
            _ => {}
        }
        if was.in_sync != group.in_sync {
            events.push(format!("in sync in {name}: {}", group.in_sync.join(", ")));
        }
    }
    events
}

/// What can still be done without a leader.
fn what_works(now: &Picture) -> &'static str {
    let answering = now.answers.values().filter(|answers| **answers).count();
    match (answering * 2 > now.answers.len(), answering) {
        (true, _) => "an election is due; local reads go on, writes wait for it",
        (false, 0) => "no replica answers",
        (false, _) => "there is no quorum; local reads go on, writes are refused until it is back",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn picture(leader: Option<(u64, u64)>, answering: &[u64], epochs: [Option<u64>; 2]) -> Picture {
        Picture {
            leader,
            answers: [1, 2, 3].map(|id| (id, answering.contains(&id))).into(),
            epochs: [("a", epochs[0]), ("b", epochs[1])].into(),
            registered_is_known: true,
            ..Picture::default()
        }
    }

    #[test]
    fn a_killed_leader_and_its_successor_are_told_with_what_to_do() {
        let before = picture(Some((2, 1)), &[1, 2, 3], [Some(5), Some(6)]);
        assert!(differences(&before, &before, None).is_empty(), "nothing is told twice");
        let mut dead = picture(None, &[2, 3], [Some(5), Some(6)]);
        let end = ("killed by signal 9".to_owned(), "signpost namesrv --node-id 1".to_owned());
        dead.ends.insert(replica_name(1), end);
        let told = differences(&before, &dead, None).join("\n");
        assert!(told.contains("replica 1 has ended: killed by signal 9"), "{told}");
        assert!(told.contains("signpost namesrv --node-id 1"), "{told}");
        assert!(told.contains("an election is due"), "{told}");
        let healed = Picture { leader: Some((3, 2)), ..dead.clone() };
        let told = differences(&dead, &healed, Some(Duration::from_millis(310)));
        assert_eq!(
            told,
            ["replica 2 leads, in term 3, 310 ms after the old leader stopped answering"]
        );
        let mut back = healed.clone();
        back.answers.insert(1, true);
        assert_eq!(differences(&healed, &back, None), ["replica 1 answers again"]);
    }

    #[test]
    fn without_a_quorum_it_says_what_still_works() {
        let before = picture(Some((2, 1)), &[1, 2], [Some(5), Some(6)]);
        let lonely = picture(None, &[2], [Some(5), Some(6)]);
        let told = differences(&before, &lonely, None).join("\n");
        assert!(told.contains("no quorum"), "{told}");
    }

    #[test]
    fn brokers_come_and_go_by_their_epochs() {
        let before = picture(Some((2, 1)), &[1, 2, 3], [Some(5), Some(6)]);
        let gone = picture(Some((2, 1)), &[1, 2, 3], [None, Some(6)]);
        let told = differences(&before, &gone, None);
        assert_eq!(told.len(), 1);
        assert!(told[0].starts_with("a is no longer registered (epoch 5)"), "{told:?}");
        let again = picture(Some((2, 1)), &[1, 2, 3], [Some(9), Some(6)]);
        assert_eq!(differences(&gone, &again, None), ["a is registered anew (epoch 9)"]);
        assert_eq!(differences(&before, &again, None), ["a is registered anew (epoch 9)"]);
        // When no replica lists the brokers, that does not mean that they are gone.
        let blind = Picture { registered_is_known: false, ..gone };
        assert!(differences(&before, &blind, None).is_empty());
        assert!(differences(&blind, &before, None).is_empty());
    }

    #[test]
    fn a_new_master_and_the_members_in_sync_are_told() {
        let with = |master, epoch, in_sync: &[&'static str]| {
            let group = Group { master, epoch, in_sync: in_sync.to_vec() };
            Picture { groups: [("a".to_owned(), group)].into(), ..Picture::default() }
        };
        let (well, dead) = (with(Some("a-1"), 1, &["a-1", "a-2"]), with(None, 1, &["a-1", "a-2"]));
        assert!(differences(&well, &well, None).is_empty());
        assert_eq!(differences(&well, &dead, None), ["a has no master that serves"]);
        let told = differences(&dead, &with(Some("a-2"), 2, &["a-2"]), None);
        assert_eq!(told, ["a-2 is the master of a, in epoch 2", "in sync in a: a-2"]);
    }
}
