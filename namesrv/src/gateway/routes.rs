//! The route of a topic (105). Sources: RocketMQ 5.3.3 `ClientRequestProcessor`, `ZoneRouteRPCHook`.

use std::sync::Arc;

use bytes::Bytes;
use signpost_remoting::body::{STANDARD_JSON_VERSION, json};
use signpost_remoting::{Ready, RemotingCommand};

use super::reading::Needed;
use super::{Handled, Shared, done, failed, is_true};
use crate::errors::{Missing, ServiceError};
use crate::machine::View;
use crate::reads::RouteForm;
use crate::reads::forms::show_acting_masters;
use crate::routes::RouteView;

/// The field by which a client asks for the brokers of one zone only.
const ZONE_MODE: &str = "__ZONE_MODE";
const ZONE_NAME: &str = "__ZONE_NAME";

/// The fast path for nearly all requests: the route of a topic that exists, if the answer may come from this
/// replica's tables, and the sender surely may read.
pub(super) fn ready<'s>(shared: &'s Shared, request: &RemotingCommand) -> Option<Ready<'s>> {
    if !shared.answers_locally() || request.body.len() > shared.service.config.limits.body_bytes {
        return None;
    }
    let look = |view: &View| match shared.surely_may_read(view.tables.access(), request) {
        true => found(shared, request, view),
        false => None,
    };
    let body = shared.service.reads().with_local_view(look).ok().flatten()?;
    Some(Ready { answer: &shared.found_locally, body })
}

/// Handles GET_ROUTEINFO_BY_TOPIC (105).
pub(super) fn route(shared: &Arc<Shared>, request: RemotingCommand) -> Handled {
    let topic = topic_of(&request).to_owned();
    shared.read(Needed::Topic(topic), move |shared, view| {
        if let Some(body) = found(shared, &request, view) {
            return done().with_body(body);
        }
        let topic = topic_of(&request).to_owned();
        let modified = view.tables.absent_modified(&topic);
        failed(&ServiceError::NotFound(Missing::Topic { topic, modified }))
    })
}

fn topic_of(request: &RemotingCommand) -> &str {
    // Stock name servers say "null" if there is no topic. A typed header would copy the name, and this is the
    // most frequent request.
    request.ext.get("topic").unwrap_or("null")
}

/// The route in the form that the client reads, if the topic exists.
fn found(shared: &Shared, request: &RemotingCommand, view: &View) -> Option<Bytes> {
    let topic = topic_of(request);
    let acting_master = shared.config.support_acting_master;
    let Some(zone) = zone_of(request) else {
        let form = RouteForm { legacy: !reads_standard_json(request), acting_master };
        return shared.service.reads().route_in(view, topic, form);
    };
    let mut route = view.tables.route(topic, shared.service.config.order_message_enable)?;
    if acting_master {
        show_acting_masters(topic, &mut route);
    }
    keep_zone(&mut route, zone);
    Some(json::legacy(&route).into())
}

/// Whether the client reads standard JSON: since 4.9.4 all do, and before that those that say so.
fn reads_standard_json(request: &RemotingCommand) -> bool {
    request.version >= STANDARD_JSON_VERSION || is_true(&request.ext, "acceptStandardJsonOnly")
}

fn zone_of(request: &RemotingCommand) -> Option<&str> {
    let named = request.ext.get(ZONE_NAME).filter(|zone| !zone.trim().is_empty());
    named.filter(|_| is_true(&request.ext, ZONE_MODE))
}

/// The characters of a name without their case. RocketMQ ignores the case of zones, also outside ASCII.
fn folded(name: &str) -> impl Iterator<Item = char> {
    name.chars().flat_map(char::to_lowercase)
}

/// Keeps the brokers of this zone, and groups that have lost their master.
fn keep_zone(route: &mut RouteView, zone: &str) {
    let RouteView { broker_datas, filter_server_table, queue_datas, .. } = route;
    let of_other_zones = broker_datas.extract_if(.., |broker| {
        let is_of_zone = broker.zone_name.as_deref().is_some_and(|of| folded(of).eq(folded(zone)));
        !is_of_zone && broker.broker_addrs.contains_key(&0)
    });
    for broker in of_other_zones {
        queue_datas.retain(|queue| queue.broker_name != broker.broker_name);
        for address in broker.broker_addrs.values() {
            filter_server_table.remove(address);
        }
    }
}
