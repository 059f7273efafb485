//! What a start would find out later, as far as it can be seen without changing anything. The service may start on
//! another machine or at another time, so most findings are warnings.

use std::collections::BTreeSet;
use std::path::Path;

use itertools::Itertools as _;
use rustix::fs::{Access, access};

use super::Verdict;
use crate::cli::Command;
use crate::lookup;
use crate::serve::namesrv::{self, HTTP_PORT, RAFT_DIR, REMOTING_PORT};
use crate::serve::{broker, ip_versions, replica_config};
use crate::units::{exact_duration, host_of, is_every_address, is_loopback, port_of};

/// Adds to the verdict what it finds for this service.
pub(super) async fn look(command: &mut Command, found: &mut Verdict) {
    let (data_dir, pid_file, journal) = match command {
        Command::Namesrv(options) => {
            of_replica(options, found).await;
            (&options.data_dir, &options.process.pid_file, &options.journal)
        }
        Command::Broker(options) => {
            of_broker(options, found).await;
            (&options.config.data_dir, &options.process.pid_file, &None)
        }
        _ => return,
    };
    if !found.is_open("data-dir") {
        found.warnings.extend(unwritable(data_dir).map(|why| format!("data-dir: {why}")));
    }
    for (option, file) in [("pid-file", pid_file), ("journal", journal)] {
        // A replica makes its data directory before it opens the journal.
        let is_made =
            |dir: &Path| dir.is_empty() || option == "journal" && data_dir.starts_with(dir);
        let dir = file.as_deref().and_then(Path::parent);
        let missing = dir.filter(|dir| !dir.is_dir() && !is_made(dir)).map(Path::display);
        found.warnings.extend(missing.map(|dir| format!("{option}: there is no directory {dir}")));
    }
}

async fn of_replica(options: &mut namesrv::NamesrvArgs, found: &mut Verdict) {
    let listens = [
        ("http-addr", &options.http_addr),
        ("peer-addr", &options.peer_addr),
        ("remoting-addr", &options.remoting_addr),
    ];
    check_ports(&listens, found);
    let is_known = !found.is_open("node-id");
    for peer in options.peers.iter().filter(|peer| !is_known || peer.id == options.node_id) {
        let (told, own) = (port_of(&peer.address), port_of(&options.peer_addr));
        if told != own {
            let id = peer.id;
            found.warnings.push(format!(
                "peers: the others call replica {id} at port {told}, and peer-addr listens on {own}"
            ));
        }
    }
    let is_listed = options.peers.iter().any(|peer| !is_known || peer.id == options.node_id);
    if !is_listed && !options.join && !options.data_dir.join(RAFT_DIR).exists() {
        let why = "peers: this replica has no entry, so it starts only if it has data already, or with --join";
        found.warnings.push(why.to_owned());
    }
    found.warnings.extend(replica_config::missing_secrets_key(options));
    let (mut listeners, own) = (replica_config::listeners(options), options.node_id);
    if is_known {
        found.warnings.extend(replica_config::certificate_doubts(options));
    } else {
        // The file may be that of any replica.
        for id in Vec::from_iter(options.peers.iter().map(|peer| peer.id)) {
            options.node_id = id;
            listeners.extend(replica_config::listeners(options));
        }
        if options.join {
            // A replica that joins usually has no entry in `peers`.
            let highest = options.peers.iter().map(|peer| peer.id).max();
            options.node_id = highest.map_or(own, |id| id.saturating_add(1));
            found.warnings.extend(replica_config::check(options).err());
        }
        options.node_id = own;
    }
    let missed = ip_versions::warnings(listeners).await.into_iter();
    // A warning begins with its option. One for each is enough, because the remedy is the same.
    found.warnings.extend(missed.unique_by(|text| text.split(':').next().map(str::to_owned)));
    let count = options.peers.len();
    if !options.join && count > 0 && count.is_multiple_of(2) {
        found.warnings.push(format!(
            "peers: {count} replicas survive no more failures than {} would: take an odd number",
            count - 1
        ));
    }
    // Brokers renew four times in a ttl. An election takes at most twice the longest election timeout.
    let election = 2 * options.election_timeout.end;
    if options.timings.lease_ttl / 4 < election {
        found.warnings.push(format!(
            "lease-ttl: {} is short beside an election, which may take {}: brokers that renew in \
             time may find no leader for it",
            exact_duration(options.timings.lease_ttl),
            exact_duration(election)
        ));
    }
    let mut named: Vec<_> = options.peers.iter().map(|peer| ("peers", &*peer.address)).collect();
    named.extend(options.http_advertise.as_deref().map(|at| ("http-advertise", at)));
    named.extend(options.remoting_advertise.as_deref().map(|at| ("remoting-advertise", at)));
    unresolved(named.into_iter().collect(), found).await;
}

async fn of_broker(options: &broker::BrokerArgs, found: &mut Verdict) {
    // If the addresses cannot be parsed, the check of the options has already reported that.
    let replicas = options.replicas().unwrap_or_default();
    let remoting = replicas.iter().filter(|replica| port_of(replica) == REMOTING_PORT.to_string());
    found.warnings.extend(remoting.map(|replica| {
        format!(
            "namesrv: {replica} has the port of RocketMQ's protocol; this broker speaks HTTP with \
             the name cluster, on port {HTTP_PORT} by default"
        )
    }));
    let config = &options.config;
    let ha_listen = config.replicate.and(config.ha_listen_address());
    let mut listens = vec![("listen", &config.listen)];
    listens.extend(ha_listen.as_ref().map(|at| ("ha-listen", at)));
    let below = port_of(&config.listen).parse::<u16>().ok().and_then(|port| port.checked_sub(2));
    let below = below.filter(|_| config.stock_slaves);
    let for_slaves = below.map(|port| format!("{}:{port}", host_of(&config.listen)));
    listens.extend(for_slaves.as_ref().map(|at| ("stock-slaves", at)));
    listens.extend(config.metrics_listen.as_ref().map(|at| ("metrics-listen", at)));
    check_ports(&listens, found);
    let advertised = config.advertise.as_ref().unwrap_or(&config.listen);
    if is_loopback(host_of(advertised)) && !replicas.iter().all(|to| is_loopback(host_of(to))) {
        found.warnings.push(format!("advertise: only this machine can reach {advertised}"));
    }
    found.warnings.extend(ip_versions::warnings(ip_versions::of_broker(config)).await);
    let names = replicas.iter().map(|replica| ("namesrv", &**replica));
    unresolved(names.chain([("advertise", &**advertised)]).collect(), found).await;
}

/// Finds the listeners whose port an earlier one takes.
fn check_ports(listens: &[(&str, &String)], found: &mut Verdict) {
    for (n, (option, address)) in listens.iter().enumerate() {
        let same = |(_, other): &&(&str, &String)| overlap(address, other);
        if let Some((other, _)) = listens[..n].iter().find(same) {
            found.problems.push(format!("{option}: {address} is taken by {other}"));
        }
    }
}

/// Would the second of two listeners find its port taken?
fn overlap(one: &str, other: &str) -> bool {
    let (host, other_host) = (host_of(one), host_of(other));
    let same_host = host == other_host || is_every_address(host) || is_every_address(other_host);
    same_host && port_of(one) == port_of(other) && port_of(one) != "0"
}

/// Looks up the hosts of addresses, all at once.
async fn unresolved<'a>(addresses: BTreeSet<(&'a str, &'a str)>, found: &mut Verdict) {
    let look = |(option, address): (&'a str, &'a str)| async move {
        let why = lookup::sockets_of(address).await.err()?;
        Some(format!("{option}: {} cannot be resolved here and now: {why}", host_of(address)))
    };
    let looked = futures_util::future::join_all(addresses.into_iter().map(look)).await;
    found.warnings.extend(looked.into_iter().flatten());
}

/// Why a directory cannot be written or made, by this user.
fn unwritable(dir: &Path) -> Option<String> {
    // `.` when a relative path has no more ancestors.
    let existing = dir.ancestors().find(|ancestor| ancestor.exists()).unwrap_or(Path::new("."));
    if !existing.is_dir() {
        return Some(format!("{} is no directory", existing.display()));
    }
    let why = access(existing, Access::WRITE_OK | Access::EXEC_OK).err()?;
    Some(format!("this user cannot write to {}: {why}", existing.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_directory_is_good_if_it_can_be_made() {
        let dir = tempfile::tempdir().expect("a directory");
        assert_eq!(unwritable(dir.path()), None);
        assert_eq!(unwritable(&dir.path().join("a/b")), None);
        assert_eq!(unwritable(Path::new("relative/data")), None);
        let file = dir.path().join("file");
        std::fs::write(&file, "").expect("a file");
        for below in [file.clone(), file.join("data")] {
            assert!(unwritable(&below).expect("no directory").contains("is no directory"));
        }
        assert!(!dir.path().join("a").exists(), "nothing is made");
    }

    #[test]
    fn listeners_overlap_on_the_same_port_of_a_common_address() {
        assert!(overlap("0.0.0.0:1", "10.0.0.1:1") && overlap("10.0.0.1:1", "0.0.0.0:1"));
        assert!(overlap("h:1", "h:1"));
        assert!(!overlap("h:1", "h:2") && !overlap("h:1", "i:1") && !overlap("h:0", "h:0"));
    }
}
