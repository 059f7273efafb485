//! The report of a seed, with its counters and violations. Also runs each seed in a process of its own.

use std::fmt;
use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};
use std::ops::Range;
use std::process::Command;

use itertools::Itertools as _;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use signpost_chaos::checks::Evidence;
use signpost_chaos::checks::agreement::Truth;
use signpost_chaos::checks::findings::Violation;
use signpost_chaos::history::{Call, Operation, Outcome};
use signpost_chaos::verdict::Counters;
use signpost_namesrv::routes::command::{RouteCommand, RouteOutcome};

/// The environment variable with the seed that a process runs.
pub(crate) const SEED: &str = "SIGNPOST_SEED";

/// Begins the line on which a process reports.
pub(crate) const MARK: &str = "simulation-report: ";

/// The result of one seed.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct Report {
    pub(crate) seed: u64,
    pub(crate) counters: Counters,
    pub(crate) violations: Vec<Violation>,
    /// A hash of the whole history.
    pub(crate) fingerprint: String,
}

impl fmt::Display for Report {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { seed, counters, violations, fingerprint } = self;
        write!(formatter, "seed {seed}:")?;
        for (name, times) in &counters.0 {
            write!(formatter, " {name} {times},")?;
        }
        write!(formatter, " history {fingerprint}")?;
        for Violation { check, text, .. } in violations {
            write!(formatter, "\n  VIOLATION ({check}): {text}")?;
        }
        if !violations.is_empty() {
            let command = "cargo test --workspace --test simulation seeds -- --nocapture";
            let access = if crate::access::is_enforced(*seed) { "enforced" } else { "open" };
            write!(formatter, "\n  again: SIGNPOST_ACCESS={access} {SEED}={seed} {command}")?;
        }
        Ok(())
    }
}

/// Runs seeds, each in its own process, as many at once as there are processors. `told` is called with
/// each report as it arrives. If it returns `false`, no further seed is started.
pub(crate) fn each_in_its_process(
    seeds: Range<u64>,
    environment: &[(&str, &str)],
    told: impl Fn(&Report) -> bool + Sync,
) -> Vec<Report> {
    let at_once = std::thread::available_parallelism().map_or(1, usize::from);
    let (left, reports) = (Mutex::new(seeds), Mutex::new(Vec::new()));
    let next = || left.lock().next();
    std::thread::scope(|scope| {
        for _ in 0..at_once {
            scope.spawn(|| {
                while let Some(seed) = next() {
                    let report = in_its_process(seed, environment).unwrap_or_else(|why| {
                        let violations = vec![Violation::new("process", why)];
                        Report { seed, violations, ..Report::default() }
                    });
                    if !told(&report) {
                        *left.lock() = 0..0;
                    }
                    reports.lock().push(report);
                }
            });
        }
    });
    reports.into_inner().into_iter().sorted_by_key(|report| report.seed).collect()
}

fn in_its_process(seed: u64, environment: &[(&str, &str)]) -> Result<Report, String> {
    let output = Command::new(std::env::current_exe().expect("this program has a path"))
        .env(SEED, seed.to_string())
        .envs(environment.iter().copied())
        .output()
        .map_err(|error| format!("it did not start: {error}"))?;
    let said = String::from_utf8_lossy(&output.stdout);
    let Some(line) = said.lines().find_map(|line| line.strip_prefix(MARK)) else {
        let complained = String::from_utf8_lossy(&output.stderr);
        let end = complained.lines().tail(20).join("\n");
        return Err(format!("it ended with {} and no report:\n{end}", output.status));
    };
    serde_json::from_str(line).map_err(|error| format!("its report is unreadable: {error}"))
}

pub(crate) fn count_calls(operations: &[Operation], counters: &mut Counters) {
    let mut add = |name: &str| counters.add(name, 1);
    for operation in operations {
        add("operations");
        if operation.is_by_intruder() && operation.is_denied() {
            add("calls of intruders that were refused");
        }
        if let Some(RouteCommand::Register(write)) = operation.write()
            && write.topics.len() > 1_000
            && operation.answer().is_some()
        {
            add("large registrations");
        }
        match (&operation.call, &operation.outcome) {
            (_, Outcome::Unknown(_)) => add("unknown outcomes"),
            (_, Outcome::Refused(_)) => add("refused"),
            (Call::Write(_), Outcome::Answered(_)) => add("writes"),
            (Call::Heartbeat(_), Outcome::Answered(_)) => add("heartbeats"),
            (Call::Send(_), Outcome::Answered(_)) => add("sends"),
            (Call::Renewal(_), Outcome::Answered(_)) => add("renewals"),
            (Call::Read(read), _) if !read.linearizable => add("local reads"),
            (_, Outcome::Answered(answer)) if answer.at_follower => {
                add("linearizable reads at followers")
            }
            (Call::Read(_), _) => add("linearizable reads at leaders"),
        }
    }
}

pub(crate) fn count_entries(evidence: &Evidence, truth: &Truth, counters: &mut Counters) {
    let indices: Vec<u64> = truth.entries().map(|(index, _)| index).collect();
    counters.add("log entries", indices.len() as u64);
    let expiries = truth.entries().filter(|(_, entry)| entry.outcome == RouteOutcome::Expired);
    counters.add("expiries", expiries.count() as u64);
    // A replica whose journal skips entries was sent a snapshot.
    for pair in evidence.journals.values().flat_map(|journal| journal.windows(2)) {
        let next = indices.get(indices.partition_point(|index| *index <= pair[0].index));
        counters.add("snapshots installed", next.is_some_and(|next| *next < pair[1].index).into());
    }
}

/// A hash of everything that clients saw, with its times.
pub(crate) fn fingerprint(evidence: &Evidence) -> String {
    let lines: Vec<_> = evidence.operations.iter().map(Operation::line).collect();
    let hash = BuildHasherDefault::<DefaultHasher>::new().hash_one(lines);
    format!("{hash:016x}")
}
