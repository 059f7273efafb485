//! Lists all brokers and clusters. Every broker of 5.x asks for them every 5 s, so the answer is encoded once
//! after each change, and not for each request. Source: RocketMQ 5.3.3 `RouteInfoManager.getAllClusterInfo`.

use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;
use signpost_remoting::RemotingCommand;
use signpost_remoting::body::{BrokerData, ClusterInfo, STANDARD_JSON_VERSION, Table, json};

use super::reading::Needed::NoTopic;
use super::{Handled, Shared, done};
use crate::routes::{BrokerRow, KnownBrokers, Name, RouteTables, Slot};

/// The answers for the brokers that were registered at the last request.
#[derive(Default)]
pub(super) struct ClusterInfoCache(Mutex<Option<CachedAnswers>>);

struct CachedAnswers {
    of: KnownBrokers,
    /// Two answers: clients before 4.9.4 may not know the fields of acting masters.
    answers: [Option<Bytes>; 2],
}

/// Handles GET_BROKER_CLUSTER_INFO (106). Integer keys have no quotes for any client version, as on stock name servers.
pub(super) fn answer(shared: &Arc<Shared>, request: RemotingCommand) -> Handled {
    let is_legacy = request.version < STANDARD_JSON_VERSION;
    shared.read(NoTopic, move |shared, view| {
        done().with_body(shared.cluster_info.answer(&view.tables, is_legacy))
    })
}

impl ClusterInfoCache {
    /// Requests that arrive while an answer is written wait for it, which is faster than writing it again.
    fn answer(&self, tables: &RouteTables, is_legacy: bool) -> Bytes {
        let mut written = self.0.lock();
        written.take_if(|written| !tables.has_same_brokers(&written.of));
        let unwritten = || CachedAnswers { of: tables.known_brokers(), answers: [None, None] };
        let answer = &mut written.get_or_insert_with(unwritten).answers[usize::from(is_legacy)];
        answer.get_or_insert_with(|| write(tables, is_legacy).into()).clone()
    }
}

fn write(tables: &RouteTables, is_legacy: bool) -> Vec<u8> {
    let broker =
        |(name, row): (&Name, &Arc<BrokerRow>)| (name.to_string(), group(name, row, is_legacy));
    let info = ClusterInfo {
        broker_addr_table: tables.brokers().map(broker).collect(),
        cluster_addr_table: tables
            .clusters()
            .map(|(cluster, names)| (cluster.to_string(), names.map(|n| n.to_string()).collect()))
            .collect(),
    };
    json::legacy(&info)
}

fn group(name: &Name, row: &BrokerRow, is_legacy: bool) -> BrokerData {
    BrokerData {
        broker_addrs: addresses_of(row),
        broker_name: name.to_string(),
        cluster: row.cluster.to_string(),
        enable_acting_master: Some(row.enable_acting_master)
            .filter(|may_act| *may_act || !is_legacy),
        zone_name: row.zone.as_ref().map(ToString::to_string),
    }
}

/// The addresses of a broker name, by broker id as it is on the wire.
pub(super) fn addresses_of(row: &BrokerRow) -> Table<i64, String> {
    let address = |(id, slot): (&u64, &Slot)| (id.cast_signed(), slot.address.to_string());
    row.addresses.iter().map(address).collect()
}

#[cfg(test)]
mod tests {
    use std::mem::ManuallyDrop;

    use super::*;
    use crate::fake_log::{Scene, put_kv, registration};
    use crate::routes::command::RouteCommand;

    #[tokio::test]
    async fn it_is_written_once_for_each_change_of_brokers() {
        let (cache, scene) = (ClusterInfoCache::default(), Scene::new());
        // The same memory means that the answer was not written again. Answers are leaked, so that no address is reused.
        let ask = |is_legacy| ManuallyDrop::new(cache.answer(&scene.tables(), is_legacy)).as_ptr();
        let empty = ask(false);
        assert_eq!(ask(false), empty);
        scene.log.apply(RouteCommand::Register(registration("a", 1, &["T"])));
        let (one, former) = (ask(false), ask(true));
        assert_ne!(one, former);
        scene.log.apply(put_kv("N", "K", "V"));
        assert_eq!((ask(false), ask(true)), (one, former), "no broker has changed");
        scene.log.apply(RouteCommand::Register(registration("b", 1, &["T"])));
        let text = cache.answer(&scene.tables(), false);
        assert!(String::from_utf8_lossy(&text).contains("b:10911"), "{text:?}");
    }
}
