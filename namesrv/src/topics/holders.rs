//! The brokers that a change of a topic concerns, and whether replicas may call them.
//!
//! Replicas call a broker only where they may dial it (`liveness/address.rs`). A registration can claim any address,
//! and nobody may make a replica talk to other hosts.

use std::collections::{BTreeSet, HashMap};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use signpost_api::OBSERVER_PREFIX;
use signpost_remoting::message::has_legal_characters;
use tokio::time::Instant;

use super::pending::Todos;
use crate::liveness::address::socket_of;
use crate::liveness::evidence::Probe;
use crate::routes::command::{BrokerKey, BrokerName, Protocol, Topic};
use crate::routes::{Registration, RouteTables};
use crate::service::NameService;

/// How long another replica has to say whether it may dial a broker.
const PATIENCE: Duration = Duration::from_millis(300);
/// The largest number of absent brokers for which a deletion is kept pending.
const AWAY_MAX: usize = 256;

pub(super) type StockBrokers = HashMap<SocketAddr, Arc<Registration>>;

/// How a broker can be told of a change.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Reach {
    /// The replicas may call it at this address.
    Calls(SocketAddr),
    /// The replicas may not call it, for this reason. It has registered over HTTP: an embedded broker asks what to do.
    Asks(String),
    /// The replicas may not call it, for this reason, and it does not ask.
    Closed(String),
    /// It has no master now.
    Away,
}

/// The brokers that may have this topic: those in its route, and those that have registered it.
pub(super) fn holders(tables: &RouteTables, topic: &Topic) -> BTreeSet<BrokerName> {
    let row = tables.topic(topic);
    let routed = row.into_iter().flat_map(|row| &row.queues).map(|(name, _)| name.to_string());
    let lists = tables.registrations().filter(|live| live.content.get(topic).is_some());
    routed.chain(lists.map(|live| live.key.name.clone())).collect()
}

/// Whether the master of this name has registered the topic.
pub(super) fn master_has(tables: &RouteTables, name: &str, topic: &str) -> bool {
    tables.live_master(name).is_some_and(|master| master.content.get(topic).is_some())
}

/// Like [`master_has`], for an embedded broker only. Unlike a registration by hand, it has a system topic of its own name.
pub(super) fn embedded_master_has(tables: &RouteTables, name: &str, topic: &str) -> bool {
    let is_http = tables.live_master(name).is_some_and(|master| master.protocol == Protocol::Http);
    is_http && master_has(tables, name, name) && master_has(tables, name, topic)
}

/// The brokers in a topic's route, of one cluster or of all: the embedded ones that still have the topic, and the others.
pub(crate) fn routed_brokers(
    tables: &RouteTables,
    topic: &str,
    cluster: Option<&str>,
) -> (Vec<BrokerName>, Vec<BrokerName>) {
    // Brokers never delete a system topic, so deleting its route is the only way to hide it.
    let is_system = tables.is_system_topic(topic);
    let keeps = |name: &str| !is_system && embedded_master_has(tables, name, topic);
    let queues = tables.topic(topic).into_iter().flat_map(|row| &row.queues);
    queues
        .map(|(name, _)| name.to_string())
        .filter(|name| cluster.is_none_or(|cluster| tables.is_in_cluster(cluster, name)))
        .partition(|name| keeps(name))
}

/// The brokers that a deletion is for: those that may have the topic or wait for a change of it, and the last
/// [`AWAY_MAX`] masters that have left. Nobody knows which topics the latter have.
pub(crate) fn told_of_deletion(
    tables: &RouteTables,
    topic: &Topic,
    pending: &Todos,
) -> (BTreeSet<BrokerName>, BTreeSet<BrokerName>) {
    let mut names = holders(tables, topic);
    if !has_legal_characters(topic) {
        // `REGISTER_TOPIC_IN_NAMESRV` can route such a name to a broker that cannot have it, and that would never confirm
        // its deletion.
        names.retain(|name| {
            tables.registrations_of(name).any(|live| live.content.get(topic).is_some())
        });
    }
    let is_away = |name: &&BrokerName| tables.live_master(name).is_none();
    // An absent broker that only waits for an earlier deletion needs no second one.
    let waiting = pending.keys().filter(|name| !is_away(name) || pending[*name].put.is_some());
    names.extend(waiting.cloned());
    let away = tables.gone_masters().filter(|name| !name.starts_with(OBSERVER_PREFIX));
    let away = away.filter(is_away).take(AWAY_MAX);
    // A stock broker refuses to delete a topic with illegal characters. No broker deletes the topic of its own name.
    let may_have_it = |name: &BrokerName| has_legal_characters(topic) && name != topic;
    let away = away.filter(|name| !names.is_empty() && !names.contains(*name) && may_have_it(name));
    let away = away.cloned().collect();
    (names, away)
}

impl NameService {
    /// How the master of this name can be told of a change.
    pub(super) async fn reach(&self, tables: &RouteTables, name: &str) -> Reach {
        let Some(master) = tables.live_master(name) else { return Reach::Away };
        let address = &master.address;
        let why = match socket_of(address) {
            None => format!(
                "{address} has a host name or is link-local, and replicas call no such address"
            ),
            Some(socket) if !self.is_one_host(socket.ip()) => {
                format!("{address} is another host to each replica")
            }
            Some(socket) if self.may_call(master, socket).await => return Reach::Calls(socket),
            Some(_) => format!(
                "replicas may not call {address}: no connection from there is known, and --probe-networks \
                 does not name it. If it has only just registered, try again in a few seconds"
            ),
        };
        match master.protocol {
            Protocol::Http => Reach::Asks(why),
            Protocol::Remoting => Reach::Closed(why),
        }
    }

    /// For each address that replicas may call, the stock broker that has registered it last. A stock broker executes a
    /// call whatever broker it is meant for, so it must not get the calls for a dead broker that had its address.
    pub(super) fn stock_brokers_by_address(&self, tables: &RouteTables) -> StockBrokers {
        let stock = tables.registrations().filter(|live| live.protocol == Protocol::Remoting);
        let mut stock: Vec<_> = stock.collect();
        stock.sort_unstable_by_key(|live| live.epoch);
        let callable = |live: &Arc<Registration>| {
            let socket = socket_of(&live.address)?;
            self.liveness.may_dial(&live.key, socket.ip()).then(|| (socket, Arc::clone(live)))
        };
        stock.into_iter().filter_map(callable).collect()
    }

    /// Whether this replica, or another one, has a reason to believe that the broker itself is at this address.
    async fn may_call(&self, master: &Registration, socket: SocketAddr) -> bool {
        let key = BrokerKey::clone(&master.key);
        if self.liveness.may_dial(&key, socket.ip()) {
            return true;
        }
        if master.protocol == Protocol::Remoting {
            // The replicas tell each other of the connections of stock brokers all the time.
            return false;
        }
        let deadline = Instant::now() + PATIENCE;
        let probe = [Probe { key: key.clone(), epoch: master.epoch, allowed_host: None }];
        let asked =
            self.other_members().into_iter().map(|id| self.ask_to_probe(id, &probe, deadline));
        let mut answers = join_all(asked).await.into_iter().flatten().flatten();
        let may_call =
            answers.any(|probed| probed.dialled.is_some_and(|(host, _)| host == socket.ip()));
        if may_call {
            self.record_broker_host(&key, Some(socket.ip()));
        }
        may_call
    }
}
