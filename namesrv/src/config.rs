//! One replica's settings. Those that are options of `signpost namesrv` have their name, default and help text here
//! and nowhere else.

#![expect(missing_docs, reason = "a field has a comment only where its name does not say enough")]

use std::ops::Range;
use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, ValueEnum};
use signpost_api::{LEASE_TTL_MAX, LEASE_TTL_MIN};
use signpost_options::{Switch as _, count, defaults, parse_bytes, parse_duration};
use signpost_raft::machine::NodeId;
use signpost_remoting::Network;

use crate::errors::{ServiceError, require};

/// The default of `--election-timeout`. The program declares that option, because Raft needs it too.
pub const DEFAULT_ELECTION_TIMEOUT: Range<Duration> =
    Duration::from_millis(150)..Duration::from_millis(250);

/// How many registrations may hold or wait for their brokers' locks. It also bounds the gateway's queue of renewals.
pub(crate) const REGISTRATIONS_WAITING_MAX: usize = 4_096;

/// Settings of one replica's name service.
#[derive(Debug, Clone, PartialEq)]
pub struct NodeConfig {
    pub node_id: NodeId,
    /// The cluster's name, as given on the command line.
    pub cluster_name: String,
    pub timings: Timings,
    pub limits: Limits,
    pub brake: BrakeConfig,
    /// RocketMQ's `orderMessageEnable`: routes carry the order configuration of their topic.
    pub order_message_enable: bool,
    pub remoting: RemotingConfig,
}

/// Settings of RocketMQ's own protocol (port 9876).
#[derive(Debug, Clone, PartialEq, Eq, Args)]
pub struct RemotingConfig {
    /// `host:port` at which stock programs reach this replica; None: they cannot.
    #[arg(skip)]
    pub advertise: Option<String>,
    /// How reads on --remoting-addr (by stock brokers, clients and tools) are answered
    #[arg(long = "remoting-reads", value_enum, default_value = "fallback", value_name = "HOW")]
    pub reads: RemotingReads,
    /// The longest that a read on --remoting-addr waits for a quorum before it falls back or fails (see
    /// --remoting-reads). It does so at once if there is no leader, and after about the MAX of --election-timeout
    /// if no quorum answers. Between distant replicas, raise this and --election-timeout
    #[arg(long = "remoting-read-patience", value_name = "DURATION", default_value = "300ms",
          value_parser = parse_duration)]
    pub read_patience: Duration,
    /// How long a write waits for its outcome; below the 5 s that `mqadmin` waits for its answer,
    /// so that it learns why.
    #[arg(skip = Duration::from_secs(4))]
    pub write_patience: Duration,
    /// If a group has no master and allows acting masters, routes on --remoting-addr (not those over HTTP) show its
    /// slave with the lowest id as the master (RocketMQ's supportActingMaster)
    #[arg(long = "acting-masters", switch = false)]
    pub support_acting_master: bool,
    /// Tell the brokers of a group when its lowest broker id changes (RocketMQ's
    /// notifyMinBrokerIdChanged); to do so, the leader connects to their registered addresses
    #[arg(long, switch = false)]
    pub notify_min_id_changed: bool,
    /// Registrations of stock brokers are answered with the order configuration (RocketMQ's
    /// returnOrderTopicConfigToBroker)
    #[arg(long, switch = true)]
    pub return_order_conf: bool,
    /// Remove a broker after this long, without waiting for its lease to end, if its closed connections
    /// and its port show that its process has ended; 0s turns this off
    #[arg(long, value_name = "DURATION", default_value = "1s", value_parser = parse_duration)]
    pub close_grace: Duration,
    /// Networks in which replicas may connect to a broker's port to check whether it has ended, such as 10.0.0.0/8
    /// [default: only the hosts that the broker connects from]. For brokers behind a load balancer or NAT
    #[arg(long, value_name = "NETWORK,…", value_delimiter = ',')]
    pub probe_networks: Vec<Network>,
    /// The maximum number of connections to --remoting-addr; at the limit, a new one replaces those of
    /// the clients that have been silent longest, and for at least 2s (up to 1/64 of this number at once)
    #[arg(id = "remoting_connections", long = "remoting-connections-max", value_name = "N",
          default_value = "10000", value_parser = count(1..))]
    pub connections: usize,
    /// Load balancers that are trusted to name the client of a connection to --remoting-addr (PROXY
    /// protocol, versions 1 and 2): networks or addresses, 10.0.0.0/8,fd00::/8,… [default: none]. A
    /// PROXY header from any other peer is ignored
    #[arg(long, value_name = "NETWORK,…", value_delimiter = ',')]
    pub trusted_proxies: Vec<Network>,
    /// Networks where nobody can eavesdrop, such as 10.1.0.0/16: signed writes from there are accepted
    /// without TLS [default: none, because an eavesdropper could replay a signed request]
    #[arg(long, value_name = "NETWORK,…", value_delimiter = ',')]
    pub trusted_networks: Vec<Network>,
    /// Host names under which operators log in to the console, such as that of a load balancer [default: only IP
    /// addresses, localhost and the hosts of the members]
    #[arg(long, value_name = "HOST,…", value_delimiter = ',', value_parser = parse_host_name)]
    pub console_hosts: Vec<String>,
    /// The file with the key that encrypts signing secrets, the same on every replica. `None` means that this replica
    /// cannot check signatures. The option for it is declared with those for certificates, beside which the file lies.
    #[arg(skip)]
    pub secrets_key_file: Option<PathBuf>,
    /// The maximum number of requests in progress on one connection to --remoting-addr; further ones wait unread
    #[arg(long = "remoting-in-flight-max", value_name = "N", default_value = "256",
          value_parser = count(1..))]
    pub requests_in_flight: usize,
}

/// How reads over RocketMQ's protocol are answered: stock clients cannot choose.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum RemotingReads {
    /// Confirmed by a quorum, or an error
    Linearizable,
    /// Confirmed by a quorum; without a quorum, from this replica's tables and marked as local
    Fallback,
    /// From this replica's tables, always
    Local,
}

/// Every duration. All may go down to milliseconds, for tests.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Args)]
pub struct Timings {
    /// How long a broker stays registered without a heartbeat, unless it asks for another ttl
    #[arg(long, value_name = "DURATION", default_value = "120s", value_parser = parse_duration)]
    pub lease_ttl: Duration,
    /// The longest pause between two scans for silent brokers; a value above 0.8s counts as 0.8s
    #[arg(long, value_name = "DURATION", default_value = "10s", value_parser = parse_duration)]
    pub scan_interval: Duration,
    /// Time from this replica's start to its first scan for silent brokers
    #[arg(long, value_name = "DURATION", default_value = "5s", value_parser = parse_duration)]
    pub first_scan: Duration,
    /// The longest election timeout: a leader may be deposed unnoticed for about that long.
    #[arg(skip = DEFAULT_ELECTION_TIMEOUT.end)]
    pub election_timeout_max: Duration,
    /// The deadline of a call that names none.
    #[arg(skip = Duration::from_secs(5))]
    pub call_timeout: Duration,
    /// The latest deadline that a call may name.
    #[arg(skip = Duration::from_secs(60))]
    pub call_timeout_max: Duration,
}

/// Every bound on what comes from outside.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Args)]
pub struct Limits {
    /// Largest registration of a broker
    #[arg(long = "registration-bytes-max", value_name = "BYTES", default_value = "64MiB",
          value_parser = parse_bytes::<usize>)]
    pub registration_bytes: usize,
    /// The maximum number of HTTP connections; a request on a further one waits up to 5s, and is then answered 429
    #[arg(long = "connections-max", value_name = "N", default_value = "10000",
          value_parser = count(1..))]
    pub connections: usize,
    /// The maximum number of writes that are replicated at once; further ones are answered 429
    #[arg(long = "proposals-max", value_name = "N", default_value = "4096",
          value_parser = count(1..))]
    pub proposals_in_flight: usize,
    /// Forwarded calls that wait for their answers. As many again are allowed for leases and broker groups. Together
    /// they are fewer than the log accepts from one peer (`raft/src/peer/calls.rs`).
    #[arg(skip = 4_096_usize)]
    pub forwards_in_flight: usize,
    /// Calls from other replicas that are being answered, except vital ones (`Request::is_vital`).
    #[arg(skip = 32_768_usize)]
    pub forwarded_in_flight: usize,
    /// Reads that wait for a read-index round or for an index. Heartbeats have a separate limit of the same size.
    #[arg(skip = 65_536_usize)]
    pub reads_waiting: usize,
    /// Topics that reads may wait for at once. A topic that two reads wait for counts twice.
    #[arg(skip = 100_000_usize)]
    pub waiters: usize,
    /// Topics of one read.
    #[arg(skip = 1_000_usize)]
    pub topics_per_read: usize,
    /// Topics of one registration.
    #[arg(skip = signpost_remoting::message::REGISTRATION_TOPICS_MAX)]
    pub topics_per_registration: usize,
    /// Bytes of any other body.
    #[arg(skip = 1024 * 1024_usize)]
    pub body_bytes: usize,
}

/// When so many brokers go missing that it is likelier that this replica is cut off (docs/GUARANTEES.md,
/// "Mass-expiry brake").
#[derive(Debug, Clone, Copy, PartialEq, Args)]
pub struct BrakeConfig {
    /// Mass-expiry brake: remove no broker while more than this share of all brokers, and at least five, are missing
    #[arg(long = "brake-share", value_name = "SHARE", default_value = "0.5")]
    pub share: f64,
    /// The mass-expiry brake releases itself after this long; its alarm stays raised
    #[arg(long = "brake-hold", value_name = "DURATION", default_value = "10m",
          value_parser = parse_duration)]
    pub hold: Duration,
}

fn parse_host_name(text: &str) -> Result<String, &'static str> {
    let text = text.trim();
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b".-_".contains(&byte);
    let is_name = !text.is_empty() && text.bytes().all(is_plain);
    let expected = "expected a host name without scheme and port, such as signpost.example.com";
    is_name.then(|| text.to_owned()).ok_or(expected)
}

impl NodeConfig {
    /// RocketMQ's defaults for this replica.
    pub fn new(node_id: NodeId, cluster_name: impl Into<String>) -> Self {
        Self {
            node_id,
            cluster_name: cluster_name.into(),
            timings: defaults(),
            limits: defaults(),
            brake: defaults(),
            order_message_enable: false,
            remoting: defaults(),
        }
    }

    /// Checks that the settings fit together.
    ///
    /// # Errors
    /// [`ServiceError::Invalid`] with the first setting that does not, and what was expected.
    pub fn validate(&self) -> Result<(), ServiceError> {
        let (timings, limits) = (&self.timings, &self.limits);
        require(self.node_id > 0, "node-id", "a number of at least 1")?;
        require(!self.cluster_name.is_empty(), "cluster-id", "a name")?;
        for (field, value) in [
            ("lease-ttl", timings.lease_ttl),
            ("scan-interval", timings.scan_interval),
            ("election-timeout", timings.election_timeout_max),
            ("call-timeout", timings.call_timeout),
            ("remoting-read-patience", self.remoting.read_patience),
        ] {
            let expected = format!("at least 1ms, but it is {value:?}");
            require(value >= Duration::from_millis(1), field, expected)?;
        }
        require(
            (LEASE_TTL_MIN..=LEASE_TTL_MAX).contains(&timings.lease_ttl),
            "lease-ttl",
            format!("between {LEASE_TTL_MIN:?} and {LEASE_TTL_MAX:?}"),
        )?;
        require(
            timings.call_timeout <= timings.call_timeout_max,
            "call-timeout",
            format!("at most call-timeout-max ({:?})", timings.call_timeout_max),
        )?;
        require(
            self.brake.share > 0.0 && self.brake.share <= 1.0,
            "brake-share",
            format!("a share above 0, up to 1, but it is {}", self.brake.share),
        )?;
        for (field, value) in [
            ("proposals-max", limits.proposals_in_flight),
            ("registration-bytes-max", limits.registration_bytes),
            ("connections-max", limits.connections),
            ("remoting-connections-max", self.remoting.connections),
            ("remoting-in-flight-max", self.remoting.requests_in_flight),
        ] {
            require(value > 0, field, "at least 1")?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn defaults_are_valid_and_each_wrong_setting_is_named() {
        NodeConfig::new(1, "c").validate().expect("the defaults fit together");
        let reads_and_heartbeats = 2 * defaults::<Limits>().reads_waiting;
        assert!(reads_and_heartbeats < signpost_raft::rounds::WAITING_MAX, "the scanner has room");
        type Spoil = fn(&mut NodeConfig);
        let cases: [(&str, Spoil); 10] = [
            ("node-id", |c| c.node_id = 0),
            ("cluster-id", |c| c.cluster_name.clear()),
            ("scan-interval", |c| c.timings.scan_interval = Duration::ZERO),
            ("lease-ttl", |c| c.timings.lease_ttl = Duration::from_secs(1_000_000)),
            ("call-timeout", |c| c.timings.call_timeout = Duration::from_hours(1)),
            ("brake-share", |c| c.brake.share = f64::NAN),
            ("brake-share", |c| c.brake.share = 0.0),
            ("connections-max", |c| c.limits.connections = 0),
            ("remoting-in-flight-max", |c| c.remoting.requests_in_flight = 0),
            ("remoting-read-patience", |c| c.remoting.read_patience = Duration::ZERO),
        ];
        for (expected, spoil) in cases {
            let mut config = NodeConfig::new(1, "c");
            spoil(&mut config);
            let refused = config.validate().expect_err(expected);
            assert_eq!(refused.wire().field, Some(expected));
        }
    }
}
