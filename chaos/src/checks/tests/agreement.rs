use std::collections::BTreeMap;

use signpost_namesrv::routes::command::RouteOutcome;
use signpost_raft::codec;
use signpost_raft::store::journal::JournalRecord;

use super::story::{journal, put};
use crate::checks::agreement::check;

fn whole() -> Vec<JournalRecord> {
    journal(&[(2, put("k", "a")), (3, put("k", "b")), (5, put("l", "c"))])
}

#[test]
fn gaps_and_repeats_are_fine() {
    let restarted = [whole(), whole().split_off(1)].concat();
    let mut after_a_snapshot = whole();
    after_a_snapshot.remove(1);
    check(&BTreeMap::from([(1, restarted), (2, after_a_snapshot)])).expect("one sequence");
}

#[test]
fn journals_that_differ_from_each_other_or_from_the_replay_are_caught() {
    let other = journal(&[(2, put("k", "a")), (3, put("k", "x"))]);
    let taken_back = [&whole(), &other[1..]].concat();
    let (mut drifted, mut skipped, mut wrong) = (whole(), whole(), whole());
    drifted[2].digest ^= 1;
    skipped.remove(1);
    wrong[1].outcome = codec::encode(&RouteOutcome::Expired).expect("small").into();
    for (case, one, two) in [
        ("another command at one index", whole(), other),
        ("a replica took back what it had applied", taken_back, whole()),
        ("tables drift from those of another replica", whole(), drifted.clone()),
        ("tables drift from the replay", drifted, Vec::new()),
        ("an entry that nobody recorded shows in the next digest", skipped.clone(), skipped),
        ("an outcome that the tables do not give", wrong.clone(), wrong),
    ] {
        assert!(check(&BTreeMap::from([(1, one), (2, two)])).is_err(), "{case}");
    }
}
