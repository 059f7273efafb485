//! From the options of `signpost namesrv` to the configuration of a replica.

use std::hash::{BuildHasher as _, RandomState};

use signpost_namesrv::config::{NodeConfig, RemotingConfig};
use signpost_namesrv::node::Assembly;
use signpost_raft::config::Config as RaftConfig;
use uuid::Uuid;

use super::namesrv::NamesrvArgs;
use crate::cli::replica_security::ReplicaSecurity;
use crate::units::{host_of, is_every_address, peers_by_id, port_of};

/// Whether a start would take these options.
pub(crate) fn check(options: &NamesrvArgs) -> Result<(), String> {
    let security = options.security.load()?;
    let advertise = raft_config(options)?.remoting_advertise;
    let config = node_config(options, &security, &advertise);
    // This reads the key for signing secrets, too.
    Assembly::new(config).map(drop).map_err(|error| error.to_string())
}

/// How the replica's log works, and how the other replicas reach it.
pub(super) fn raft_config(options: &NamesrvArgs) -> Result<RaftConfig, String> {
    let peers = peers_by_id(&options.peers)?;
    let http_advertise = match (&options.http_advertise, peers.get(&options.node_id)) {
        (Some(address), _) => address.clone(),
        (None, Some(peer)) => format!("{}:{}", host_of(peer), port_of(&options.http_addr)),
        (None, None) => options.http_addr.clone(),
    };
    // One that neither joins nor is listed is a member already, and the others know its host.
    let is_known = !options.join && !peers.contains_key(&options.node_id);
    if is_every_address(host_of(&http_advertise)) && !is_known {
        return Err(format!(
            "http-advertise: expected HOST:PORT, or this replica's own entry in --peers, for \
             nobody can reach {http_advertise}"
        ));
    }
    let remoting_advertise = options.remoting_advertise.clone().unwrap_or_else(|| {
        format!("{}:{}", host_of(&http_advertise), port_of(&options.remoting_addr))
    });
    let config = RaftConfig {
        node_id: options.node_id,
        cluster_name: options.cluster_id.clone(),
        peers,
        http_advertise,
        remoting_advertise,
        join: options.join,
        election_timeout_min: options.election_timeout.min,
        election_timeout_max: options.election_timeout.max,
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

/// How the name service of the replica works.
pub(super) fn node_config(
    options: &NamesrvArgs,
    security: &ReplicaSecurity,
    remoting_advertise: &str,
) -> NodeConfig {
    let mut timings = options.timings;
    timings.election_timeout_max = options.election_timeout.max;
    let advertise = Some(remoting_advertise.to_owned());
    NodeConfig {
        node_id: options.node_id,
        cluster_name: options.cluster_id.clone(),
        timings,
        limits: options.limits,
        brake: options.brake,
        order_message_enable: options.order_messages,
        remoting: RemotingConfig {
            advertise,
            secrets_key_file: security.secrets_key_file.clone(),
            ..options.remoting.clone()
        },
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use base64::Engine as _;
    use base64::engine::general_purpose::STANDARD;

    use super::*;
    use crate::cli::fixtures::parse;

    fn options(more: &str) -> NamesrvArgs {
        parse(&format!("--node-id 2 --cluster-id c --data-dir d {more}"))
    }

    fn service_config(options: &NamesrvArgs, advertise: &str) -> NodeConfig {
        let security = options.security.load().expect("there are no files to read");
        node_config(options, &security, advertise)
    }

    #[test]
    fn the_defaults_fit_together() {
        let options = options("--peers 1=a:7876,2=b:7876,3=c:7876");
        let raft = raft_config(&options).expect("valid");
        assert_eq!(raft.http_advertise, "b:8876", "its own host as the peers know it");
        assert_eq!(raft.remoting_advertise, "b:9876");
        let node = service_config(&options, &raft.remoting_advertise);
        node.validate().expect("valid");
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
        ] {
            let config = raft_config(&options(more)).expect(more);
            assert_eq!([config.http_advertise, config.remoting_advertise], [http, remoting]);
        }
    }

    #[test]
    fn options_that_do_not_fit_together_are_refused() {
        for (more, named) in [
            ("--peers 2=a:1,2=b:1", "peers"),
            ("--peers 2=a:1 --heartbeat-interval 200ms", "heartbeat"),
            ("--join", "http-advertise"),
            ("--peers 2=0.0.0.0:1", "http-advertise"),
        ] {
            let said = raft_config(&options(more)).expect_err(more);
            assert!(said.contains(named), "{said}");
        }
        let mut config = service_config(&options("--peers 2=a:1 --brake-share 1.5"), "a:9876");
        assert!(config.validate().is_err());
        config.brake.share = 1.0;
        config.validate().expect("valid");
    }

    #[test]
    fn the_files_of_tls_are_judged_with_the_other_options() {
        check(&options("--peers 2=a:1")).expect("plain text");
        for (more, named) in [("--http-tls tls", "http-tls: "), ("--tls-dir /none", "tls-dir: ")] {
            let said = check(&options(&format!("--peers 2=a:1 {more}"))).expect_err(more);
            assert!(said.starts_with(named), "{said}");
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
        let remoting = service_config(&options(&line), "a:9876").remoting;
        assert_eq!(remoting.secrets_key_file.as_deref(), Some(file.path()));
        assert_eq!(remoting.trusted_networks.len(), 2);
    }

    #[test]
    fn short_ttls_for_tests_are_fine() {
        let short = options("--peers 2=a:1 --lease-ttl 100ms --scan-interval 5ms --first-scan 1ms");
        service_config(&short, "a:9876").validate().expect("valid");
    }
}
