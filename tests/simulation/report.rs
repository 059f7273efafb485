//! What a seed found, and running seeds each in a process of its own.

use std::fmt;
use std::process::{Command, Stdio};
use std::sync::Mutex;
use std::sync::atomic::{AtomicUsize, Ordering};

use serde::{Deserialize, Serialize};
use signpost_chaos::checks::findings::Violation;
use signpost_chaos::verdict::Counters;

/// The seed that a process runs.
pub(crate) const SEED: &str = "SIGNPOST_SEED";

/// Begins the line on which a process reports.
const MARK: &str = "simulation-report: ";

/// The result of one seed.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Report {
    pub(crate) seed: u64,
    pub(crate) counters: Counters,
    pub(crate) violations: Vec<Violation>,
    /// A hash of the whole history.
    pub(crate) fingerprint: String,
}

impl Report {
    pub(crate) fn failed(seed: u64, check: &str, why: String) -> Report {
        let (counters, fingerprint) = Default::default();
        Report { seed, counters, violations: vec![Violation::new(check, why)], fingerprint }
    }

    /// What the process that started this one reads.
    pub(crate) fn line(&self) -> String {
        let json = serde_json::to_string(self).expect("made of strings and numbers");
        format!("\n{MARK}{json}")
    }
}

impl fmt::Display for Report {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "seed {}:", self.seed)?;
        for (name, times) in &self.counters.0 {
            write!(formatter, " {name} {times},")?;
        }
        write!(formatter, " history {}", self.fingerprint)?;
        for Violation { check, text } in &self.violations {
            write!(formatter, "\n  VIOLATION ({check}): {text}")?;
        }
        if !self.violations.is_empty() {
            let seed = self.seed;
            write!(
                formatter,
                "\n  again: {SEED}={seed} cargo test --test simulation seeds -- --nocapture"
            )?;
        }
        Ok(())
    }
}

/// Runs seeds, each in its own process, as many at once as there are processors. `told` is called with
/// each as it ends; `false` from it ends the rest.
pub(crate) fn each_in_its_process(
    seeds: &[u64],
    environment: &[(&str, &str)],
    told: impl Fn(&Report) -> bool + Sync,
) -> Vec<Report> {
    let at_once = std::thread::available_parallelism().map_or(1, usize::from);
    let (next, reports) = (AtomicUsize::new(0), Mutex::new(Vec::new()));
    std::thread::scope(|scope| {
        for _ in 0..at_once.min(seeds.len()) {
            scope.spawn(|| {
                while let Some(seed) = seeds.get(next.fetch_add(1, Ordering::Relaxed)) {
                    let report = in_its_process(*seed, environment)
                        .unwrap_or_else(|why| Report::failed(*seed, "process", why));
                    if !told(&report) {
                        next.store(seeds.len(), Ordering::Relaxed);
                    }
                    reports.lock().expect("no reader panics").push(report);
                }
            });
        }
    });
    let mut reports = reports.into_inner().expect("no reader panics");
    reports.sort_by_key(|report| report.seed);
    reports
}

fn in_its_process(seed: u64, environment: &[(&str, &str)]) -> Result<Report, String> {
    let program = std::env::current_exe()
        .map_err(|error| format!("this program is not to be found: {error}"))?;
    let output = Command::new(program)
        .env(SEED, seed.to_string())
        .envs(environment.iter().copied())
        .stdin(Stdio::null())
        .output()
        .map_err(|error| format!("it did not start: {error}"))?;
    let said = String::from_utf8_lossy(&output.stdout);
    let Some(line) = said.lines().find_map(|line| line.strip_prefix(MARK)) else {
        let complained = String::from_utf8_lossy(&output.stderr);
        let lines: Vec<&str> = complained.lines().collect();
        let end = lines[lines.len().saturating_sub(20)..].join("\n");
        return Err(format!("it ended with {} and no report:\n{end}", output.status));
    };
    serde_json::from_str(line).map_err(|error| format!("its report is unreadable: {error}"))
}
