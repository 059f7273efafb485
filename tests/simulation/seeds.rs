//! Deterministic simulation: the real `signpost-raft` and `signpost-namesrv` on a simulated network,
//! disk and clock, with randomness from a seed. Three replicas, five clients over HTTP, 60 virtual
//! seconds of faults of some thirty kinds; claims 1 to 4 and 7 to 9 of docs/GUARANTEES.md (and, at the
//! end of each run, 10) are checked.
//!
//! ```text
//! cargo test --workspace --test simulation                             8 seeds, each in its own process
//! cargo long-tests seeds                                               128 seeds, and what they must have covered
//! SIGNPOST_SEEDS=1..5001 cargo test --workspace --test simulation      others; this is the long run
//! SIGNPOST_SEED=7 cargo test --workspace --test simulation             one; RUST_LOG=info shows its logs,
//!                                                                      SIGNPOST_HISTORY=FILE keeps its history
//! SIGNPOST_ACCESS=enforced cargo test --workspace --test simulation    with access control in all seeds; or `open`
//! cargo test --workspace --test simulation -- repeats                  is a seed the same each time?
//! cargo test --workspace --test simulation -- planted                  do the checks detect bugs?
//! cargo test -p signpost-chaos                                         the checkers' own tests
//! ```
//!
//! A seed takes 3 to 8 CPU seconds in a debug build, depending on the machine, and a quarter of that in a
//! release build. So the long run is made with `--release`.
//!
//! A seed repeats byte for byte. One process runs one seed, on one thread. Hash maps and tokio ask the
//! system for their own seeds, and get numbers derived from this one, because `mad-turmoil` replaces
//! the C library's `getrandom` in this program. `repeats` checks that, and every run of the usual seeds
//! runs one of them twice. Debug and release builds take the same course; other code, also of a
//! dependency, may take another. `mad-turmoil` stops the system's clock as well, which the test harness
//! cannot do without; so this program has a `main` of its own.
//!
//! | file | holds |
//! | --- | --- |
//! | [`run`] | one seed, from the bootstrap to the verdict |
//! | [`world`] | hosts, their clocks, and the network between them |
//! | [`cluster`], [`node`], [`network`] | all replicas; one of them as a host; their addresses and ports |
//! | [`faults`] | what goes wrong, and when |
//! | [`workload`] | what the clients do, over real HTTP |
//! | [`group`] | a broker group, whose controller the replicas are |
//! | [`operator`] | what operators do meanwhile |
//! | [`access`] | access control, in half of the seeds, and those whom it keeps out |
//! | `signpost_chaos` | the history of calls, and the checkers |
//! | [`logs`] | errors and panics fail a seed |
//! | [`report`] | counters, violations, a process for each seed |

#![allow(clippy::print_stdout, reason = "a test reports to whoever runs it")]

mod access;
mod cluster;
mod faults;
mod group;
mod logs;
mod network;
mod node;
mod operator;
mod report;
mod run;
mod workload;
mod world;

use std::collections::BTreeSet;
use std::ops::Range;
use std::process::ExitCode;

use rand::SeedableRng as _;
use rand::rngs::StdRng;
use signpost_chaos::checks::findings::Violation;
use signpost_chaos::verdict::{Counters, Required};
use signpost_raft::planted::Bug;
use signpost_testkit::harness::{self, Arguments, Trial};
use signpost_testkit::needs;
use signpost_testkit::random::number_from;

use self::report::{MARK, Report, SEED, each_in_its_process};

const SEEDS: &str = "SIGNPOST_SEEDS";
/// Plain `cargo test` runs the seeds below this one.
const SHORT_END: u64 = 9;

/// What each seed must have seen, or it proves little.
const LEAST_OF_EACH: [Required; 6] = [
    ("operations", 500),
    ("log entries", 20),
    ("faults of the cluster", 5),
    ("writes", 100),
    ("linearizable reads at followers", 50),
    ("local reads", 50),
];

/// What the usual 128 seeds must have seen together. Effects are counted, not attempts: for example,
/// a paused leader counts only if another replica led by the time it was resumed.
const LEAST_OF_ALL: [Required; 45] = [
    ("operations", 100_000),
    ("faults of the cluster", 2_000),
    ("leader changes", 1_000),
    ("leader killed", 10),
    ("leader paused past its election time", 5),
    ("leader in a minority", 5),
    ("one-way cuts", 5),
    ("flapping", 3),
    ("snapshots installed", 5),
    // 192 of these are the runs' final restarts, not faults.
    ("full restarts", 250),
    ("lost members replaced", 3),
    ("live members replaced", 3),
    ("failing write that struck", 50),
    ("failing sync that struck", 50),
    ("disk full that struck", 50),
    ("expiries", 50),
    ("unknown outcomes", 20),
    ("linearizable reads at followers", 5_000),
    ("leadership handed over", 5),
    ("silent brokers", 50),
    ("graceful stops", 300),
    ("fault: bridge", 10),
    ("fault: slow links", 10),
    ("fault: lossy links", 10),
    ("fault: clock rate", 10),
    ("fault: clock jump", 10),
    ("fault: torn disk", 5),
    ("fault: follower away", 10),
    ("large registrations", 10),
    ("fault: follower refused", 10),
    ("renewals", 5_000),
    ("fault: broker killed", 100),
    ("fault: broker's connections closed", 100),
    ("dead brokers looked for in steady times", 50),
    ("silent brokers looked for in steady times", 10),
    ("elections: Gone", 20),
    ("elections: Silent", 10),
    ("elections: Restarted", 10),
    ("elections: Operator", 10),
    ("elections with recorded logs", 200),
    ("fault: group member without its log", 50),
    ("messages that a group acknowledged", 10_000),
    ("access control enforced", 50),
    ("fault: access control relaxed", 100),
    ("calls of intruders that were refused", 1_000),
];

fn main() -> ExitCode {
    let filter = Arguments::from_args().filter;
    // Other tests take their seed from the same variable, and `cargo test NAME` starts this program too.
    let is_meant = filter.as_deref().is_none_or(|filter| "simulated_seeds".contains(filter));
    if let Some(seed) = number_from(SEED).filter(|_| is_meant) {
        return one(seed);
    }
    // `repeats` and `planted` run only when they are named.
    let (name, test): (_, fn() -> _) = match filter.as_deref() {
        Some("repeats") => ("repeats", repeats),
        Some("planted") => ("planted", planted),
        _ => ("simulated_seeds", seeds),
    };
    harness::run(vec![Trial::test(name, move || Ok(test()?))])
}

/// Runs one seed in this process.
fn one(seed: u64) -> ExitCode {
    // A thread seeds its hash maps once, and derives each further map's keys from a counter. If the log filter's maps
    // were made on this thread, they would change the iteration order of all later maps.
    std::thread::spawn(logs::listen).join().expect("nothing in it panics");
    mad_turmoil::rand::set_rng(StdRng::seed_from_u64(seed));
    let report = run::run(seed);
    let json = serde_json::to_string(&report).expect("made of strings and numbers");
    println!("\n{MARK}{json}\n{report}");
    if report.violations.is_empty() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

/// Runs many seeds, and judges them one by one and together.
fn seeds() -> Result<(), String> {
    world::proof::all();
    let is_chosen = [SEEDS, access::CHOICE].iter().any(|name| std::env::var(name).is_ok());
    let usual = !is_chosen && needs::is_long();
    let reports = each_in_its_process(range(), &[], |report| {
        println!("{report}");
        true
    });
    let total = Counters::total(reports.iter().map(|report| &report.counters));
    println!("all {} seeds: {:?}", reports.len(), total.0);
    let mut wrong: Vec<String> = reports.iter().filter_map(fault_of).collect();
    if usual {
        wrong.extend(total.shortfalls(&LEAST_OF_ALL).iter().map(ToString::to_string));
        wrong.extend(repeat(&reports[0]).err());
    }
    if wrong.is_empty() { Ok(()) } else { Err(wrong.join("\n")) }
}

/// What is wrong with a seed, if anything.
fn fault_of(report: &Report) -> Option<String> {
    if !report.violations.is_empty() {
        return Some(report.to_string());
    }
    let short = report.counters.shortfalls(&LEAST_OF_EACH);
    Some(format!("{}: {report}", short.first()?))
}

/// A checker must find each of these planted bugs within 200 seeds, in a seed that passes without the bug. Only a debug
/// build has planted bugs.
fn planted() -> Result<(), String> {
    // The replicas' own errors do not count: a checker must see the bug in what clients were told,
    // in the journals, or in the tables.
    let bugs = [
        (Bug::AcknowledgeBeforeSync, &["agreement", "answers", "durability"][..]),
        (Bug::ReadWithoutWaiting, &["order"][..]),
        (Bug::ReadIndexWithoutQuorum, &["order"][..]),
        (Bug::InheritedExpiryOvertakes, &["leases"][..]),
        (Bug::SnapshotDropsEpoch, &["agreement"][..]),
        (Bug::SnapshotIndexTooOld, &["answers"][..]),
        (Bug::MinIndexIgnoredAfterStart, &["min_index"][..]),
        (Bug::HashOrderInDigest, &["agreement"][..]),
        (Bug::ElectsOutOfSync, &["groups"][..]),
    ];
    let mut passing = BTreeSet::new();
    for (bug, checkers) in bugs {
        let counts = |found: &&Violation| checkers.contains(&found.check.as_str());
        let by_checker = |report: &Report| report.violations.iter().find(counts).cloned();
        // With access control other seeds would find the bug, and perhaps later.
        let environment = [("SIGNPOST_PLANTED", &*bug.to_string()), (access::CHOICE, "open")];
        let reports =
            each_in_its_process(1..201, &environment, |report| by_checker(report).is_none());
        let found = reports.iter().find_map(|report| Some((report.seed, by_checker(report)?)));
        let Some((seed, Violation { check, text, .. })) = found else {
            return Err(format!("{bug} was not found in {} seeds", reports.len()));
        };
        if passing.insert(seed) {
            let without = &each_in_its_process(seed..seed + 1, &environment[1..], |_| true)[0];
            if !without.violations.is_empty() {
                return Err(format!("without {bug}: {without}"));
            }
        }
        println!("{bug} found by seed {seed}: {check} says {text}");
    }
    Ok(())
}

/// Runs up to ten seeds twice.
fn repeats() -> Result<(), String> {
    let Range { start, end } = range();
    each_in_its_process(start..end.min(start + 10), &[], |_| true).iter().try_for_each(repeat)
}

/// Runs a seed again, and compares all that its clients saw, with its times.
fn repeat(&Report { seed, ref fingerprint, .. }: &Report) -> Result<(), String> {
    let same = each_in_its_process(seed..seed + 1, &[], |_| true)[0].fingerprint == *fingerprint;
    let error = format!("seed {seed} has crashed, or took another course the second time");
    if same && !fingerprint.is_empty() { Ok(()) } else { Err(error) }
}

fn range() -> Range<u64> {
    let Ok(text) = std::env::var(SEEDS) else {
        return if needs::is_long() { 1..129 } else { 1..SHORT_END };
    };
    let ends =
        text.split_once("..").and_then(|(from, to)| Some(from.parse().ok()?..to.parse().ok()?));
    let ends = ends.filter(|seeds: &Range<u64>| !seeds.is_empty());
    ends.unwrap_or_else(|| panic!("{SEEDS}: expected FROM..TO with FROM < TO, not {text:?}"))
}
