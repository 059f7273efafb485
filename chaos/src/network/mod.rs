//! The network between the replicas, and what can be done to it. Clients reach every replica all the
//! time, because the answers of a replica that is cut off are what must be judged.
//!
//! | module | holds |
//! | --- | --- |
//! | [`shapes`] | which links a fault concerns (pure) |
//! | [`namespaces`] | each replica in a network namespace of its own; packets dropped by nftables |
//! | `proxy` | without privileges: a proxy in front of each replica's peer port |

pub mod namespaces;
mod proxy;
pub mod shapes;

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use signpost_local::Error;
use signpost_local::plan::ReplicaPlan;
use signpost_raft::machine::NodeId;

use self::namespaces::Namespaces;
use self::proxy::Proxies;
use crate::scenario::{NetworkKind, RunRequest};

/// This percentage of packets are lost on a lossy link.
const LOSS_PERCENT: u64 = 25;

/// One direction between two replicas.
pub type Link = (NodeId, NodeId);

/// What is wrong with a link.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Trouble {
    /// Nothing arrives.
    Cut,
    /// [`LOSS_PERCENT`] of packets are lost. Proxies, which see no packets, hold data up now and then.
    Lossy,
    /// Data is delayed by 40 ms each way.
    Far,
    /// Data moves slowly. Proxies delay it. Namespaces delay it where the kernel can, and limit the bandwidth otherwise.
    Slow,
}

/// The links that do not work as usual.
type Troubles = BTreeMap<Link, Trouble>;

#[derive(Debug)]
pub(crate) enum Network {
    Namespaces(Namespaces),
    Proxies(Proxies),
}

impl Network {
    /// Makes the network of a run, without replicas.
    pub(crate) async fn create(request: &RunRequest) -> Result<Network, Error> {
        let round_trip = Duration::from_millis(request.scenario.round_trip_ms);
        match request.scenario.network {
            NetworkKind::Auto | NetworkKind::Namespaces if request.inside => {
                Ok(Network::Namespaces(Namespaces::create().await?))
            }
            NetworkKind::Namespaces => Err(Error::new(
                "this machine does not allow network namespaces: run as root with iproute2 and \
                 nftables installed, or with the network `proxies`",
            )),
            NetworkKind::Auto | NetworkKind::Proxies => {
                Ok(Network::Proxies(Proxies::new(round_trip)))
            }
        }
    }

    /// Connects a new replica, and returns where it listens and what starts it there.
    pub(crate) async fn add(&self, id: NodeId) -> Result<ReplicaPlan, Error> {
        match self {
            Network::Namespaces(namespaces) => namespaces.add(id).await,
            Network::Proxies(proxies) => {
                let plan = ReplicaPlan::on_loopback(&mut proxies.ports.lock())?;
                Ok(ReplicaPlan { peer_listen: Some(self.own_address()?), ..plan })
            }
        }
    }

    /// Gives a replica ports that it never had before.
    pub(crate) async fn moved(&self, id: NodeId, old: ReplicaPlan) -> Result<ReplicaPlan, Error> {
        let next = |at: SocketAddr| SocketAddr::new(at.ip(), at.port().saturating_add(1));
        let new = match self {
            Network::Namespaces(_) => {
                ReplicaPlan::new(next(old.http), next(old.remoting), next(old.peer))
            }
            Network::Proxies(_) => self.add(id).await?,
        };
        let ReplicaPlan { http, remoting, peer, peer_listen, .. } = new;
        Ok(ReplicaPlan { http, remoting, peer, peer_listen, ..old })
    }

    /// Lets the peers of a replica that starts reach it.
    pub(crate) async fn open(&self, id: NodeId, plan: &ReplicaPlan) -> Result<(), Error> {
        if let Network::Proxies(proxies) = self {
            proxies.open(id, plan).await?;
        }
        Ok(())
    }

    /// Refuses connections from the peers of a replica that has ended, as its own port does.
    pub(crate) async fn close(&self, id: NodeId) {
        if let Network::Proxies(proxies) = self {
            proxies.close(id).await;
        }
    }

    /// An address at which this process may serve, as the replicas see it.
    pub(crate) fn own_address(&self) -> Result<SocketAddr, Error> {
        match self {
            Network::Namespaces(made) => Ok((namespaces::HUB, made.next_port()).into()),
            Network::Proxies(proxies) => Ok(proxies.ports.lock().take()?),
        }
    }

    /// The network that all processes of the run are in, and nobody else.
    pub(crate) fn range(&self) -> &'static str {
        match self {
            Network::Namespaces(_) => namespaces::RANGE,
            Network::Proxies(_) => "127.0.0.0/8",
        }
    }

    /// The host that a load balancer's connections come from.
    pub(crate) fn balancer_host(&self) -> IpAddr {
        match self {
            Network::Namespaces(_) => namespaces::BALANCER.into(),
            Network::Proxies(_) => [127, 0, 0, 2].into(),
        }
    }

    /// From now on these links have this trouble, and all others work normally.
    pub(crate) async fn set(&self, links: &[Link], trouble: Trouble) -> Result<(), Error> {
        let troubles = links.iter().map(|link| (*link, trouble)).collect();
        match self {
            Network::Namespaces(namespaces) => namespaces.set(troubles).await?,
            Network::Proxies(proxies) => drop(proxies.links.troubles.send_replace(troubles)),
        }
        Ok(())
    }

    /// A description for the report.
    pub(crate) fn name(&self) -> &'static str {
        match self {
            Network::Namespaces(_) => "network namespaces with nftables",
            Network::Proxies(_) => "proxies before the peers' ports",
        }
    }
}
