//! From the options of `signpost namesrv` to the configuration of a replica.

use std::hash::{BuildHasher as _, RandomState};
use std::path::PathBuf;

use clap::Args;
use signpost_namesrv::config::{NodeConfig, RemotingConfig};
use signpost_namesrv::node::Assembly;
use signpost_raft::config::Config as RaftConfig;
use signpost_tls::{PortSecurity, TlsKeys};
use uuid::Uuid;

use super::certificates::{out_of_date, wrong_host};
use super::ip_versions::{ClientsTry, Listener};
use super::namesrv::NamesrvArgs;
use crate::cli::tls::{PortProtocol, TlsOptions};
use crate::secrets::SECRETS_KEY_FILE;
use crate::units::{host_of, is_every_address, peers_by_id, port_of};

/// The options that name a replica's certificates and keys, and say what its ports serve.
#[derive(Debug, Clone, Default, Args)]
pub(crate) struct SecurityOptions {
    #[command(flatten)]
    tls: TlsOptions,
    /// File with the key that encrypts the signing keys stored in the log and in snapshots; it must be
    /// the same on every replica [default: secrets.key beside the certificate]
    #[arg(long, value_name = "FILE")]
    secrets_key_file: Option<PathBuf>,
    /// What --remoting-addr serves [default: both if there is a certificate, else plain]
    #[arg(long, value_enum, value_name = "WHAT")]
    remoting_tls: Option<PortProtocol>,
    /// What --http-addr serves; health checks, metrics and the address server answer in plain text,
    /// too [default: both if there is a certificate, else plain]
    #[arg(long, value_enum, value_name = "WHAT")]
    http_tls: Option<PortProtocol>,
    /// What --peer-addr serves; over TLS, a replica needs a certificate from the trusted authority
    /// [default: both if there is a certificate, else plain]
    #[arg(long, value_enum, value_name = "WHAT")]
    peer_tls: Option<PortProtocol>,
}

/// [`SecurityOptions`] after the files have been read.
#[derive(Debug, Clone)]
pub(crate) struct ReplicaSecurity {
    /// Certificate, key and trusted authority. `None` means that none are given.
    pub(crate) keys: Option<TlsKeys>,
    pub(crate) remoting: PortSecurity,
    pub(crate) http: PortSecurity,
    pub(crate) peers: PortSecurity,
    /// The name service reads this file itself. `None` means that this replica cannot check signatures.
    pub(crate) secrets_key_file: Option<PathBuf>,
}

impl SecurityOptions {
    /// Reads the files, and decides what each port serves.
    /// An error begins with the name of the option that is wrong.
    pub(crate) fn load(&self) -> Result<ReplicaSecurity, String> {
        let keys = self.tls.load()?;
        let port = |option, asked| PortProtocol::choose(option, asked, keys.as_ref());
        let peers = port("peer-tls", self.peer_tls)?;
        if peers.keys().is_some_and(|keys| !keys.can_verify()) {
            return Err(
                "peer-tls: replicas know each other by the authority that has issued their \
                        certificates: give --tls-ca or --tls-dir, or --peer-tls plain"
                    .to_owned(),
            );
        }
        // With `both`, replicas fall back to plain text, so an alarm is enough.
        if let PortSecurity::TlsOnly(keys) = &peers
            && let Some(problem) = super::certificates::refused_by_peers("this replica", keys)
        {
            return Err(format!("peer-tls: {problem}"));
        }
        let beside = self.tls.certificate_dir().map(|dir| dir.join(SECRETS_KEY_FILE));
        let secrets_key_file = match &self.secrets_key_file {
            Some(file) if !file.is_file() => {
                return Err(format!("secrets-key-file: {} is no file", file.display()));
            }
            Some(file) => Some(file.clone()),
            None => beside.filter(|file| file.is_file()),
        };
        Ok(ReplicaSecurity {
            remoting: port("remoting-tls", self.remoting_tls)?,
            http: port("http-tls", self.http_tls)?,
            peers,
            secrets_key_file,
            keys,
        })
    }
}

/// Whether a start would take these options.
pub(crate) fn check(options: &NamesrvArgs) -> Result<(), String> {
    let security = options.security.load()?;
    let advertise = raft_config(options)?.remoting_advertise;
    let config = node_config(options, &security, &advertise);
    // This also reads the file with the secrets key.
    Assembly::new(config).map(drop).map_err(|error| error.to_string())
}

/// How the replica's log works, and how the other replicas reach it.
pub(super) fn raft_config(options: &NamesrvArgs) -> Result<RaftConfig, String> {
    let peers = peers_by_id(&options.peers)?;
    let own = peers.get(&options.node_id).unwrap_or(&options.http_addr);
    let http_advertise = advertised(options.http_advertise.as_deref(), own, &options.http_addr);
    // A replica that neither joins nor is in `--peers` is a member already, and the others know its host.
    let is_known = !options.join && !peers.contains_key(&options.node_id);
    if is_every_address(host_of(&http_advertise)) && !is_known {
        return Err(format!(
            "http-advertise: nobody can reach {http_advertise}; give a HOST:PORT that clients can \
             reach, or list this replica in --peers"
        ));
    }
    let remoting_advertise =
        advertised(options.remoting_advertise.as_deref(), &http_advertise, &options.remoting_addr);
    let config = RaftConfig {
        node_id: options.node_id,
        cluster_name: options.cluster_id.clone(),
        peers,
        http_advertise,
        remoting_advertise,
        join: options.join,
        election_timeout_min: options.election_timeout.start,
        election_timeout_max: options.election_timeout.end,
        heartbeat_interval: options.heartbeat_interval,
        snapshot_every_entries: options.snapshot_every,
        log_keep_entries: options.log_keep,
        log_bytes_max: options.log_bytes_max,
        proposals_max: options.limits.proposals_in_flight,
        // Elections need no secret, only different numbers on different replicas.
        seed: RandomState::new().hash_one(options.node_id),
        fresh_disk_id: Uuid::new_v4(),
        journal: options.journal.clone(),
    };
    config.validate().map(|()| config)
}

/// The replica's ports with their advertised addresses. There are none if the options are refused.
pub(crate) fn listeners(options: &NamesrvArgs) -> Vec<Listener> {
    let Ok(config) = raft_config(options) else { return Vec::new() };
    let mut listeners = vec![
        Listener::new("http-addr", &options.http_addr, &config.http_advertise, ClientsTry::All),
        Listener::new(
            "remoting-addr",
            &options.remoting_addr,
            &config.remoting_advertise,
            ClientsTry::Ipv4First,
        ),
    ];
    let own = config.peers.get(&options.node_id);
    listeners.extend(
        own.map(|own| Listener::new("peer-addr", &options.peer_addr, own, ClientsTry::All)),
    );
    listeners
}

/// Warnings if the certificate is not valid now, or not for the advertised host of the HTTP port.
pub(crate) fn certificate_doubts(options: &NamesrvArgs) -> Vec<String> {
    let (Ok(security), Ok(config)) = (options.security.load(), raft_config(options)) else {
        return Vec::new();
    };
    let dated = security.keys.and_then(|keys| out_of_date("this replica", &keys));
    dated.into_iter().chain(wrong_host(&security.http, &config.http_advertise)).collect()
}

/// A warning if the replica has a certificate but no secrets key, which `signpost certs` always puts beside it.
pub(crate) fn missing_secrets_key(options: &NamesrvArgs) -> Option<String> {
    let expected = options.security.tls.certificate_dir()?.join(SECRETS_KEY_FILE);
    options.security.load().ok()?.secrets_key_file.is_none().then(|| {
        format!(
            "secrets-key-file: {} is missing, so this replica cannot check or make signatures; if \
             the cluster has signing keys, copy that file from another replica",
            expected.display()
        )
    })
}

/// The address that is advertised for a listener. Nobody can dial a wildcard host or port 0, so they count as not given:
/// then the host is that of `own`, and the port is that of `listen`.
fn advertised(given: Option<&str>, own: &str, listen: &str) -> String {
    let host = given.map(host_of).filter(|host| !is_every_address(host));
    let port = given.map(port_of).filter(|port| port.parse() != Ok(0u16));
    format!("{}:{}", host.unwrap_or(host_of(own)), port.unwrap_or(port_of(listen)))
}

/// How the name service of the replica works.
pub(super) fn node_config(
    options: &NamesrvArgs,
    security: &ReplicaSecurity,
    remoting_advertise: &str,
) -> NodeConfig {
    let mut timings = options.timings;
    timings.election_timeout_max = options.election_timeout.end;
    let advertise = Some(remoting_advertise.to_owned());
    let secrets_key_file = security.secrets_key_file.clone();
    NodeConfig {
        node_id: options.node_id,
        cluster_name: options.cluster_id.clone(),
        timings,
        limits: options.limits,
        brake: options.brake,
        order_message_enable: options.order_messages,
        remoting: RemotingConfig { advertise, secrets_key_file, ..options.remoting.clone() },
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use base64::Engine as _;
    use base64::engine::general_purpose::STANDARD;

    use super::*;
    use crate::cli::fixtures::{certificate_dir, parse};

    fn options(more: &str) -> NamesrvArgs {
        parse(&format!("--node-id 2 --cluster-id c --data-dir d {more}"))
    }

    #[test]
    fn the_defaults_fit_together() {
        let options = options("--peers 1=a:7876,2=b:7876,3=c:7876");
        let raft = raft_config(&options).expect("valid");
        assert_eq!(raft.http_advertise, "b:8876", "its own host as the peers know it");
        assert_eq!(raft.remoting_advertise, "b:9876");
        check(&options).expect("valid");
        let e_max = raft.election_timeout_max;
        assert!(2 * e_max + Duration::from_millis(100) <= Duration::from_millis(600));
    }

    #[test]
    fn what_is_advertised_may_be_said() {
        for (more, http, remoting) in [
            ("--peers 2=b:7876 --http-advertise name:80", "name:80", "name:9876"),
            ("--join --http-addr 10.0.0.4:8876", "10.0.0.4:8876", "10.0.0.4:9876"),
            ("--join --peers 2=b:7876", "b:8876", "b:9876"),
            ("--peers 2=b:7876 --remoting-advertise public:1234", "b:8876", "public:1234"),
            ("--peers 2=b:7876 --remoting-advertise 0.0.0.0:1234", "b:8876", "b:1234"),
            ("--peers 2=b:1 --http-advertise 0:80 --remoting-advertise c:0", "b:80", "c:9876"),
            ("--peers 2=b:1 --http-advertise [::ffff:0.0.0.0]:0", "b:8876", "b:9876"),
        ] {
            let config = raft_config(&options(more)).expect(more);
            assert_eq!([config.http_advertise, config.remoting_advertise], [http, remoting]);
        }
    }

    #[test]
    fn only_options_that_do_not_fit_together_are_refused() {
        for (more, named) in [
            ("--peers 2=a:1,2=b:1", "peers"),
            ("--peers 2=a:1 --heartbeat-interval 200ms", "heartbeat"),
            ("--peers 2=a:1 --brake-share 1.5", "brake-share"),
            ("--peers 2=a:1 --log-bytes-max 1023KiB", "log-bytes-max"),
            ("--join", "http-advertise"),
            ("--peers 2=0.0.0.0:1", "http-advertise"),
        ] {
            signpost_testkit::assert_contains(&check(&options(more)).expect_err(more), &[named]);
        }
        for (option, value) in [
            ("remoting-tls", "both"),
            ("http-tls", "both"),
            ("http-tls", "tls"),
            ("peer-tls", "both"),
            ("tls-dir", "/none"),
            ("secrets-key-file", "/none"),
        ] {
            let line = format!("--peers 2=a:1 --{option} {value}");
            let said = check(&options(&line)).expect_err(&line);
            assert!(said.starts_with(&format!("{option}: ")), "{said}");
        }
        let short_times = "--lease-ttl 100ms --scan-interval 5ms --first-scan 1ms";
        for more in ["", "--brake-share 1", short_times] {
            check(&options(&format!("--peers 2=a:1 {more}"))).expect(more);
        }
    }

    #[test]
    fn the_secrets_key_is_judged_with_the_other_options() {
        let file = tempfile::NamedTempFile::new().expect("a file");
        let line = format!(
            "--peers 2=a:1 --trusted-networks 10.1.0.0/16,fd00::/8 --secrets-key-file {}",
            file.path().display()
        );
        let said = check(&options(&line)).expect_err("an empty file");
        assert!(said.contains("secrets-key-file"), "{said}");
        std::fs::write(file.path(), STANDARD.encode([7; 32])).expect("written");
        check(&options(&line)).expect("a key");
        let security = options(&line).security.load().expect("a key");
        let remoting = node_config(&options(&line), &security, "a:9876").remoting;
        assert_eq!(remoting.secrets_key_file.as_deref(), Some(file.path()));
        assert_eq!(remoting.trusted_networks.len(), 2);
    }

    fn load(line: &str) -> Result<ReplicaSecurity, String> {
        parse::<SecurityOptions>(line).load()
    }

    /// What the ports of RocketMQ's protocol, of HTTP and of the peers serve.
    fn served(security: &ReplicaSecurity) -> [PortProtocol; 3] {
        [&security.remoting, &security.http, &security.peers].map(|port| match port {
            PortSecurity::Plain => PortProtocol::Plain,
            PortSecurity::Both(_) => PortProtocol::Both,
            PortSecurity::TlsOnly(_) => PortProtocol::Tls,
        })
    }

    #[test]
    fn without_a_certificate_all_ports_serve_plain_text() {
        let security = load("").expect("nothing to read");
        assert!(security.keys.is_none() && security.secrets_key_file.is_none());
        assert_eq!(served(&security), [PortProtocol::Plain; 3]);
        // An authority alone is no certificate of this process.
        let dir = certificate_dir();
        let trusting = load(&format!("--tls-ca {}/ca.crt", dir.path().display())).expect("read");
        assert_eq!(served(&trusting), [PortProtocol::Plain; 3]);
    }

    #[test]
    fn with_one_each_port_serves_both_until_told_otherwise() {
        let dir = certificate_dir();
        let given = format!("--tls-dir {}", dir.path().display());
        let security = load(&format!("{given} --http-tls tls --remoting-tls plain")).expect("read");
        assert_eq!(served(&security), [PortProtocol::Plain, PortProtocol::Tls, PortProtocol::Both]);
        assert_eq!(security.secrets_key_file, None, "there is none beside the certificate");

        let key = dir.path().join(SECRETS_KEY_FILE);
        std::fs::write(&key, "").expect("written");
        assert_eq!(load(&given).expect("read").secrets_key_file, Some(key));
    }

    #[test]
    fn peers_need_an_authority_of_their_own() {
        let dir = certificate_dir();
        let path = dir.path().display();
        let own = format!("--tls-cert {path}/tls.crt --tls-key {path}/tls.key");
        assert!(load(&own).expect_err("whom to trust?").starts_with("peer-tls: "));
        load(&format!("{own} --peer-tls plain")).expect("nobody to trust");
        let only_tls = load(&format!("--tls-dir {path} --peer-tls tls"));
        assert!(only_tls.expect_err("a host's certificate").contains("not for a replica"));
    }
}
