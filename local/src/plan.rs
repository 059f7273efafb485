//! How the processes of a cluster are started: where each replica listens, and which member it is. Pure.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;

use crate::log::LogOutput;
use crate::ports::Ports;

/// Options of a command, without the leading dashes.
pub type CommandOptions = BTreeMap<String, String>;

/// The options with these names and values.
pub fn options<const N: usize>(options: [(&str, impl Into<String>); N]) -> CommandOptions {
    options.map(|(name, value)| (name.to_owned(), value.into())).into()
}

/// The options with which a broker works on a disk that is full of other things.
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
    /// Where it listens for its peers, if a proxy is in between.
    pub peer_listen: Option<SocketAddr>,
    /// Which member it is.
    pub membership: Membership,
    /// The prefix of its command, such as `ip netns exec NAME`.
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
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, derive_more::From)]
#[from(&str)]
pub struct ProcessName(pub(crate) String);

impl From<u64> for ProcessName {
    fn from(replica: u64) -> ProcessName {
        ProcessName(replica_name(replica))
    }
}

/// The name of a replica's process, data directory and log.
pub fn replica_name(id: u64) -> String {
    format!("namesrv-{id}")
}

/// `command --name value …`
pub(crate) fn arguments(command: &str, options: CommandOptions) -> Vec<String> {
    let options = options.into_iter().flat_map(|(name, value)| [format!("--{name}"), value]);
    std::iter::once(command.to_owned()).chain(options).collect()
}
