//! The membership of clients in groups: heartbeats and unregistration, the list of members, notifications when that
//! list changes, the queue locks of ordered consumers, and the assignment of queues to consumers.
//! Source: RocketMQ `ClientManageProcessor`, `DefaultConsumerIdsChangeListener`, `QueryAssignmentProcessor`.

use std::sync::Arc;

use signpost_remoting::body::assignment::{AssignmentQuery, pulled};
use signpost_remoting::body::consumers::{ClientConnection, ConsumerIds, LockedQueues};
use signpost_remoting::body::heartbeat::FilterCheck;
use signpost_remoting::body::{Heartbeat, LockBatch, QueueRef, Subscription};
use signpost_remoting::broker::{ConsumerGroupHeader, UnregisterClientHeader};
use signpost_remoting::message::RETRY_PREFIX;
use signpost_remoting::{Connection, RemotingCommand, request, response};

use crate::clients::{Changed, GroupClient};
use crate::names;
use crate::not_served;
use crate::refused::{Answer, Refused, done};
use crate::service::Service;

/// Largest body of a heartbeat, in bytes. The broker keeps its content for as long as the client is a member.
const HEARTBEAT_BYTES_MAX: usize = 1024 * 1024;
const CLIENT_ID_BYTES_MAX: usize = 1024;
/// The limit of RocketMQ 4.9's clients.
const PRODUCER_GROUP_BYTES_MAX: usize = 255;

impl Service {
    /// HEART_BEAT (34). The groups' settings and retry topics are created before the answer is sent.
    pub(super) async fn heartbeat(
        self: Arc<Self>,
        connection: Connection,
        request: RemotingCommand,
    ) -> Answer {
        if request.body.len() > HEARTBEAT_BYTES_MAX {
            let (bytes, limit) = (request.body.len(), HEARTBEAT_BYTES_MAX);
            let text = format!("a heartbeat may have {limit} bytes, this one has {bytes}");
            return Err(Refused::system(text));
        }
        let mut beat = Heartbeat::from_json(&request.body)?;
        check_client_id(&beat.client_id)?;
        // A refused group must not end the client's membership in its other groups.
        let mut answer = Ok(done());
        let mut accept = |result: Result<(), _>| result.map_err(|why| answer = Err(why)).is_ok();
        beat.producer_data_set.retain(|data| accept(check_producer_group(&data.group_name)));
        for mut data in std::mem::take(&mut beat.consumer_data_set) {
            data.subscription_data_set.iter_mut().for_each(Subscription::correct_hashes);
            if accept(self.prepare_group(&data.group_name).await) {
                beat.consumer_data_set.push(data);
            }
        }
        let shown = ClientConnection {
            client_addr: connection.peer().to_string(),
            client_id: beat.client_id.clone(),
            language: request.language.name().to_owned(),
            version: request.version,
        };
        let number = connection.id();
        let member = GroupClient { shown, seen_ms: self.clock.now_ms(), connection };
        let (changed, all_fit) = self.clients.lock().heartbeat(number, &member, beat);
        notify(&self, changed);
        if !all_fit {
            let text = "the memory for clients is full: stop the clients with many groups or large subscriptions";
            return Err(Refused::new(response::SYSTEM_BUSY, text));
        }
        answer
    }

    async fn prepare_group(&self, name: &str) -> Result<(), Refused> {
        let queues = self.groups.ensure(name).await?.retry_queue_nums;
        let topic = format!("{RETRY_PREFIX}{name}");
        let names = &self.name_cluster;
        if !names.listed_deletions.has(&topic) && !names.being_deleted.has(&topic) {
            self.ensure_topic_of_group(&topic, queues.try_into().unwrap_or_default()).await?;
        }
        Ok(())
    }

    /// UNREGISTER_CLIENT (35).
    pub(super) fn unregister_client(
        &self,
        connection: &Connection,
        request: &RemotingCommand,
    ) -> Answer {
        let header = UnregisterClientHeader::from_ext(&request.ext)?;
        let (producer, consumer) =
            (header.producer_group.as_deref(), header.consumer_group.as_deref());
        let changed = self.clients.lock().unregister(connection.id(), producer, consumer);
        notify(self, changed);
        Ok(done())
    }

    /// GET_CONSUMER_LIST_BY_GROUP (38).
    pub(super) fn consumer_list(&self, request: &RemotingCommand) -> Answer {
        let group = ConsumerGroupHeader::from_ext(&request.ext)?.consumer_group;
        let ids = self.clients.lock().ids(&group);
        if ids.is_empty() {
            return Err(Refused::system(format!("no consumer for this group, {group}")));
        }
        Ok(done().with_body(ConsumerIds { consumer_id_list: ids }.to_json()))
    }

    /// LOCK_BATCH_MQ (41). Unlike RocketMQ it locks only queues that exist here, so that invented ones cannot fill the table.
    pub(super) fn lock_queues(&self, request: &RemotingCommand) -> Answer {
        let mut batch = LockBatch::from_json(&request.body)?;
        names::check_group(&batch.consumer_group)?;
        check_client_id(&batch.client_id)?;
        batch.mq_set.retain(|queue| {
            queue.broker_name == self.config.name
                && u32::try_from(queue.queue_id)
                    .is_ok_and(|id| self.check_consumable(&queue.topic, id).is_ok())
        });
        let locked = self.locks.lock().acquire(batch, self.clock.now_ms());
        Ok(done().with_body(LockedQueues { locked }.to_json()))
    }

    /// UNLOCK_BATCH_MQ (42).
    pub(super) fn unlock_queues(&self, request: &RemotingCommand) -> Answer {
        self.locks.lock().release(LockBatch::from_json(&request.body)?);
        Ok(done())
    }

    /// QUERY_ASSIGNMENT (400). Most consumers share the queues among themselves; those with `clientRebalance=false` ask a
    /// broker. A refused consumer keeps its queues, and asks again.
    pub(super) async fn assignment(self: Arc<Self>, request: RemotingCommand) -> Answer {
        let query = AssignmentQuery::from_json(&request.body)?;
        let AssignmentQuery { topic, consumer_group: group, client_id, .. } = &query;
        let mut queues = self.name_cluster.read_queues(topic).await.ok_or_else(|| {
            let text = format!("the name cluster does not tell the queues of topic[{topic}]");
            Refused::new(response::TOPIC_NOT_EXIST, text)
        })?;
        queues.sort_by(|a, b| (&a.broker_name, a.queue_id).cmp(&(&b.broker_name, b.queue_id)));
        if query.message_model == "BROADCASTING" {
            return Ok(done().with_body(pulled(&queues)));
        }
        let members = self.clients.lock().ids(group);
        let place = members.iter().position(|member| member == client_id).ok_or_else(|| {
            Refused::system(format!("The Consumer <{group}> <{client_id}> not online"))
        })?;
        let share = match &*query.strategy_name {
            "AVG" => averagely(queues, members.len(), place),
            "AVG_BY_CIRCLE" => queues.into_iter().skip(place).step_by(members.len()).collect(),
            other => {
                let text =
                    format!("unsupported strategy {other:?}: it must be AVG or AVG_BY_CIRCLE");
                return Err(Refused::new(response::INVALID_PARAMETER, text));
            }
        };
        Ok(done().with_body(pulled(&share)))
    }
}

/// Checks only the length, as a stock broker does. A producer group's name never becomes part of a topic's name.
fn check_producer_group(name: &str) -> Result<(), Refused> {
    if name.len() > PRODUCER_GROUP_BYTES_MAX {
        let text = format!("a producer group's name may have {PRODUCER_GROUP_BYTES_MAX} bytes");
        return Err(Refused::system(text));
    }
    Ok(())
}

/// Limits the length of a client id, because the broker keeps a copy of it for each group and each lock.
fn check_client_id(id: &str) -> Result<(), Refused> {
    if id.is_empty() || id.len() > CLIENT_ID_BYTES_MAX {
        let text = format!("clientID must have from 1 to {CLIENT_ID_BYTES_MAX} bytes");
        return Err(Refused::system(text));
    }
    Ok(())
}

/// CHECK_CLIENT_CONFIG (46): clients ask whether the broker evaluates a filter other than tags.
pub(super) fn check_client(request: &RemotingCommand) -> Answer {
    FilterCheck::from_json(&request.body)?.subscription.iter().try_for_each(check_expression)?;
    Ok(done())
}

/// Refuses all filters but tags.
pub(super) fn check_expression(subscription: &Subscription) -> Result<(), Refused> {
    match subscription.is_by_tags() {
        true => Ok(()),
        false => Err(not_served::SQL92.refused(response::SYSTEM_ERROR)),
    }
}

/// Sends NOTIFY_CONSUMER_IDS_CHANGED (40) to the members of changed groups, so that they rebalance at once. A member that
/// cannot be notified finds out by itself within 20 s.
pub(crate) fn notify(service: &Service, changed: Changed<Connection>) {
    for (group, members) in changed {
        if service.groups.get(&group).is_some_and(|of| !of.notify_consumer_ids_changed_enable) {
            continue;
        }
        let header = ConsumerGroupHeader { consumer_group: group, topic: None };
        let push = RemotingCommand::request(request::NOTIFY_CONSUMER_IDS_CHANGED)
            .with_ext(header.to_ext());
        for member in members {
            if !member.try_notify(push.clone()) {
                tracing::debug!(peer = %member.peer(), "not told of its group's change");
            }
        }
    }
}

/// A member's share: a range of consecutive queues. If some queues are left over, the first members get one more.
/// Source: RocketMQ `AllocateMessageQueueAveragely`.
fn averagely(mut queues: Vec<QueueRef>, members: usize, place: usize) -> Vec<QueueRef> {
    let (each, more) = (queues.len() / members, queues.len() % members);
    let begin = place * each + place.min(more);
    let end = begin + each + usize::from(place < more);
    queues.drain(begin..end).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_queue_is_one_member_s() {
        let queues =
            |count| (0..count).map(|queue_id| QueueRef { queue_id, ..QueueRef::default() });
        for (count, members, sizes) in
            [(8, 3, vec![3, 3, 2]), (4, 4, vec![1; 4]), (2, 3, vec![1, 1, 0]), (0, 1, vec![0])]
        {
            let shares = (0..members).map(|at| averagely(queues(count).collect(), members, at));
            let shares: Vec<_> = shares.collect();
            assert_eq!(shares.iter().map(Vec::len).collect::<Vec<_>>(), sizes);
            assert!(shares.into_iter().flatten().eq(queues(count)));
        }
    }
}
