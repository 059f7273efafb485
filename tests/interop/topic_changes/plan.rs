//! Chooses the next step at random from a seed: the same seed gives the same plan, whatever the
//! answers are and however long they take.

use signpost_chaos::random::Random;
use strum::VariantArray as _;

use super::brokers::Trouble;
use super::operators::{Change, Operator};
use super::share::Wish;

/// The topics that all steps are about. They are few, so that each is deleted and created many times.
pub(crate) const TOPICS: [&str; 7] =
    ["orders", "payments", "refunds", "%odd|name-1_", "t", "archive", "mails"];
pub(crate) const BROKERS: [&str; 3] = ["broker-a", "broker-b", "broker-c"];

#[derive(Debug, Clone)]
pub(crate) enum Step {
    /// Messages are sent where the route says.
    Send { topic: &'static str, count: u32, turn: u32 },
    /// A message is sent to this broker without asking for the route, as by a producer with a stale route.
    SendByOldRoute { topic: &'static str, broker: usize },
    /// An operator creates, changes or deletes a topic. If there is a turn, a message is sent meanwhile.
    Change { topic: &'static str, by: Operator, change: Change, turn: Option<u32> },
    /// A broker gets this trouble, or the one that it has ends.
    Broker { broker: usize, trouble: Trouble },
    /// A replica is killed or frozen, or the one that is away comes back.
    Replica { replica: u64, is_frozen: bool },
}

/// The step with this number. If `is_calm`, it injects no fault.
pub(crate) fn step(seed: u64, number: u64, is_calm: bool) -> Step {
    let mut chance = Random::fork(seed, number);
    let topic = *chance.pick(&TOPICS);
    let by = *chance.pick(Operator::VARIANTS);
    let (broker, turn) = (chance.below(BROKERS.len()), chance.below(1000));
    let change = |change, turn| Step::Change { topic, by, change, turn };
    match chance.below(100) {
        0..40 => Step::Send { topic, count: chance.below(8) + 1, turn },
        40..46 => Step::SendByOldRoute { topic, broker },
        46..68 => change(put(&mut chance, by), None),
        68..78 => change(Change::Delete, None),
        78..82 => change(put(&mut chance, by), Some(turn)),
        82..86 => change(Change::Delete, Some(turn)),
        _ if is_calm => Step::Send { topic, count: 1, turn },
        86..97 => Step::Broker { broker, trouble: *chance.pick(Trouble::VARIANTS) },
        _ => Step::Replica { replica: chance.below(3) + 1, is_frozen: chance.percent(50) },
    }
}

fn put(chance: &mut Random, by: Operator) -> Change {
    let mut brokers = BROKERS.to_vec();
    chance.shuffle(&mut brokers);
    brokers.truncate(chance.below(brokers.len()) + 1);
    let (write, perm) = (chance.below(8) + 1, *chance.pick(&[6, 6, 6, 4, 2]));
    // `mqadmin` has defaults for what is not named; the others leave that as it is.
    let mut named = |value| (by == Operator::Mqadmin || chance.percent(70)).then_some(value);
    let (write, perm) = (named(write), named(perm));
    let read = write.and_then(|write| named(write + 1));
    Change::Put { brokers, wish: Wish { read, write, perm } }
}
