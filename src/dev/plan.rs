//! Who listens where, and with which options each process is started. Pure but for
//! [`Plan::check_ports`].

use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::path::PathBuf;
use std::time::Duration;

use signpost_local::plan::{CommandOptions, ReplicaPlan, on_any_disk, options, replica_name};

use super::security::SecurityFiles;
use crate::serve::namesrv::{HTTP_PORT, PEER_PORT, REMOTING_PORT};
use crate::units::exact_duration;

pub(crate) const REPLICAS: [u64; 3] = [1, 2, 3];
pub(crate) const BROKERS: [&str; 2] = ["broker-a", "broker-b"];

/// Replica 1 has the default ports; those of the next one are this much higher.
const REPLICA_STEP: u16 = 10;
const BROKER_PORTS: [u16; 2] = [10911, 10921];

/// One process of a broker.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct BrokerPlan {
    /// The name of its data directory and its log.
    pub(crate) process: &'static str,
    /// Its name in routes.
    pub(crate) name: &'static str,
    /// A member of a group also serves its slaves, on the next port.
    port: u16,
}

impl BrokerPlan {
    /// Whether it is a member of a broker group, and so shares its broker name with another process.
    pub(crate) fn is_member(&self) -> bool {
        self.process != self.name
    }
}

/// Each broker as one process.
pub(crate) const SINGLES: [BrokerPlan; 2] = [
    BrokerPlan { process: BROKERS[0], name: BROKERS[0], port: BROKER_PORTS[0] },
    BrokerPlan { process: BROKERS[1], name: BROKERS[1], port: BROKER_PORTS[1] },
];
/// Each broker as a group of two.
pub(crate) const PAIRS: [BrokerPlan; 4] = [
    BrokerPlan { process: "broker-a-1", name: BROKERS[0], port: BROKER_PORTS[0] },
    BrokerPlan { process: "broker-a-2", name: BROKERS[0], port: 10913 },
    BrokerPlan { process: "broker-b-1", name: BROKERS[1], port: 10915 },
    BrokerPlan { process: "broker-b-2", name: BROKERS[1], port: 10917 },
];
/// The group that `demo` starts beside [`SINGLES`].
pub(crate) const DEMO_PAIR: [BrokerPlan; 2] = [
    BrokerPlan { process: "broker-c-1", name: "broker-c", port: 10915 },
    BrokerPlan { process: "broker-c-2", name: "broker-c", port: 10917 },
];

/// The highest offset that keeps all ports below 65536.
pub(crate) const PORT_OFFSET_MAX: u16 = u16::MAX - BROKER_PORTS[1];

/// A local cluster, before it runs.
#[derive(Debug, Clone)]
pub(crate) struct Plan {
    /// Each process has a directory in it; logs are in `logs`.
    pub(crate) data_dir: PathBuf,
    /// All brokers that may be started.
    pub(crate) brokers: Vec<BrokerPlan>,
    /// Added to every port.
    pub(crate) port_offset: u16,
    pub(crate) lease_ttl: Duration,
    /// How often the leader looks for silent brokers.
    pub(crate) scan_interval: Duration,
    /// `None` means that there is neither TLS nor access control.
    pub(crate) security: Option<SecurityFiles>,
}

impl Plan {
    fn loopback(&self, port: u16) -> SocketAddr {
        (Ipv4Addr::LOCALHOST, port + self.port_offset).into()
    }

    fn of_replica(&self, id: u64, port_of_first: u16) -> SocketAddr {
        self.loopback(port_of_first + REPLICA_STEP * (id - REPLICAS[0]) as u16)
    }

    /// Where replica `id` serves HTTP.
    pub(crate) fn http(&self, id: u64) -> SocketAddr {
        self.of_replica(id, HTTP_PORT)
    }

    /// Where replica `id` serves its peers.
    pub(crate) fn peer(&self, id: u64) -> SocketAddr {
        self.of_replica(id, PEER_PORT)
    }

    /// Where replica `id` serves RocketMQ's protocol.
    pub(crate) fn remoting(&self, id: u64) -> SocketAddr {
        self.of_replica(id, REMOTING_PORT)
    }

    /// Where a broker serves.
    pub(crate) fn broker(&self, broker: &BrokerPlan) -> SocketAddr {
        self.loopback(broker.port)
    }

    /// The process of the broker that serves at this address.
    pub(crate) fn process_at(&self, address: &str) -> Option<&'static str> {
        let found = self.brokers.iter().find(|one| self.broker(one).to_string() == address);
        found.map(|broker| broker.process)
    }

    /// All replicas, as RocketMQ's programs take them (`namesrvAddr`, `mqadmin -n`).
    pub(crate) fn namesrv_addr(&self) -> String {
        REPLICAS.map(|id| self.remoting(id).to_string()).join(";")
    }

    /// Where all replicas serve HTTP over TLS.
    pub(super) fn encrypted_replicas(&self) -> Vec<String> {
        REPLICAS.map(|id| format!("https://{}", self.http(id))).to_vec()
    }

    /// The file with the process id. A process that a user has started in place of ours writes it, too.
    pub(crate) fn pid_file_of(&self, process: &str) -> PathBuf {
        self.data_dir.join(format!("{process}.pid"))
    }

    /// The options of all replicas.
    pub(super) fn options(&self) -> CommandOptions {
        options([
            ("cluster-id", "signpost-local".to_owned()),
            ("lease-ttl", exact_duration(self.lease_ttl)),
            ("scan-interval", exact_duration(self.scan_interval)),
            ("first-scan", exact_duration(self.scan_interval)),
        ])
    }

    /// How replica `id` is started.
    pub(super) fn replica(&self, id: u64) -> ReplicaPlan {
        let pid_file = self.pid_file_of(&replica_name(id)).display().to_string();
        let plan = ReplicaPlan::new(self.http(id), self.remoting(id), self.peer(id));
        let mut own = options([("pid-file", pid_file)]);
        if let Some(files) = &self.security {
            let dir = files.of_replica(id).display().to_string();
            own.extend(options([("tls-dir", &*dir), ("peer-tls", "tls")]));
        }
        ReplicaPlan { options: own, ..plan }
    }

    pub(super) fn broker_options(&self, broker: &BrokerPlan) -> CommandOptions {
        let pid_file = self.pid_file_of(broker.process).display().to_string();
        let mut own = on_any_disk();
        own.extend(options([("name", broker.name), ("pid-file", &*pid_file)]));
        if broker.is_member() {
            own.extend(options([("replicate", "sync")]));
        }
        if let Some(files) = &self.security {
            let dir = files.of_broker(broker.name).display().to_string();
            let namesrv = self.encrypted_replicas().join(",");
            own.extend(options([("namesrv", namesrv), ("tls-dir", dir)]));
        }
        own
    }

    /// All addresses that will be bound, with who binds them.
    fn listeners(&self) -> Vec<(String, SocketAddr)> {
        let replicas = REPLICAS.into_iter().flat_map(|id| {
            [
                (format!("replica {id}, RocketMQ's protocol"), self.remoting(id)),
                (format!("replica {id}, HTTP"), self.http(id)),
                (format!("replica {id}, peers"), self.peer(id)),
            ]
        });
        let brokers = self.brokers.iter().map(|one| (one.process.to_owned(), self.broker(one)));
        let members = self.brokers.iter().filter(|one| one.is_member());
        let for_slaves =
            members.map(|one| (format!("{}, slaves", one.process), self.loopback(one.port + 1)));
        replicas.chain(brokers).chain(for_slaves).collect()
    }

    /// A line for each port that is not free.
    fn taken_ports(&self) -> impl Iterator<Item = String> {
        self.listeners().into_iter().filter_map(|(who, address)| {
            Some(format!("  {address} ({who}): {}", TcpListener::bind(address).err()?))
        })
    }

    /// Checks that every port is free. The error names each port that is not, and a way out.
    pub(crate) fn check_ports(&self) -> Result<(), String> {
        let taken: Vec<String> = self.taken_ports().collect();
        if taken.is_empty() {
            return Ok(());
        }
        let other = match self.free_offset() {
            Some(offset) => format!(", e.g. with --port-offset {offset}"),
            None => " with another --port-offset".to_owned(),
        };
        let warning = self.port_warning().map(|text| format!("\n{text}")).unwrap_or_default();
        Err(format!(
            "these ports cannot be used:\n{}\nstop what listens there, or shift all ports{other}{warning}",
            taken.join("\n")
        ))
    }

    /// A warning, if the system may give one of the ports to an outgoing connection.
    pub(crate) fn port_warning(&self) -> Option<String> {
        let first = first_port_handed_out();
        let is_handed_out = self.listeners().iter().any(|(_, address)| address.port() >= first);
        is_handed_out.then(|| {
            format!(
                "from {first} on, ports are also given to outgoing connections: one may be taken although \
                 nobody listens there"
            )
        })
    }

    /// An offset with which every port is free, and below the ephemeral range.
    fn free_offset(&self) -> Option<u16> {
        (0..PORT_OFFSET_MAX).step_by(100).find(|&port_offset| {
            let plan = Plan { port_offset, ..self.clone() };
            plan.port_warning().is_none() && plan.taken_ports().next().is_none()
        })
    }
}

/// The start of Linux's ephemeral port range, from which outgoing connections get their ports.
fn first_port_handed_out() -> u16 {
    const DEFAULT: u16 = 32_768;
    let range = std::fs::read_to_string("/proc/sys/net/ipv4/ip_local_port_range");
    let first = range.ok().and_then(|range| range.split_whitespace().next()?.parse().ok());
    first.unwrap_or(DEFAULT)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn plan(port_offset: u16) -> Plan {
        Plan {
            data_dir: "/data dir".into(),
            brokers: SINGLES.to_vec(),
            port_offset,
            lease_ttl: Duration::from_secs(15),
            scan_interval: Duration::from_millis(500),
            security: None,
        }
    }

    #[test]
    fn ports_are_ten_apart_and_all_are_shifted() {
        let plain = plan(0);
        let ports = |plan: &Plan| {
            let replica = |id| [plan.remoting(id), plan.http(id), plan.peer(id)].map(|a| a.port());
            (REPLICAS.map(replica), SINGLES.map(|one| plan.broker(&one).port()))
        };
        let expected = [[9876, 8876, 7876], [9886, 8886, 7886], [9896, 8896, 7896]];
        assert_eq!(ports(&plain), (expected, [10911, 10921]));
        let shifted = expected.map(|replica| replica.map(|port| port + 100));
        assert_eq!(ports(&plan(100)), (shifted, [11011, 11021]));
        assert_eq!(plan(PORT_OFFSET_MAX).broker(&SINGLES[1]).port(), u16::MAX);
        assert_eq!(plain.namesrv_addr(), "127.0.0.1:9876;127.0.0.1:9886;127.0.0.1:9896");
    }

    #[test]
    fn with_access_control_everybody_has_a_certificate() {
        let plain = plan(0);
        let secure =
            Plan { security: Some(SecurityFiles::in_dir(&plain.data_dir)), ..plain.clone() };
        let given = |options: &CommandOptions| options.get("tls-dir").cloned().unwrap_or_default();
        assert_eq!(given(&plain.replica(2).options), "");
        assert!(given(&secure.replica(2).options).ends_with("/replica-2"));
        let broker = secure.broker_options(&SINGLES[1]);
        assert!(given(&broker).ends_with("/broker-broker-b"));
        assert!(broker["namesrv"].split(',').all(|replica| replica.starts_with("https://")));
        assert!(!plain.broker_options(&SINGLES[1]).contains_key("namesrv"));
    }

    #[test]
    fn kept_data_is_served_by_the_kind_of_brokers_that_made_it() {
        let [singles, pairs] = [("broker-a", true), ("broker-a-1", false)].map(|(kept, asked)| {
            let dir = tempfile::tempdir().expect("a directory");
            std::fs::create_dir(dir.path().join(kept)).expect("created");
            crate::dev::brokers(asked, dir.path())
        });
        assert!(singles.is_err_and(|it| it.code == 64 && it.message.contains("--replicated out")));
        assert_eq!(pairs, Ok(&PAIRS[..]));
    }

    #[test]
    fn a_port_in_use_is_named_before_anything_starts() {
        let holder = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).expect("a free port");
        let port = holder.local_addr().expect("bound").port();
        if let Some(port_offset @ ..=PORT_OFFSET_MAX) = port.checked_sub(BROKER_PORTS[0]) {
            let said = plan(port_offset).check_ports().expect_err("in use");
            assert!(said.contains(&port.to_string()) && said.contains("broker-a"), "{said}");
            assert!(said.contains("--port-offset"), "{said}");
        }
    }
}
