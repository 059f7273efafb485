//! How the processes of a cluster are started: where each replica listens, which member it is, and its arguments.
//! Pure.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::path::Path;

use crate::log::LogOutput;
use crate::ports::Ports;

/// Options of a command, without the leading dashes.
pub type CommandOptions = BTreeMap<String, String>;

/// The options with these names and values.
pub fn options<const N: usize>(options: [(&str, impl Into<String>); N]) -> CommandOptions {
    options.map(|(name, value)| (name.to_owned(), value.into())).into()
}

/// The options with which a broker works on a disk that is full of other things.
#[must_use]
pub fn on_any_disk() -> CommandOptions {
    options([("disk-clean-above", "1"), ("disk-refuse-above", "1")])
}

/// Which member of the cluster a replica is when it starts.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Membership {
    /// It bootstraps the cluster together with the others of this kind. Every replica's `--peers` names it.
    #[default]
    Bootstrapping,
    /// It starts empty with `--join`, and an operator adds it.
    Joining,
    /// It was added before. It is started without `--join`, and no `--peers` names it.
    Joined,
}

/// How a replica is started.
#[derive(Debug, Clone)]
pub struct ReplicaPlan {
    /// Where it serves HTTP.
    pub http: SocketAddr,
    /// Where it serves RocketMQ's protocol.
    pub remoting: SocketAddr,
    /// Where its peers reach it.
    pub peer: SocketAddr,
    /// Where it listens for its peers, if a proxy stands between.
    pub peer_listen: Option<SocketAddr>,
    /// Which member it is.
    pub membership: Membership,
    /// Words before its command, such as `ip netns exec NAME`.
    pub launcher: Vec<String>,
    /// Its own options. They replace those that the cluster gives it.
    pub options: CommandOptions,
    /// Its environment variables.
    pub environment: BTreeMap<String, String>,
    /// Where it writes its log.
    pub output: LogOutput,
}

impl ReplicaPlan {
    /// A bootstrapping replica that listens on these addresses.
    #[must_use]
    pub fn new(http: SocketAddr, remoting: SocketAddr, peer: SocketAddr) -> ReplicaPlan {
        ReplicaPlan {
            http,
            remoting,
            peer,
            peer_listen: None,
            membership: Membership::Bootstrapping,
            launcher: Vec::new(),
            options: CommandOptions::new(),
            environment: BTreeMap::new(),
            output: LogOutput::File,
        }
    }

    /// A bootstrapping replica on three free ports of loopback.
    pub fn on_loopback(ports: &mut Ports) -> io::Result<ReplicaPlan> {
        Ok(ReplicaPlan::new(ports.take()?, ports.take()?, ports.take()?))
    }
}

/// Names one process: a replica by its number, a broker by its name.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct ProcessName(pub(crate) String);

impl From<u64> for ProcessName {
    fn from(replica: u64) -> ProcessName {
        ProcessName(replica_name(replica))
    }
}

impl From<&str> for ProcessName {
    fn from(broker: &str) -> ProcessName {
        ProcessName(broker.to_owned())
    }
}

/// The name of a replica's process, data directory and log.
#[must_use]
pub fn replica_name(id: u64) -> String {
    format!("namesrv-{id}")
}

/// The arguments of replica `id`. `cluster` are the options of all replicas.
pub(crate) fn replica_args(
    id: u64,
    replicas: &BTreeMap<u64, ReplicaPlan>,
    replica: &ReplicaPlan,
    data_dir: &Path,
    cluster: &CommandOptions,
) -> Vec<String> {
    let is_named = |other: u64, plan: &ReplicaPlan| match plan.membership {
        Membership::Bootstrapping => true,
        Membership::Joining => other == id,
        Membership::Joined => false,
    };
    let peers = replicas.iter().filter(|(other, plan)| is_named(**other, plan));
    let peers: Vec<String> = peers.map(|(id, plan)| format!("{id}={}", plan.peer)).collect();
    let mut own = options([
        ("node-id", id.to_string()),
        ("data-dir", data_dir.display().to_string()),
        ("http-addr", replica.http.to_string()),
        ("remoting-addr", replica.remoting.to_string()),
        ("peer-addr", replica.peer_listen.unwrap_or(replica.peer).to_string()),
        ("peers", peers.join(",")),
    ]);
    own.extend(cluster.clone());
    own.extend(replica.options.clone());
    let mut args = arguments("namesrv", own);
    if replica.membership == Membership::Joining {
        args.push("--join".to_owned());
    }
    args
}

/// `command --name value …`
pub(crate) fn arguments(command: &str, options: CommandOptions) -> Vec<String> {
    let options = options.into_iter().flat_map(|(name, value)| [format!("--{name}"), value]);
    std::iter::once(command.to_owned()).chain(options).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn peers_are_told_who_bootstraps_and_who_joins_is_told_of_itself() {
        let address = |port: u16| SocketAddr::from(([127, 0, 0, 1], port));
        let memberships = [Membership::Bootstrapping, Membership::Joining, Membership::Joined];
        let replicas: BTreeMap<u64, ReplicaPlan> = (1..=3)
            .zip(memberships)
            .map(|(id, membership)| {
                let plan = ReplicaPlan::new(address(80), address(90), address(id));
                (id.into(), ReplicaPlan { membership, ..plan })
            })
            .collect();
        let cluster = options([("lease-ttl", "1s")]);
        let args = |id| replica_args(id, &replicas, &replicas[&id], Path::new("data"), &cluster);
        let peers = |id| args(id).iter().skip_while(|arg| *arg != "--peers").nth(1).cloned();
        assert_eq!(peers(1).as_deref(), Some("1=127.0.0.1:1"));
        assert_eq!(peers(2).as_deref(), Some("1=127.0.0.1:1,2=127.0.0.1:2"));
        assert_eq!(peers(3).as_deref(), Some("1=127.0.0.1:1"));
        let joins = [1, 2, 3].map(|id| args(id).contains(&"--join".to_owned()));
        assert_eq!(joins, [false, true, false]);
        assert!(args(1).windows(2).any(|pair| pair == ["--lease-ttl", "1s"]));
    }
}
