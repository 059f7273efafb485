//! From a fault of a group's master to the first send that its slave accepts, for our brokers and for stock ones under the
//! name cluster, and for stock ones under a stock controller. The systems take turns, so only one is in a round at a time.
//!
//! ```text
//! cargo bench --bench group_failover
//! cargo bench --bench group_failover -- --rounds 5 --systems ours --cases killed,with-leader
//! ```
//!
//! | module | holds |
//! | --- | --- |
//! | [`pair`] | the processes of one system, and their faults |
//! | [`probe`] | the client, which asks every system the same questions; a stock client, which learns of a new master much later |
//!
//! The stock systems need a JDK and Maven, as the interop suite does. `SIGNPOST_PROGRAM` selects another `signpost` binary
//! than the one built with this benchmark. `SIGNPOST_ACCESS=enforced` enforces access control in the name cluster.
//! A missed goal does not fail the run. A round that times out fails it, but its system is restarted and the run goes on.

#![allow(clippy::print_stdout, clippy::print_stderr, reason = "it reports to whoever runs it")]

mod pair;
mod probe;
#[path = "../../tests/support/mod.rs"]
#[expect(dead_code, reason = "shared with suites that need all of it")]
mod support;

use std::collections::{BTreeMap, BTreeSet};
use std::panic::AssertUnwindSafe;
use std::process::ExitCode;
use std::time::Duration;

use clap::{Parser, ValueEnum};
use futures_util::FutureExt as _;
use signpost_testkit::needs::{Need, skipped};
use signpost_testkit::report;
use tokio::time::{Instant, sleep};

use crate::pair::Pair;
use crate::probe::ROUTES_READ_EVERY;

/// Measures how long a broker group takes no messages when its master fails
#[derive(Debug, Parser)]
#[command(name = "group_failover")]
struct Cli {
    /// Rounds of each system and case
    #[arg(long, default_value_t = 20, value_parser = clap::value_parser!(u32).range(1..))]
    rounds: u32,
    /// Separated by commas
    #[arg(long, value_delimiter = ',', default_value = "ours,mixed,stock")]
    systems: Vec<System>,
    /// Separated by commas [default: all]
    #[arg(long, value_delimiter = ',')]
    cases: Vec<Case>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
enum System {
    /// Our brokers under Signpost
    Ours,
    /// Stock 5.5.1 brokers under Signpost
    Mixed,
    /// Stock 5.5.1 brokers under three stock controllers, with a stock name server
    Stock,
    /// Our brokers under Signpost, measured by a stock Java producer that reads its routes every 30 s
    Java,
}

impl System {
    fn has_our_brokers(self) -> bool {
        matches!(self, Self::Ours | Self::Java)
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
enum Case {
    /// The master is killed
    Killed,
    /// The master is stopped with SIGTERM
    Stopped,
    /// The master is frozen, with default time-outs
    Frozen,
    /// The controllers' leader and the master are killed together
    WithLeader,
    /// The master is frozen, with a time-out of 3 s
    #[value(name = "frozen-3s")]
    Frozen3s,
}

impl Case {
    /// The highest acceptable median under Signpost, in seconds.
    fn goal(self) -> f64 {
        match self {
            Self::Killed | Self::Stopped => 0.5,
            Self::Frozen => 11.0,
            Self::WithLeader => 1.5,
            Self::Frozen3s => 3.5,
        }
    }
}

/// What the rounds of one system and case have shown.
#[derive(Debug, Default)]
struct Outcome {
    seconds: Vec<f64>,
    failed: u32,
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> ExitCode {
    // Cargo appends its own flag for benchmark harnesses.
    let cli = Cli::parse_from(std::env::args_os().filter(|arg| arg != "--bench"));
    let mut systems = chosen(&cli.systems);
    if systems.iter().any(|system| *system != System::Ours) && skipped(&[Need::Java]) {
        systems.retain(|system| *system == System::Ours);
    }
    let _stolen = report::machine();
    report::title("seconds from the fault to the first accepted send");
    let mut outcomes = BTreeMap::<(Case, System), Outcome>::new();
    // The short time-out needs processes with other settings, so its rounds come last.
    let (short, default): (Vec<_>, Vec<_>) =
        chosen(&cli.cases).into_iter().partition(|case| *case == Case::Frozen3s);
    for cases in [default, short] {
        let mut pairs = BTreeMap::new();
        for number in 1..=cli.rounds {
            for &case in &cases {
                for &system in &systems {
                    let outcome = outcomes.entry((case, system)).or_default();
                    let round = round(pairs.remove(&system), system, case, number, outcome);
                    // The launchers panic when time is up, and the pair then shows its logs.
                    match AssertUnwindSafe(round).catch_unwind().await {
                        Ok(pair) => drop(pairs.insert(system, pair)),
                        Err(_) => {
                            println!("  {number:>3} {:<11} {:<5} FAILED", name(case), name(system));
                            outcome.failed += 1;
                        }
                    }
                }
            }
        }
    }
    summarize(&outcomes);
    ExitCode::from(u8::from(outcomes.values().any(|outcome| outcome.failed > 0)))
}

/// Causes one fault, and restarts its victims. They get back in sync during the rounds of the other systems. That does not
/// disturb those rounds: it is mostly waiting for timers, whereas a restart needs the CPU.
async fn round(
    pair: Option<Pair>,
    system: System,
    case: Case,
    number: u32,
    outcome: &mut Outcome,
) -> Pair {
    let began = Instant::now();
    let mut pair = match pair {
        Some(pair) => pair,
        None => Pair::start(system, case == Case::Frozen3s).await,
    };
    let started = began.elapsed();
    pair.ready().await;
    sleep(phase(system, case, number)).await;
    let roles = pair.ready().await;
    let ready = began.elapsed();
    let took = pair.fail(case, roles).await.as_secs_f64();
    outcome.seconds.push(took);
    pair.restore(case, roles).await;
    println!(
        "  {number:>3} {:<11} {:<5} {took:>7.3}   (round {:.1} s: {:.1} to start, {:.1} until ready)",
        name(case),
        name(system),
        began.elapsed().as_secs_f64(),
        started.as_secs_f64(),
        (ready - started).as_secs_f64(),
    );
    pair
}

/// A pause that spreads the faults evenly over the period of the timer that notices them: heartbeats come each second, and a
/// stock controller scans every 5 s. Without it each fault would follow those timers at the same distance.
fn phase(system: System, case: Case, number: u32) -> Duration {
    let is_scanned = system == System::Stock && matches!(case, Case::Frozen | Case::WithLeader);
    let period = match system {
        System::Java => ROUTES_READ_EVERY,
        _ => Duration::from_secs(if is_scanned { 5 } else { 1 }),
    };
    // Multiples of the golden ratio are spread evenly, however many there are.
    period.mul_f64((f64::from(number) * 0.618_034).fract())
}

fn summarize(outcomes: &BTreeMap<(Case, System), Outcome>) {
    report::title("seconds; a goal is for the median");
    for (&(case, system), Outcome { seconds, failed }) in outcomes {
        let what = format!("{}, {}", name(case), name(system));
        if !seconds.is_empty() {
            let [median, max] = [0.5, 1.0].map(|share| report::percentile(seconds.clone(), share));
            let what = format!("{what}, {} rounds: maximum {max:.3}, median", seconds.len());
            match system {
                System::Stock | System::Java => report::figure(&what, format!("{median:.3}")),
                _ => report::at_most(&what, median, case.goal()),
            }
        }
        if *failed > 0 {
            report::figure(&what, format!("{failed} rounds FAILED"));
        }
    }
}

/// The values in `named`, or all values if it is empty.
fn chosen<T: ValueEnum + Ord + Copy>(named: &[T]) -> BTreeSet<T> {
    if named.is_empty() { T::value_variants() } else { named }.iter().copied().collect()
}

/// The value's name on the command line.
fn name(value: impl ValueEnum) -> String {
    value.to_possible_value().expect("none is hidden").get_name().to_owned()
}
