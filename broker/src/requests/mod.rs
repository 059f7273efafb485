//! Requests by their codes, and the method of [`Service`] that answers each. All other codes are refused by
//! `not_served.rs`.
//!
//! | file | requests |
//! | --- | --- |
//! | `send.rs`, `send_back.rs` | messages arrive: sends (10, 310, 320); messages that a consumer could not consume (36) |
//! | `pull.rs`, `query.rs` | messages are read: pulls (11, 361); by key, id and time, and offsets (12, 14, 15, 29 to 33) |
//! | `membership.rs` | clients of groups (34, 35, 38, 40, 46), their queues (41, 42, 400) |
//! | this file | what slaves ask their master (43, 45, 402) |
//! | `topics.rs`, `groups.rs`, `runtime.rs`, `ask_consumer.rs` | what operators ask and change |
//! | `warnings.rs` | no request: log lines about refused one-way sends, and about connections that were cut |
//! | `pending_changes.rs` | no request: the changes of topics that the broker fetches from the name cluster itself |
//! | `../replication/reports.rs` | what operators ask about copies (907, 1007) |

mod ask_consumer;
mod groups;
pub(crate) mod membership;
mod pending_changes;
mod pull;
mod query;
mod runtime;
mod send;
mod send_back;
mod topics;
mod warnings;

use std::sync::Arc;

use signpost_remoting::body::json;
use signpost_remoting::broker::BROKER_NAME;
use signpost_remoting::connection::CloseReason;
use signpost_remoting::request::{self as code, *};
use signpost_remoting::{Connection, Handler, RemotingCommand, Reply, response};

use self::warnings::{CutWarnings, OneWayWarnings};
use crate::not_served;
use crate::refused::{Answer, Refused, done};
use crate::service::Service;

const NO_GROUP_USES_POP: &str = r#"{"messageRequestModeMap":{}}"#;

/// Answers the requests of clients.
pub(crate) struct Requests {
    service: Arc<Service>,
    one_way: OneWayWarnings,
    cuts: CutWarnings,
}

impl Requests {
    pub(crate) fn new(service: Arc<Service>) -> Self {
        Self { service, one_way: OneWayWarnings::default(), cuts: CutWarnings::default() }
    }

    /// Returns the reply if a request is for a broker of another name. Such requests arrive if this broker has got the
    /// address of a dead one, which stays in the routes until its lease ends.
    fn refuse_if_misdirected(&self, request: &RemotingCommand) -> Option<Reply> {
        let own = &self.service.config.name;
        let meant = request.ext.get(BROKER_NAME).filter(|name| !name.is_empty() && name != own)?;
        match request.code {
            // Java clients retry an asynchronous send at another broker without changing the name in it.
            SEND_MESSAGE | SEND_MESSAGE_V2 | SEND_BATCH_MESSAGE => None,
            // Java clients of 4.9 take every refusal to mean that the group has no offset yet.
            QUERY_CONSUMER_OFFSET => Some(Reply::Nothing),
            _ => {
                let text = format!("this address belongs to broker {own}, and not to {meant:.127}");
                Some(now(Err(Refused::new(response::SERVICE_NOT_AVAILABLE, text))))
            }
        }
    }

    /// Makes a change of several steps in a task of its own, so that it does not stop halfway if its caller disconnects.
    fn detached(&self, change: impl Future<Output = Answer> + Send + 'static) -> Reply {
        let task = self.service.tasks.spawn(change);
        later(async { task.await.map_err(|panic| Refused::system(panic.to_string()))? })
    }
}

impl Handler for Requests {
    fn request(&self, connection: &Connection, request: RemotingCommand) -> Reply {
        let peer = connection.peer();
        tracing::trace!(code = request.code, name = code::name(request.code), %peer, "request");
        if let Some(refusal) = self.refuse_if_misdirected(&request) {
            return refusal;
        }
        let (service, connection) = (self.service.clone(), connection.clone());
        match request.code {
            SEND_MESSAGE | SEND_MESSAGE_V2 | SEND_BATCH_MESSAGE => {
                let is_one_way = request.is_oneway();
                let reply =
                    service.send(connection, request).unwrap_or_else(|refused| now(Err(refused)));
                if is_one_way { self.one_way.watch(peer, reply) } else { reply }
            }
            CONSUMER_SEND_MSG_BACK => self
                .service
                .store_in_task(connection.clone(), service.send_back(connection, request)),

            PULL_MESSAGE | LITE_PULL_MESSAGE => later(service.pull(connection, request)),
            QUERY_MESSAGE => later(service.query_message(request)),
            VIEW_MESSAGE_BY_ID => later(service.view_message(request)),

            QUERY_CONSUMER_OFFSET => {
                service.query_consumer_offset(&request).unwrap_or_else(|refused| now(Err(refused)))
            }
            UPDATE_CONSUMER_OFFSET => later(service.update_consumer_offset(request)),
            SEARCH_OFFSET_BY_TIMESTAMP => later(service.search_offset(request)),
            GET_MAX_OFFSET | GET_MIN_OFFSET => later(service.queue_bound(request)),
            GET_EARLIEST_MSG_STORETIME => later(service.earliest_store_time(request)),

            HEART_BEAT => later(service.heartbeat(connection, request)),
            UNREGISTER_CLIENT => now(service.unregister_client(&connection, &request)),
            GET_CONSUMER_LIST_BY_GROUP => now(service.consumer_list(&request)),
            LOCK_BATCH_MQ => now(service.lock_queues(&request)),
            UNLOCK_BATCH_MQ => now(service.unlock_queues(&request)),
            QUERY_ASSIGNMENT => later(service.assignment(request)),
            CHECK_CLIENT_CONFIG => now(membership::check_client(&request)),

            UPDATE_AND_CREATE_TOPIC => self.detached(service.create_topic(request)),
            DELETE_TOPIC_IN_BROKER => self.detached(service.delete_topic(request)),
            GET_ALL_TOPIC_CONFIG => now(service.all_topics()),
            GET_SYSTEM_TOPIC_LIST_FROM_BROKER => now(service.system_topics()),
            GET_TOPIC_CONFIG => now(service.topic_config(&request)),
            GET_TOPIC_STATS_INFO => later(service.topic_stats(request)),
            QUERY_TOPIC_CONSUME_BY_WHO => now(service.groups_of_topic(&request)),

            UPDATE_AND_CREATE_SUBSCRIPTIONGROUP => self.detached(service.update_group(request)),
            GET_ALL_SUBSCRIPTIONGROUP_CONFIG => now(service.all_groups()),
            GET_SUBSCRIPTIONGROUP_CONFIG => now(service.group_config(&request)),
            DELETE_SUBSCRIPTIONGROUP => self.detached(service.delete_group(request)),
            GET_CONSUMER_CONNECTION_LIST => now(service.consumer_connections(&request)),
            GET_PRODUCER_CONNECTION_LIST => now(service.producer_connections(&request)),
            GET_ALL_PRODUCER_INFO => now(service.all_producers()),
            GET_CONSUME_STATS => later(service.consume_stats(request)),
            GET_BROKER_CONSUME_STATS => later(service.broker_consume_stats(request)),
            INVOKE_BROKER_TO_RESET_OFFSET => self.detached(service.reset_offsets(request)),
            CLONE_GROUP_OFFSET => self.detached(service.clone_offsets(request)),

            GET_CONSUMER_RUNNING_INFO => later(service.ask_consumer(request)),
            CONSUME_MESSAGE_DIRECTLY => later(service.ask_consumer(request)),
            INVOKE_BROKER_TO_GET_CONSUMER_STATUS => later(service.consumer_status(request)),

            GET_BROKER_RUNTIME_INFO => later(service.runtime_info()),
            GET_BROKER_CONFIG => now(service.broker_config()),
            GET_BROKER_HA_STATUS => now(service.ha_status()),
            GET_BROKER_EPOCH_CACHE => later(service.epochs()),
            VIEW_BROKER_STATS_DATA => now(service.statistics(&request)),
            CLEAN_EXPIRED_CONSUMEQUEUE | CLEAN_UNUSED_TOPIC | DELETE_EXPIRED_COMMITLOG => {
                later(service.remove_old())
            }

            // Slaves ask for these, beside topics and groups. Source: RocketMQ `SlaveSynchronize`.
            GET_ALL_CONSUMER_OFFSET => Reply::Now(done().with_body(service.offsets.to_json())),
            GET_ALL_DELAY_OFFSET => later(async move {
                let progress = service.blocking(|service| service.schedule.progress()).await?;
                Ok(done().with_body(json::standard(&progress)))
            }),
            GET_ALL_MESSAGE_REQUEST_MODE => Reply::Now(done().with_body(NO_GROUP_USES_POP)),
            other => Reply::Now(not_served::answer(other)),
        }
    }

    fn connected(&self, connection: &Connection) {
        self.service.connections.lock().insert(connection.id(), connection.clone());
    }

    fn closed(&self, connection: &Connection, reason: &CloseReason) {
        self.service.connections.lock().remove(&connection.id());
        tracing::debug!(peer = %connection.peer(), %reason, "client gone");
        self.cuts.closed(connection.peer(), reason);
        let changed = self.service.clients.lock().closed(connection.id());
        membership::notify(&self.service, changed);
    }
}

/// Serves the port whose number is two below the port for clients. Stock slaves ask for the topics only there.
pub(crate) fn topics_for_slaves(service: Arc<Service>) -> impl Handler {
    move |_: &Connection, request: RemotingCommand| match request.code {
        GET_ALL_TOPIC_CONFIG => now(service.all_topics()),
        _ => now(Err(not_served::VIP_CHANNEL.refused(response::REQUEST_CODE_NOT_SUPPORTED))),
    }
}

fn now(answer: Answer) -> Reply {
    Reply::Now(answer.unwrap_or_else(RemotingCommand::from))
}

fn later(answer: impl Future<Output = Answer> + Send + 'static) -> Reply {
    Reply::later(async { answer.await.unwrap_or_else(RemotingCommand::from) })
}
