//! The JSON forms of a route. RocketMQ's clients do not all read the same JSON. And an answer may show a slave in place
//! of a missing master (an *acting master*), although the tables still list it as a slave.

use bytes::Bytes;
use signpost_remoting::body::json;
use signpost_remoting::perm::WRITE;

use crate::routes::{BrokerData, RouteView};

/// The brokers of a group look each other up through topics with this prefix. These routes show no acting master.
const SYNC_MEMBER_PREFIX: &str = "rmq_sys_SYNC_BROKER_MEMBER_";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct RouteForm {
    /// Whether integer keys are unquoted, as in stock name servers' answers to clients before 4.9.4. Otherwise the form
    /// is standard JSON.
    pub(crate) legacy: bool,
    /// If a group has no master, its slave with the lowest id is shown under the master's id 0 (the acting master).
    pub(crate) acting_master: bool,
}

impl RouteForm {
    /// What the tables hold, in standard JSON: the form of HTTP.
    pub(crate) const PLAIN: Self = Self { legacy: false, acting_master: false };
}

/// Writes a route. The bytes take no more memory than their length, because the cache keeps them and counts that.
pub(crate) fn encode(topic: &str, mut route: RouteView, form: RouteForm) -> Bytes {
    if form.acting_master {
        show_acting_masters(topic, &mut route);
    }
    let json = if form.legacy {
        route.make_legacy_form();
        json::legacy(&route)
    } else {
        json::standard(&route)
    };
    // Shrinking the vector would not free the memory: the allocator keeps a block that is at least half full.
    Bytes::copy_from_slice(&json)
}

/// Shows a group's slave with the lowest id as its master (id 0), so that clients that need a master find a broker.
/// This applies to each group that has no master, has `enable_acting_master` set, and whose queues are not writable.
/// Only `route` changes, not the tables (RocketMQ 5.3.3 `RouteInfoManager.pickupTopicRouteData`).
pub(crate) fn show_acting_masters(topic: &str, route: &mut RouteView) {
    if topic.starts_with(SYNC_MEMBER_PREFIX) {
        return;
    }
    let RouteView { broker_datas, queue_datas, .. } = route;
    let may_act = |broker: &&mut BrokerData| broker.enable_acting_master == Some(true);
    for broker in broker_datas.iter_mut().filter(may_act) {
        let queue = queue_datas.iter().find(|queue| queue.broker_name == broker.broker_name);
        if queue.is_some_and(|queue| queue.perm & WRITE == 0)
            && !broker.broker_addrs.contains_key(&0)
            && let Some((_smallest, address)) = broker.broker_addrs.pop_first()
        {
            broker.broker_addrs.insert(0, address);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fake_log::registration;
    use crate::routes::RouteTables;
    use crate::routes::command::RouteCommand;

    #[test]
    fn an_encoded_route_has_no_spare_capacity() {
        let mut tables = RouteTables::new();
        tables.apply(1, RouteCommand::Register(registration("broker-a", 1, &["orders"])));
        for legacy in [false, true] {
            let route = tables.route("orders", false).expect("registered");
            let bytes = encode("orders", route, RouteForm { legacy, acting_master: false });
            let bytes = bytes.try_into_mut().expect("the only reference");
            assert_eq!(bytes.capacity(), bytes.len());
        }
    }
}
