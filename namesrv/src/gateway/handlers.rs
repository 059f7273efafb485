//! Which function answers which request code, and who may send it. A code without a role does not compile.

use std::sync::Arc;

use signpost_remoting::namesrv::HeaderError;
use signpost_remoting::{Connection, RemotingCommand, Reply, request as code};

use self::BrokersNamed::{InElection, InHeader, InRoute, WithoutCluster};
use self::RequestHandler::{Admin, Broker, Reader, Tables};
use super::reading::Needed::{self, AllTopics, NoTopic};
use super::registration::renewals;
use super::{
    Admitted, Handled, Shared, admin, cluster_info, controller, is_true, kv, lists, registration,
    routes,
};
use crate::access::Need;
use crate::errors::ServiceError;
use crate::routes::RouteTables;

/// Who may send the requests with one code, and the function that answers them.
pub(super) enum RequestHandler {
    /// Whoever may read.
    Reader(fn(&Arc<Shared>, RemotingCommand) -> Handled),
    /// Whoever may read, and the answer needs nothing but the tables.
    Tables(Needed, fn(&RouteTables, &RemotingCommand) -> RemotingCommand),
    /// Whoever may speak for all brokers that the request names.
    Broker(BrokersNamed, fn(Admitted<'_>) -> Handled),
    /// Administrators.
    Admin(fn(Admitted<'_>) -> Handled),
}

/// Where a request names the brokers that it speaks for.
pub(super) enum BrokersNamed {
    /// The header has the cluster and the name.
    InHeader,
    /// The header has the name alone.
    WithoutCluster,
    /// Like `InHeader`. A broker may ask for a master, but only an administrator may choose one.
    InElection,
    /// The body is a route with queues on these brokers.
    InRoute,
}

/// Who may send requests with this code, and what answers them. `None` means that a name server does not serve it.
pub(super) fn handler_of(code: i32) -> Option<RequestHandler> {
    Some(match code {
        code::GET_ROUTEINFO_BY_TOPIC => Reader(routes::route),
        code::GET_BROKER_CLUSTER_INFO => Reader(cluster_info::answer),
        code::GET_BROKER_MEMBER_GROUP => Tables(NoTopic, lists::member_group),
        code::GET_ALL_TOPIC_LIST_FROM_NAMESERVER => Tables(AllTopics, lists::all_topics),
        code::GET_TOPICS_BY_CLUSTER => Tables(AllTopics, lists::topics_of_cluster),
        code::GET_SYSTEM_TOPIC_LIST_FROM_NS => Tables(NoTopic, lists::system_topics),
        code::GET_UNIT_TOPIC_LIST => Tables(AllTopics, lists::unit_topics),
        code::GET_HAS_UNIT_SUB_TOPIC_LIST => Tables(AllTopics, lists::unit_topics),
        code::GET_HAS_UNIT_SUB_UNUNIT_TOPIC_LIST => Tables(AllTopics, lists::unit_topics),
        code::GET_KV_CONFIG => Tables(NoTopic, kv::get),
        code::GET_KVLIST_BY_NAMESPACE => Tables(NoTopic, kv::namespace),
        code::GET_NAMESRV_CONFIG => Reader(admin::config),

        code::REGISTER_BROKER => Broker(InHeader, registration::register),
        code::UNREGISTER_BROKER => Broker(InHeader, registration::unregister),
        code::BROKER_HEARTBEAT => Broker(InHeader, heartbeat),
        code::QUERY_DATA_VERSION => Broker(InHeader, renewals::query_version),
        code::REGISTER_TOPIC_IN_NAMESRV => Broker(InRoute, admin::put_topic),

        code::PUT_KV_CONFIG => Admin(kv::put),
        code::DELETE_KV_CONFIG => Admin(kv::delete),
        code::WIPE_WRITE_PERM_OF_BROKER => Admin(admin::set_write_permission),
        code::ADD_WRITE_PERM_OF_BROKER => Admin(admin::set_write_permission),
        code::DELETE_TOPIC_IN_NAMESRV => Admin(admin::delete_topic),
        code::UPDATE_NAMESRV_CONFIG => Admin(admin::update_config),

        code::CONTROLLER_GET_REPLICA_INFO => Reader(controller::replica_info),
        code::CONTROLLER_GET_METADATA_INFO => Reader(controller::controller_info),
        code::CONTROLLER_GET_SYNC_STATE_DATA => Reader(controller::in_sync_data),
        code::CONTROLLER_GET_NEXT_BROKER_ID => Reader(controller::next_id),
        code::GET_CONTROLLER_CONFIG => Reader(controller::config),
        code::CONTROLLER_ALTER_SYNC_STATE_SET => Broker(WithoutCluster, controller::set_in_sync),
        code::CONTROLLER_ELECT_MASTER => Broker(InElection, controller::elect_master),
        code::CONTROLLER_REGISTER_BROKER => Broker(InHeader, controller::register),
        code::CONTROLLER_APPLY_BROKER_ID => Broker(InHeader, controller::apply_id),
        code::CLEAN_BROKER_DATA => Admin(controller::clean),
        code::UPDATE_CONTROLLER_CONFIG => Admin(controller::update_config),
        _ => return None,
    })
}

/// Handles BROKER_HEARTBEAT (904), for the controller or for the name server.
fn heartbeat(admitted: Admitted<'_>) -> Handled {
    match controller::is_meant(&admitted.request) {
        true => controller::heartbeat(admitted),
        false => renewals::heartbeat(admitted),
    }
}

/// Answers a request if its sender may make it.
pub(super) fn answer(
    shared: &Arc<Shared>,
    connection: &Connection,
    request: RemotingCommand,
) -> Handled {
    let Some(handler) = handler_of(request.code) else {
        return Ok(Reply::Now(RemotingCommand::not_supported(request.code)));
    };
    let limit = shared.service.config.limits.body_bytes;
    // Registrations have a limit of their own.
    if request.code != code::REGISTER_BROKER && request.body.len() > limit {
        let (what, limit) = ("the body, in bytes,".into(), limit as u64);
        return Err(ServiceError::TooLarge { what, limit });
    }
    let field = |name| request.ext.get(name).ok_or(HeaderError::Missing(name));
    let admit = |need: Need<'_>| shared.admit(connection, &request, &need);
    let (caller, answer) = match handler {
        Reader(answer) => {
            shared.check_reader(connection, &request)?;
            return answer(shared, request);
        }
        Tables(needed, look) => {
            shared.check_reader(connection, &request)?;
            return shared.read(needed, move |_, view| look(&view.tables, &request));
        }
        Admin(answer) => (admit(Need::Admin), answer),
        Broker(InElection, answer) if is_true(&request.ext, "designateElect") => {
            (admit(Need::Admin), answer)
        }
        Broker(InHeader | InElection, answer) => {
            let (name, cluster) = (field("brokerName")?, field("clusterName")?);
            // Whoever may speak for a master may speak for its slaves, too.
            (admit(Need::group(Some(cluster), name)), answer)
        }
        Broker(WithoutCluster, answer) => (admit(Need::group(None, field("brokerName")?)), answer),
        Broker(InRoute, answer) => {
            let names: Vec<_> = admin::queues_of(&request.body)?.into_keys().collect();
            (admit(Need::names(&names)), answer)
        }
    };
    let caller = match caller {
        // A broker treats any error as "unchanged", and stops registering. So it is told to register, and the answer to
        // its registration says why it may not.
        Err(ServiceError::Denied { .. } | ServiceError::Unavailable(_))
            if request.code == code::QUERY_DATA_VERSION =>
        {
            return Ok(Reply::Now(renewals::version_answer(true)));
        }
        caller => caller?,
    };
    // Only brokers that want to stay registered send these. Their connections are not closed to make room for new ones.
    if let code::REGISTER_BROKER | code::BROKER_HEARTBEAT | code::QUERY_DATA_VERSION = request.code
    {
        connection.keep();
    }
    answer(Admitted { shared, connection, caller, request })
}
