//! The options of `signpost chaos`, and the runs that they stand for.

use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Args;
use itertools::Itertools as _;
use signpost_chaos::access::AccessChoice;
use signpost_chaos::faults::kind::MessageRunKind;
use signpost_chaos::scenario::{self, BUILT_IN, Scenario};
use signpost_chaos::series::PlannedRun;
use signpost_options::parse_duration;

use crate::cli::cluster_access::ClusterAccess;
use crate::failure::Failure;

/// The name that stands for every built-in scenario in turn.
pub(super) const ALL: &str = "all";
/// The most runs that one series may have.
const SEEDS_MAX: u64 = 100_000;

/// Breaks a cluster of its own in every way it can, and proves that no promise was broken
///
/// Starts replicas, brokers and producers as processes on this machine, runs clients against them,
/// injects faults from a seeded schedule, ends the faults, and kills everything once more. Then it
/// checks each answer that a client got against a replay of what the replicas applied. With network
/// namespaces (as root, or where users may create them) packets are really lost, and this machine's own
/// network is not touched; without them, the replicas talk through proxies. Faults that this machine
/// does not allow are skipped, and reported as skipped.
///
/// Two kinds of run check messages instead. --faults consumers kills brokers, replicas and the members
/// of a consumer group: no message may be skipped, and no progress lost. --faults broker-failover
/// kills, freezes and cuts off masters, slaves and replicas: no message may be lost or stored twice.
///
/// With --observe nothing is started or broken: clients use a running cluster, under names of their own
/// that they delete afterwards, and only the checks that are possible from outside are made. If access
/// control is enforced, this needs the token or the certificate of a credential with the role admin; a
/// replica's admin token is not enough. If the cluster does not answer at the end, it tries for 60 s
/// to delete those names.
///
/// Exit codes: 0 every check held; 1 a promise was broken, or the run could not be made; 2 there is too
/// little evidence to decide.
#[derive(Debug, Clone, Args)]
pub(crate) struct ChaosArgs {
    /// How long faults are injected [default: the scenario's, 60s]
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    pub(crate) duration: Option<Duration>,
    /// The seed of the fault schedule; each run prints its seed, so that it can be repeated. With
    /// --scenario all, the seed of the first run [default: a random one; with --scenario all, 1]
    #[arg(long, value_name = "N")]
    pub(crate) seed: Option<u64>,
    /// Many runs, one for each of these seeds, such as 1..=100; ends with one summary
    #[arg(long, value_name = "FROM..=TO", value_parser = parse_seeds, conflicts_with_all = ["seed", "observe", "history"])]
    pub(crate) seeds: Option<(u64, u64)>,
    /// How many runs of --seeds or --scenario all go on at the same time
    #[arg(long, value_name = "N", default_value = "1", value_parser = clap::value_parser!(u8).range(1..=64))]
    pub(crate) at_once: u8,
    /// Observe the running cluster whose replicas have these HTTP addresses; nothing is broken
    #[arg(long, value_name = "URL,…", value_delimiter = ',', conflicts_with_all = ["faults", "scenario", "replicas", "brokers", "producers", "access", "data_dir"])]
    pub(crate) observe: Vec<String>,
    #[command(flatten)]
    pub(crate) observer: ClusterAccess,
    /// Replicas of the name service: 3 or 5 [default: the scenario's, 3]
    #[arg(long, value_name = "N")]
    pub(crate) replicas: Option<u64>,
    /// Faults, by kind or group: all, none, kill, restart, leader-transfer, pause, network, disk,
    /// members, snapshot, clock, brokers, logs, addresses, access, or one such as minority-leader; or
    /// one of the runs consumers and broker-failover
    /// [default: the scenario's, all]
    #[arg(long, value_name = "FAULT,…", value_delimiter = ',')]
    pub(crate) faults: Vec<String>,
    /// What the run consists of: a TOML file, or one that comes with the program: failover,
    /// five-replicas, pauses, partitions, one-way, bad-links, members, disks, storms, restarts,
    /// snapshots, short-leases, departures, logs, addresses, far, calm, large, soak; or all: each of
    /// them in turn except large and soak, selected by the seed
    #[arg(long, value_name = "NAME|FILE")]
    pub(crate) scenario: Option<String>,
    /// The number of embedded brokers; with broker-failover, of groups, which have two and three
    /// members in turn [default: the scenario's, 2]
    #[arg(long, value_name = "N")]
    pub(crate) brokers: Option<u64>,
    /// The number of producers [default: the scenario's, 1; 2 with --faults consumers or broker-failover]
    #[arg(long, value_name = "N")]
    pub(crate) producers: Option<u64>,
    /// Whether access control is enforced [default: the scenario's; in half of the runs, by seed]
    #[arg(long, value_name = "MODE", value_parser = ["open", "enforced"])]
    pub(crate) access: Option<String>,
    /// Where to write the report, a page for a browser
    #[arg(long, value_name = "FILE", default_value = "signpost-chaos.html")]
    pub(crate) report: PathBuf,
    /// Where to write what clients did and were told, one JSON object a line; not with --scenario all
    #[arg(long, value_name = "FILE")]
    pub(crate) history: Option<PathBuf>,
    /// Where to keep data, journals and logs [default: a temporary directory, removed unless
    /// something is wrong]
    #[arg(long, value_name = "DIR")]
    pub(crate) data_dir: Option<PathBuf>,
    /// This process has been started inside namespaces of its own
    #[arg(long, hide = true)]
    pub(crate) inside_namespaces: bool,
    /// This process is a consumer of a run: the addresses of its name cluster, and its file of handled messages
    #[arg(long, hide = true, num_args = 2)]
    pub(crate) as_consumer: Vec<String>,
    /// Such a consumer, or a run of a series, stops when stdin ends
    #[arg(long, hide = true)]
    pub(crate) exit_on_stdin_close: bool,
}

pub(super) fn scenario(options: &ChaosArgs) -> Result<Scenario, Failure> {
    let read = |name| named(name).map_err(|why| Failure::usage(format!("scenario {name}: {why}")));
    let mut scenario = options.scenario.as_deref().map(read).transpose()?.unwrap_or_default();
    scenario.duration_s = options.duration.map_or(scenario.duration_s, |given| given.as_secs());
    if !options.faults.is_empty() {
        scenario.faults.clone_from(&options.faults);
    }
    if let (Some(kind), None) = (MessageRunKind::of(&scenario.faults), &options.scenario) {
        // One producer learns of new routes at once, and the other one polls.
        (scenario.name, scenario.producers) = (kind.to_string(), 2);
    }
    scenario.access = match options.access.as_deref() {
        Some("open") => AccessChoice::Open,
        Some(_) => AccessChoice::Enforced,
        None => scenario.access,
    };
    scenario.replicas = options.replicas.unwrap_or(scenario.replicas);
    scenario.brokers = options.brokers.unwrap_or(scenario.brokers);
    // Without brokers there is nobody to send to.
    let default_producers = if scenario.brokers == 0 { 0 } else { scenario.producers };
    scenario.producers = options.producers.unwrap_or(default_producers);
    scenario.check().map_err(Failure::usage)?;
    Ok(scenario)
}

/// The scenario that comes with the program under this name, or else the one in this file.
fn named(name: &str) -> Result<Scenario, String> {
    if let Some(built_in) = Scenario::built_in(name) {
        return built_in;
    }
    if !Path::new(name).is_file() {
        let known = BUILT_IN.iter().map(|(name, _)| name).join(", ");
        return Err(format!(
            "there is no such file, and no scenario of this name: there are {known}, and all, which is each in turn, except soak and large"
        ));
    }
    Scenario::read(&std::fs::read_to_string(name).map_err(|error| error.to_string())?)
}

/// The command line that repeats this run.
pub(super) fn command_of(options: &ChaosArgs, seed: u64, scenario: &Scenario) -> String {
    let mut command = ["signpost", "chaos", "--seed", &seed.to_string()].map(String::from).to_vec();
    if !options.observe.is_empty() {
        command.extend(["--observe".to_owned(), options.observe.join(",")]);
        command.extend(options.observer.words());
    }
    if options.scenario.is_none() && options.duration.is_none() {
        command.extend(["--duration".to_owned(), format!("{}s", scenario.duration_s)]);
    }
    command.extend(words(options));
    signpost_local::process::shell_line(command)
}

/// The options that say what a run consists of, as they were given.
fn words(options: &ChaosArgs) -> Vec<String> {
    let duration = options.duration.map(|duration| format!("{}s", duration.as_secs()));
    let number = |given: Option<u64>| given.map(|number| number.to_string());
    let given = [
        ("--scenario", options.scenario.clone()),
        ("--duration", duration),
        ("--replicas", number(options.replicas)),
        ("--brokers", number(options.brokers)),
        ("--producers", number(options.producers)),
        ("--access", options.access.clone()),
        ("--faults", Some(options.faults.join(",")).filter(|faults| !faults.is_empty())),
    ];
    let given = given.into_iter().filter_map(|(name, value)| Some([name.to_owned(), value?]));
    given.flatten().collect()
}

/// The runs of a series. Options that make no sense are refused here, before the first run.
pub(super) fn planned_runs(options: &ChaosArgs) -> Result<Vec<PlannedRun>, Failure> {
    let names: Vec<Option<String>> = match options.scenario.as_deref() {
        Some(ALL) => scenario::short().map(|name| Some(name.to_owned())).collect(),
        _ => vec![options.scenario.clone().filter(|name| !name.is_empty())],
    };
    let (first, count) = match options.seeds {
        Some((first, last)) => (first, last - first + 1),
        None => (options.seed.unwrap_or(1), names.len() as u64),
    };
    let planned = (0..count).map(|number| first.wrapping_add(number)).map(|seed| {
        // A seed always selects the same scenario, whichever range of seeds is asked for.
        let name = names[(seed % names.len() as u64) as usize].clone();
        let one = ChaosArgs { scenario: name, ..options.clone() };
        Ok(PlannedRun { name: scenario(&one)?.name, seed, words: words(&one) })
    });
    planned.collect()
}

/// Parses `3..=7`, `3..8` or `3` into the first and the last seed.
fn parse_seeds(text: &str) -> Result<(u64, u64), String> {
    const EXPECTED: &str = "expected seeds from..=to, such as 1..=100";
    let number = |text: &str| text.trim().parse::<u64>().map_err(|_| EXPECTED.to_owned());
    let (from, to) = match text.split_once("..") {
        None => (number(text)?, number(text)?),
        Some((from, to)) => match to.strip_prefix('=') {
            Some(last) => (number(from)?, number(last)?),
            None => (number(from)?, number(to)?.checked_sub(1).ok_or(EXPECTED)?),
        },
    };
    if to < from {
        return Err(format!("{EXPECTED}: there are none from {from} to {to}"));
    }
    if to - from >= SEEDS_MAX {
        return Err(format!("at most {SEEDS_MAX} runs"));
    }
    Ok((from, to))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn seeds_are_read_as_they_are_written() {
        assert_eq!(parse_seeds("1..=100"), Ok((1, 100)));
        assert_eq!(parse_seeds("5..8"), Ok((5, 7)));
        assert_eq!(parse_seeds("9"), Ok((9, 9)));
        for wrong in ["", "a", "3..=", "..=3", "7..=6", "0..0", "0..=1000000", "1...3"] {
            assert!(parse_seeds(wrong).is_err(), "{wrong}");
        }
    }
}
