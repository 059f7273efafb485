//! Requests that change topics and write permissions (205, 216, 217, 327), and requests for the settings (318, 319),
//! which cannot be changed over this protocol. Source: RocketMQ 5.3.3 `DefaultRequestProcessor`, `RouteInfoManager`.
//!
//! `mqadmin` sends each request to every name server that it knows, so each change arrives once for
//! every replica. A repeat has no effect, unless another change has come in between.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use signpost_remoting::body::{QueueData, TopicRouteData};
use signpost_remoting::message::QUEUES_MAX;
use signpost_remoting::namesrv::{
    AddWritePermResponseHeader, DeleteTopicHeader, RegisterTopicHeader,
    WipeWritePermResponseHeader, WritePermHeader,
};
use signpost_remoting::{RemotingCommand, Reply, request as code, response};
use tokio::time::{Instant, sleep};

use super::writing::{RETRY_INTERVAL, until_led};
use super::{Admitted, Handled, Shared, done};
use crate::errors::{Missing, ServiceError, check_length};
use crate::routes::command::QueueConfig;
use crate::topics::{UNDELETED, routed_brokers};

/// The longest topic name in bytes, as in the HTTP API.
const TOPIC_BYTES_MAX: usize = 255;
/// How long [`delete_topic`] waits for an embedded broker, which reports a deletion just after it has answered the tool.
const REPORTED_WITHIN: Duration = Duration::from_secs(1);

/// Handles WIPE_WRITE_PERM_OF_BROKER (205) and ADD_WRITE_PERM_OF_BROKER (327). The answer says how many topics the
/// broker has, also if they had this permission already: tools send the request to every replica, and expect the same
/// answer from each.
pub(super) fn set_write_permission(
    Admitted { shared, caller, request, .. }: Admitted<'_>,
) -> Handled {
    let writable = request.code == code::ADD_WRITE_PERM_OF_BROKER;
    shared.write(move |shared, deadline| async move {
        let mut topics = 0;
        if let Ok(WritePermHeader { broker_name }) = WritePermHeader::from_ext(&request.ext) {
            let set = || caller.set_write_permission(None, broker_name.clone(), writable, deadline);
            let written = until_led(deadline, set).await?;
            topics = match shared.service.reads().reached(written.index, deadline).await {
                Ok(view) => view.tables.topics_of(&broker_name).count(),
                // The permission is set, and only the count is not exact.
                Err(_) => written.changed as usize,
            };
        }
        let topics = i32::try_from(topics).unwrap_or(i32::MAX);
        let counts = match writable {
            true => AddWritePermResponseHeader { add_topic_count: topics }.to_ext(),
            false => WipeWritePermResponseHeader { wipe_topic_count: topics }.to_ext(),
        };
        Ok(done().with_ext(counts))
    })
}

/// Handles DELETE_TOPIC_IN_NAMESRV (216). It deletes a topic from all routes, or from those of one cluster.
///
/// No broker is told, because the sender may have deleted the topic on some brokers only. An embedded broker that still
/// has the topic keeps its route: it registers only once, so the route would not come back by itself.
pub(super) fn delete_topic(Admitted { shared, caller, request, .. }: Admitted<'_>) -> Handled {
    shared.write(move |shared, deadline| async move {
        let Ok(header) = DeleteTopicHeader::from_ext(&request.ext) else { return Ok(done()) };
        let DeleteTopicHeader { topic, cluster_name } = header;
        let cluster = cluster_name.filter(|cluster| !cluster.is_empty());
        let patience = deadline.min(Instant::now() + REPORTED_WITHIN);
        let delete = || async {
            loop {
                let tables = &shared.service.reads().latest(deadline).await?.tables;
                let (keeping, others) = routed_brokers(tables, &topic, cluster.as_deref());
                match keeping.first() {
                    Some(_) if Instant::now() + RETRY_INTERVAL < patience => {}
                    _ if others.is_empty() => return Ok(()),
                    Some(broker) => {
                        let expected = format!("one that is deleted on {broker} first");
                        return Err(ServiceError::invalid("topic", expected));
                    }
                    None => break,
                }
                sleep(RETRY_INTERVAL).await;
            }
            caller.delete_topic(topic.clone(), cluster.clone(), deadline).await.map(drop)
        };
        until_led(deadline, delete).await?;
        Ok(done())
    })
}

/// Handles REGISTER_TOPIC_IN_NAMESRV (217). It creates a topic on registered brokers.
pub(super) fn put_topic(Admitted { shared, caller, request, .. }: Admitted<'_>) -> Handled {
    shared.write(move |shared, deadline| async move {
        let RegisterTopicHeader { topic } = RegisterTopicHeader::from_ext(&request.ext)?;
        check_length("topic", &topic, TOPIC_BYTES_MAX)?;
        let brokers = queues_of(&request.body)?;
        if brokers.is_empty() {
            return Ok(done());
        }
        let put = || async {
            let (view, mut brokers) =
                (shared.service.reads().latest(deadline).await?, brokers.clone());
            // The request has no order flag, so it must not clear one.
            for (name, queues) in &mut brokers {
                queues.order = view.tables.queue(&topic, name).is_some_and(|row| row.queues.order);
            }
            caller.put_topic(topic.clone(), brokers, deadline).await
        };
        match until_led(deadline, put).await {
            // A stock name server also answers with success, and does nothing.
            Ok(_) | Err(ServiceError::NotFound(Missing::Broker(_))) => Ok(done()),
            // A stock broker of 5.x reports its topics with this request, even a topic that it has yet to delete.
            Err(error) if brokers.len() == 1 && error.to_string().contains(UNDELETED) => Ok(done()),
            Err(error) => Err(error),
        }
    })
}

/// The queues that a topic is to have, by broker.
pub(super) fn queues_of(body: &[u8]) -> Result<BTreeMap<String, QueueConfig>, ServiceError> {
    if body.is_empty() {
        return Ok(BTreeMap::new());
    }
    let route = TopicRouteData::from_json(body)
        .map_err(|error| ServiceError::invalid("body", format!("a route: {error}")))?;
    let of_broker = |queue: &QueueData| Ok((queue.broker_name.clone(), config_of(queue)?));
    route.queue_datas.iter().map(of_broker).collect()
}

fn config_of(queue: &QueueData) -> Result<QueueConfig, ServiceError> {
    let number = |field: &str, value: i32, max: u32| {
        let value = u32::try_from(value).ok().filter(|value| *value <= max);
        value.ok_or_else(|| ServiceError::invalid(field, format!("a number from 0 to {max}")))
    };
    Ok(QueueConfig {
        read_queues: number("readQueueNums", queue.read_queue_nums, QUEUES_MAX)?,
        write_queues: number("writeQueueNums", queue.write_queue_nums, QUEUES_MAX)?,
        perm: number("perm", queue.perm, 15)?,
        sys_flag: number("topicSysFlag", queue.topic_sys_flag, i32::MAX as u32)?,
        order: false,
    })
}

/// Refuses UPDATE_NAMESRV_CONFIG (318): whoever may set any property can take the name server over (CVE-2023-37582).
pub(super) fn update_config(_: Admitted<'_>) -> Handled {
    let remark = "the settings of a name server cannot be changed over the wire: change the \
                  options of each replica and restart one after the other";
    Ok(Reply::Now(RemotingCommand::error(response::NO_PERMISSION, remark)))
}

/// Handles GET_NAMESRV_CONFIG (319). It returns the settings that have the same meaning in RocketMQ, under its names.
/// Paths and everything about the machine are left out.
pub(super) fn config(shared: &Arc<Shared>, _: RemotingCommand) -> Handled {
    let (service, remoting) = (&shared.service.config, &shared.config);
    let port = remoting.advertise.as_deref().and_then(|address| address.rsplit_once(':'));
    let cluster = shared.service.rounds.freshness(0).cluster;
    let properties = BTreeMap::from([
        ("brokerExpiredTimeoutMillis", service.timings.lease_ttl.as_millis().to_string()),
        ("clusterTest", false.to_string()),
        ("deleteTopicWithBrokerRegistration", false.to_string()),
        ("listenPort", port.map_or(String::new(), |(_, port)| port.to_owned())),
        ("notifyMinBrokerIdChanged", remoting.notify_min_id_changed.to_string()),
        ("orderMessageEnable", service.order_message_enable.to_string()),
        ("returnOrderTopicConfigToBroker", remoting.return_order_conf.to_string()),
        ("scanNotActiveBrokerInterval", service.timings.scan_interval.as_millis().to_string()),
        // `signpost migrate` uses this to recognize a replica of its own cluster behind a proxy.
        ("signpostCluster", cluster.map_or_default(|id| id.to_string())),
        ("signpostVersion", env!("CARGO_PKG_VERSION").to_owned()),
        ("supportActingMaster", remoting.support_acting_master.to_string()),
    ]);
    let lines = properties.iter().map(|(name, value)| format!("{name}={value}\n"));
    Ok(Reply::Now(done().with_body(lines.collect::<String>())))
}
