use std::collections::{BTreeMap, BTreeSet};

use super::story::operation;
use crate::checks::sends::check;
use crate::history::{Answer, Call, Message, Operation, Outcome};

fn sent(id: &str, outcome: Outcome) -> Operation {
    let call = Call::Send(Message { topic: "t".into(), id: id.into() });
    operation(call, outcome, 0, 1)
}

fn acknowledged_by(broker: &str) -> Outcome {
    Outcome::Answered(Answer { body: broker.into(), found: true, ..Answer::default() })
}

fn found(in_a: &[&str], in_b: &[&str]) -> usize {
    let history = [
        sent("acknowledged", acknowledged_by("a")),
        sent("refused", Outcome::Refused("no".into())),
        sent("unknown", Outcome::Unknown("lost".into())),
    ];
    let ids = |ids: &[&str]| ids.iter().map(|id| (*id).to_owned()).collect::<BTreeSet<String>>();
    let stored = BTreeMap::from([("a".to_owned(), ids(in_a)), ("b".to_owned(), ids(in_b))]);
    check(&history, &stored).len()
}

#[test]
fn each_send_is_looked_for_in_the_logs() {
    for (case, in_a, in_b, violations) in [
        ("an unknown one is not there", &["acknowledged"][..], &[][..], 0),
        ("an unknown one is there", &["acknowledged"], &["unknown"], 0),
        ("one that was sent again is at both brokers", &["acknowledged"], &["acknowledged"], 0),
        ("an acknowledged one is nowhere", &["unknown"], &[], 1),
        ("it is at another broker than was said", &[], &["acknowledged"], 1),
        ("a refused one is there", &["acknowledged", "refused"], &[], 1),
        ("a refused one is at the other broker", &["acknowledged"], &["refused"], 1),
        ("nobody has sent one", &["acknowledged", "foreign"], &[], 1),
    ] {
        assert_eq!(found(in_a, in_b), violations, "{case}");
    }
}

#[test]
fn an_acknowledgement_by_a_broker_that_has_no_log_is_caught() {
    let history = [sent("one", acknowledged_by("gone"))];
    assert_eq!(check(&history, &BTreeMap::new()).len(), 1);
}
