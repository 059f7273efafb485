//! What a run consists of: written in TOML, built in, or taken from the command line. Every number has
//! a bound.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use itertools::Itertools as _;
use serde::{Deserialize, Serialize};
use signpost_local::plan::options;
use smart_default::SmartDefault;

use crate::access::AccessChoice;
use crate::faults::kind::{FaultKind, MessageRunKind};

macro_rules! built_in {
    ($($name:literal),* $(,)?) => {
        /// The scenarios that come with the program: name and TOML text. Each is about one thing that goes wrong, except
        /// the last one, the long `soak`.
        pub const BUILT_IN: &[(&str, &str)] =
            &[$(($name, include_str!(concat!("../scenarios/", $name, ".toml"))),)*];
    };
}

built_in![
    "failover",
    "five-replicas",
    "pauses",
    "partitions",
    "one-way",
    "bad-links",
    "members",
    "disks",
    "storms",
    "restarts",
    "snapshots",
    "short-leases",
    "departures",
    "logs",
    "addresses",
    "far",
    "calm",
    "large",
    "soak",
];

/// The built-in scenarios that are no part of [`short`]: one takes half an hour, the other gigabytes.
const LONG: [&str; 2] = ["soak", "large"];

/// The names of all built-in scenarios except the long ones. A full test runs all of these.
pub fn short() -> impl Iterator<Item = &'static str> {
    BUILT_IN.iter().map(|(name, _)| *name).filter(|name| !LONG.contains(name))
}

/// All settings of a run, except its seed.
#[derive(Debug, Clone, SmartDefault, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields, default)]
pub struct Scenario {
    /// A short name.
    #[default("usual")]
    pub name: String,
    /// What it is for.
    #[default("everything that can be made to go wrong on this machine")]
    pub about: String,
    /// How long faults are injected, in seconds.
    #[default(60)]
    pub duration_s: u64,
    /// How many replicas bootstrap the cluster: 3 or 5.
    #[default(3)]
    pub replicas: u64,
    /// Embedded brokers.
    #[default(2)]
    pub brokers: u64,
    /// Producers, which send to the embedded brokers.
    #[default(1)]
    pub producers: u64,
    /// Clients of the name service; each owns a broker that exists in the name service alone.
    #[default(8)]
    pub clients: u64,
    /// The longest pause of a client between two calls, in milliseconds.
    #[default(40)]
    pub pause_ms: u64,
    /// In how many of a thousand choices a client stops the heartbeats of its broker until that has expired.
    #[default(4)]
    pub silences_per_mille: u64,
    /// Faults, by kind or group; one that is named twice comes twice as often.
    #[default(vec!["all".to_owned()])]
    pub faults: Vec<String>,
    /// The range of the pause between two faults of a lane, in milliseconds. Some pauses are so short that a fault begins
    /// before the cluster has recovered.
    #[default((100, 900))]
    pub gap_ms: (u64, u64),
    /// How the network between the replicas is made.
    pub network: NetworkKind,
    /// The round-trip time between replicas, in milliseconds; only with the network `proxies`.
    pub round_trip_ms: u64,
    /// The lease ttl of embedded brokers and of the clients' brokers, in milliseconds.
    #[default(2_000)]
    pub lease_ttl_ms: u64,
    /// How often the leader scans for silent brokers, in milliseconds.
    #[default(200)]
    pub scan_interval_ms: u64,
    /// Brokers of a registration storm.
    #[default(200)]
    pub storm_brokers: u64,
    /// Stock brokers, which register on port 9876; every second one through a load balancer.
    #[default(4)]
    pub stock_brokers: u64,
    /// Bytes of a large registration.
    #[default(4 << 20)]
    pub large_bytes: u64,
    /// The size of the fleet: brokers that do nothing but keep their leases.
    pub fleet_brokers: u64,
    /// How many topics the brokers of the fleet have in total.
    pub fleet_topics: u64,
    /// Whether access control is enforced: `by-seed`, `open` or `enforced`.
    pub access: AccessChoice,
    /// Whether memory and descriptors must stay flat, and the fleet must keep its leases.
    pub soak: bool,
    /// The limit on the length of the client history. A run that reaches it ends, and cannot pass.
    #[default(1_000_000)]
    pub operations_max: usize,
    /// The same limit for the bytes of all answers together. A list of 1,000 brokers has about 250 KB.
    #[default(2 << 30)]
    pub answer_bytes_max: usize,
    /// Further options of every replica, as `signpost namesrv` takes them.
    #[default(options([
        ("snapshot-every", "300"),
        ("log-keep", "30"),
        ("brake-share", "1.0"),
        // So that rows go into sled while faults strike, at least in long runs and in storms.
        ("disk-cache", "4MiB"),
    ]))]
    pub options: BTreeMap<String, String>,
}

/// How the network is to be made.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum NetworkKind {
    /// Namespaces where this machine allows them, else proxies.
    #[default]
    Auto,
    /// Network namespaces and nftables: real packet loss. Needs root or user namespaces.
    Namespaces,
    /// Proxies in this process, which work everywhere.
    Proxies,
}

impl Scenario {
    /// Reads one from TOML, and checks it.
    pub fn read(text: &str) -> Result<Scenario, String> {
        let mut scenario: Scenario = toml::from_str(text).map_err(|error| error.to_string())?;
        for (name, of) in Scenario::default().options {
            scenario.options.entry(name).or_insert(of);
        }
        scenario.check().map(|()| scenario)
    }

    /// One of the [`BUILT_IN`] ones, if there is one of this name.
    pub fn built_in(name: &str) -> Option<Result<Scenario, String>> {
        let (_, text) = BUILT_IN.iter().find(|(known, _)| *known == name)?;
        Some(Scenario::read(text))
    }

    /// Checks that every number is within its bounds, and that the settings fit together.
    pub fn check(&self) -> Result<(), String> {
        if !matches!(self.replicas, 3 | 5) {
            return Err(format!("replicas: 3 or 5, but it is {}", self.replicas));
        }
        for (name, value, from, to) in [
            ("duration-s", self.duration_s, 1, 86_400),
            ("brokers", self.brokers, 0, 20),
            ("producers", self.producers, 0, 20),
            ("clients", self.clients, 1, 100),
            ("pause-ms", self.pause_ms, 0, 60_000),
            ("silences-per-mille", self.silences_per_mille, 0, 1_000),
            ("round-trip-ms", self.round_trip_ms, 0, 1_000),
            ("lease-ttl-ms", self.lease_ttl_ms, 500, 600_000),
            ("scan-interval-ms", self.scan_interval_ms, 10, 60_000),
            ("storm-brokers", self.storm_brokers, 1, 5_000),
            ("stock-brokers", self.stock_brokers, 0, 1_000),
            ("large-bytes", self.large_bytes, 1, 60 << 20),
            ("fleet-brokers", self.fleet_brokers, 0, 5_000),
            ("fleet-topics", self.fleet_topics, 0, 100_000),
            ("gap-ms, the first", self.gap_ms.0, 0, 600_000),
            ("gap-ms, the second", self.gap_ms.1, self.gap_ms.0.saturating_add(1), 600_001),
            ("operations-max", self.operations_max as u64, 1_000, 10_000_000),
            ("answer-bytes-max", self.answer_bytes_max as u64, 1 << 20, 1 << 40),
        ] {
            if !(from..=to).contains(&value) {
                return Err(format!("{name}: {from} to {to}, but it is {value}"));
            }
        }
        if self.name.contains('/') {
            return Err("name: it is part of file names, so it cannot have a /".to_owned());
        }
        if self.producers > 0 && self.brokers == 0 {
            return Err("producers: they need brokers to send to".to_owned());
        }
        if self.fleet_topics > 0 && self.fleet_brokers == 0 {
            return Err("fleet-topics: they need fleet-brokers".to_owned());
        }
        if self.round_trip_ms > 0 && self.network != NetworkKind::Proxies {
            return Err("round-trip-ms: it needs network = 'proxies'".to_owned());
        }
        let Some(kind) = MessageRunKind::of(&self.faults) else {
            return self.kinds().map(|_| ());
        };
        if self.faults.len() > 1 {
            return Err(format!("faults: {kind} is a run of its own, so name nothing beside it"));
        }
        if self.producers == 0 {
            return Err(format!("producers: {kind} needs at least one, and a broker"));
        }
        if self.access == AccessChoice::Enforced {
            return Err(format!("access: {kind} runs only with open access"));
        }
        Ok(())
    }

    /// The kinds of faults. The error names the unknown fault, and lists the valid names.
    pub(crate) fn kinds(&self) -> Result<Vec<FaultKind>, String> {
        let kinds = self.faults.iter().map(|name| FaultKind::named(name)).flatten_ok();
        kinds.try_collect().map_err(|why| format!("faults: {why}"))
    }

    /// Whether the run with this seed enforces access control.
    pub(crate) fn enforces_access(&self, seed: u64) -> bool {
        MessageRunKind::of(&self.faults).is_none() && self.access.is_enforced(seed, &self.name)
    }

    /// How long faults are injected.
    pub fn duration(&self) -> Duration {
        Duration::from_secs(self.duration_s)
    }

    pub(crate) fn lease_ttl(&self) -> Duration {
        Duration::from_millis(self.lease_ttl_ms)
    }

    /// The replicas' longest election timeout, if the scenario sets it.
    pub(crate) fn election_timeout_max(&self) -> Option<Duration> {
        let (_, max) = self.options.get("election-timeout")?.split_once("..")?;
        signpost_options::parse_duration(max).ok()
    }
}

/// What is to be run, and where.
#[derive(Debug, Clone)]
pub struct RunRequest {
    /// What the run consists of.
    pub scenario: Scenario,
    /// Determines the schedule of its faults.
    pub seed: u64,
    /// The `signpost` binary.
    pub program: PathBuf,
    /// The directory for data, journals and logs.
    pub dir: PathBuf,
    /// Whether this process is inside namespaces of its own.
    pub inside: bool,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_left_out_is_as_usual() {
        let read = Scenario::read("name = 'short'\nduration-s = 5\n").expect("a scenario");
        let usual = Scenario { name: "short".to_owned(), duration_s: 5, ..Scenario::default() };
        assert_eq!(read, usual);
        let other = Scenario::read("[options]\nsnapshot-every = '7'").expect("a scenario");
        assert_eq!(other.options["snapshot-every"], "7");
        assert_eq!(other.options["brake-share"], "1.0", "the others are as usual");
    }

    #[test]
    fn what_comes_with_the_program_can_be_read_and_says_what_it_is_about() {
        for (name, _) in BUILT_IN {
            let scenario = Scenario::built_in(name).expect("there is one").expect("it can be read");
            assert_eq!(scenario.name, *name);
            assert!(scenario.about.len() > 20, "{name}");
        }
        assert_eq!(short().count(), BUILT_IN.len() - LONG.len());
        assert!(Scenario::built_in("earthquake").is_none());
    }

    #[test]
    fn every_kind_of_fault_is_in_a_short_scenario() {
        let scenarios = short().filter_map(Scenario::built_in).flatten();
        let named = Vec::from_iter(scenarios.flat_map(|scenario| scenario.faults));
        let mut missing = FaultKind::ALL.iter().filter(|kind| !named.contains(&kind.to_string()));
        assert_eq!(missing.next(), None);
    }

    #[test]
    fn what_makes_no_sense_is_refused_by_name() {
        for (text, named) in [
            ("replicas = 4", "replicas"),
            ("duration-s = 0", "duration-s"),
            ("faults = ['earthquake']", "earthquake"),
            ("faults = ['consumers', 'kill']", "run of its own"),
            ("faults = ['consumers']\nproducers = 0", "producers"),
            ("faults = ['broker-failover']\naccess = 'enforced'", "access"),
            ("brokers = 0", "producers"),
            ("fleet-topics = 3", "fleet-brokers"),
            ("gap-ms = [900, 100]", "gap-ms"),
            ("round-trip-ms = 80", "round-trip-ms"),
            ("access = 'closed'", "access"),
            ("colour = 'red'", "colour"),
        ] {
            let said = Scenario::read(text).expect_err(text);
            assert!(said.contains(named), "{said}");
        }
    }
}
