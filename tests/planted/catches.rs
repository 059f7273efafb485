//! Which test catches which bug.

use std::collections::BTreeMap;
use std::time::Instant;

use futures_util::{StreamExt as _, stream};
use signpost_raft::planted::Bug;
use strum::VariantArray;

use crate::programs::{Programs, TestRun};

/// How many tests run at once. The machine has few processors, and some tests have deadlines.
const AT_ONCE: usize = 2;
/// Some bugs show only when a race ends in a certain way: a test is tried this many times before it has missed one.
const TRIES: usize = 4;

#[derive(Debug, Clone, Copy)]
struct Test {
    /// The test target that contains it.
    of: &'static str,
    name: &'static str,
    /// A part of its failure message. Any other failure does not count.
    says: &'static str,
}

const fn test(of: &'static str, name: &'static str, says: &'static str) -> Option<Test> {
    Some(Test { of, name, says })
}

/// A test of the cluster suite, which runs real processes.
const fn cluster(name: &'static str, says: &'static str) -> Option<Test> {
    test("cluster", name, says)
}

/// The test that fails with a bug. `None` stands for a seed of the simulation: `tests/simulation/seeds.rs` says which
/// checkers count.
const fn by(bug: Bug) -> Option<Test> {
    const LATE_WRITES: &str = "late_writes::late_writes_change_nothing";
    match bug {
        Bug::AcknowledgeBeforeSync
        | Bug::InheritedExpiryOvertakes
        | Bug::ReadWithoutWaiting
        | Bug::ReadIndexWithoutQuorum
        | Bug::SnapshotDropsEpoch
        | Bug::SnapshotIndexTooOld
        | Bug::MinIndexIgnoredAfterStart
        | Bug::ElectsOutOfSync
        | Bug::HashOrderInDigest => None,
        Bug::VoteNotSynced => test(
            "replica",
            "votes::nobody_is_elected_by_votes_that_are_not_durable",
            "elected by a vote that may be lost",
        ),
        Bug::FdatasyncLeftOut => test(
            "power_cut",
            "no_power_cut_loses_what_was_acknowledged",
            "acknowledged rows are lost or wrong",
        ),
        Bug::MovedBaseIgnored => test(
            "routes_rules",
            "registration::only_what_differs_is_proposed_and_only_against_its_base",
            "a refusal changed the tables",
        ),
        Bug::NoFullTtlAfterCutOff => cluster(
            "paused::a_leader_that_stood_still_in_its_own_term_gives_every_broker_its_full_ttl",
            "lost after its leader stood still",
        ),
        Bug::NoFullTtlInNewTerm => cluster(
            "new_leader::a_new_leader_keeps_who_renewed_under_the_old_one",
            "lost after an acknowledged heartbeat",
        ),
        Bug::DeposedLeaderAcknowledges => test(
            "http_api",
            "trouble::a_leader_that_no_quorum_confirms_acknowledges_no_heartbeat",
            "acknowledged without a quorum",
        ),
        Bug::AcknowledgedWhileExpiring => cluster(
            "expiry_race::a_heartbeat_that_races_its_own_expiry_is_never_acknowledged_and_then_lost",
            "lost after an acknowledged heartbeat",
        ),
        Bug::ExpiryIgnoresEpoch => cluster(
            "expiry_race::a_new_process_that_races_the_expiry_of_the_former_is_never_taken_away",
            "lost after its registration",
        ),
        Bug::LatePutWins => cluster(LATE_WRITES, "superseded: Registered"),
        Bug::LateUnregisterRemoves => cluster(LATE_WRITES, "another registration is meant"),
        Bug::OneClosedConnectionExpires => cluster(
            "closed_connection::who_closes_one_connection_stays_and_who_closes_all_goes",
            "was taken away from replica",
        ),
        Bug::WipedReplicaVotes => cluster(
            "wiped_replica::a_wiped_replica_cannot_vote_away_what_was_acknowledged",
            "a majority lacks the registration",
        ),
    }
}

#[tokio::test]
async fn each_planted_bug_makes_a_test_fail_that_passes_without_it() {
    let begun = Instant::now();
    let planted = || Bug::VARIANTS.iter().filter_map(|&bug| Some((by(bug)?, Some(bug))));
    let without: BTreeMap<_, _> = planted().map(|(test, _)| (test.name, (test, None))).collect();
    let targets = planted().map(|(test, _)| test.of).chain(["planted", "simulation"]);
    let programs = &Programs::build(&targets.collect());

    let (mut rows, mut wrong) = (BTreeMap::new(), Vec::new());
    // The simulation goes through its own list of bugs, and prints for each the seed that found it.
    let TestRun { said, tail, .. } = programs.run("simulation", &["planted"], None).await;
    for name in Bug::VARIANTS.iter().filter(|bug| by(**bug).is_none()).map(Bug::to_string) {
        let told = format!("{name} found by seed ");
        match said.lines().find_map(|line| line.split_once(&told)?.1.split_once(" says ")) {
            Some((found, _)) => drop(rows.insert(name, format!("simulation: seed {found} |"))),
            None => wrong.push(format!("{name}: no seed found it\n{tail}")),
        }
    }
    let runs = stream::iter(planted().chain(without.into_values()));
    let runs = runs.map(|(test, bug)| async move { (bug, run(programs, test, bug).await) });
    for (bug, ended) in runs.buffer_unordered(AT_ONCE).collect::<Vec<_>>().await {
        match ended {
            Ok(row) => rows.extend(bug.map(|bug| (bug.to_string(), row))),
            Err(why) => wrong.push(why),
        }
    }
    eprintln!("| bug | caught by | after |\n| --- | --- | --- |");
    for (name, row) in Bug::VARIANTS.iter().filter_map(|bug| rows.get_key_value(&bug.to_string())) {
        eprintln!("| `{name}` | {row} |");
    }
    eprintln!("{} of {} bugs caught in {:.0?}", rows.len(), Bug::VARIANTS.len(), begun.elapsed());
    assert!(wrong.is_empty(), "{}", wrong.join("\n\n"));
}

/// Runs a test, which must fail with a bug and pass without one. Returns its cells of the table.
async fn run(programs: &Programs, test: Test, bug: Option<Bug>) -> Result<String, String> {
    let (Test { of, name, says }, mut wrong) = (test, String::new());
    let tries = if bug.is_some() { TRIES } else { 1 };
    for _ in 0..tries {
        let ended = programs.run(of, &["--exact", name, "--nocapture"], bug).await;
        let why = match bug {
            _ if !ended.said.contains("running 1 test") => "there is no such test",
            None if !ended.passed => "it fails without any bug",
            Some(_) if ended.passed => "the bug went unnoticed",
            Some(_) if !ended.said.contains(says) => "it failed, but did not say what it should",
            _ => return Ok(format!("{of}: `{name}` | {:.0?}", ended.took)),
        };
        wrong = format!("{test:?} with {bug:?}: {why}\n{}", ended.tail);
    }
    Err(wrong)
}
