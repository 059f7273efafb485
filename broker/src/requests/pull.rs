//! PULL_MESSAGE (11) and LITE_PULL_MESSAGE (361): messages of one queue, at once or as soon as there
//! are any.
//! Source: RocketMQ `PullMessageProcessor`, `DefaultPullMessageResultHandler`.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use signpost_remoting::body::{Subscription, SubscriptionGroup};
use signpost_remoting::pull::{PullHeader, PullResponse, sys_flag};
use signpost_remoting::{Connection, RemotingCommand, perm, response};
use tokio::time::Instant;

use super::membership::check_expression;
use crate::config::MASTER_ID;
use crate::refused::{Answer, Refused};
use crate::service::Service;
use crate::store::read::{Batch, Limits, Status};

/// The maximum number of messages in one answer, however many the client asks for.
const MESSAGES_MAX: usize = 1024;
/// The byte limit of an answer if the client names none; a single message may exceed it. 5.x clients ask for this much.
const BYTES_DEFAULT: usize = 256 * 1024;
/// The maximum number of bytes in one answer, however many the client asks for.
const BYTES_MAX: usize = 4 * 1024 * 1024;
/// The longest time for which a pull is held, however long the client asks for. Stock clients give up after 30 s.
const HOLD_MAX: Duration = Duration::from_secs(60);
/// With `--slave-reads`, a slave holds a pull for messages that it lacks at most this long. The
/// consumer then returns to the master. Without any pause, one that knows no master would ask in a busy loop.
const HOLD_WHEN_LACKING: Duration = Duration::from_millis(50);

/// A pull request that may be served.
struct Pull {
    group: String,
    topic: String,
    queue_id: i32,
    from: i64,
    limits: Limits,
    tag_hashes: Arc<[i32]>,
    /// The version of the group's subscription that the consumer knows. `None` means that the request has its own tags.
    sub_version: Option<i64>,
    hold: Option<Duration>,
    /// The consumer says that it has finished all messages before `from`.
    has_finished: bool,
    /// The group's offset was reset. The consumer learns of it by this answer.
    is_reset: bool,
    /// The slave that the group wants for consumers that are far behind.
    wished_slave: i64,
    /// The id of the member that the consumer should ask next.
    next_server: u64,
}

impl Service {
    /// PULL_MESSAGE (11), LITE_PULL_MESSAGE (361).
    pub(super) async fn pull(
        self: Arc<Self>,
        connection: Connection,
        request: RemotingCommand,
    ) -> Answer {
        let header = PullHeader::from_ext(&request.ext)?;
        let mut pull = self.check_pull(&header).await?;
        if let Some(batch) = self.take_reset(&mut pull) {
            return Ok(answer(&pull, batch));
        }
        self.offsets.note_pull(&pull.group, &pull.topic, pull.queue_id);
        // The progress is stored before the read, because after a slow read it could replace a later one. A negative
        // offset means that the consumer knows none.
        if header.has(sys_flag::COMMIT_OFFSET) && header.commit_offset >= 0 {
            let (Pull { group, topic, queue_id, .. }, offset) = (&pull, header.commit_offset);
            self.change_offsets(topic, |offsets| offsets.commit(group, topic, *queue_id, offset))?;
        }
        // These may be large, and thousands of pulls may wait.
        drop((request, header));
        let mut batch = self.read(&mut pull).await?;
        if let Some(hold) = pull.hold.filter(|_| batch.status == Status::NoneYet) {
            batch = self.wait(&mut pull, connection.id(), Instant::now() + hold).await?;
        }
        self.metrics.pulled(&pull.topic, &pull.group, &batch.records);
        Ok(answer(&pull, batch))
    }

    async fn check_pull(&self, header: &PullHeader) -> Result<Pull, Refused> {
        let group = self.groups.ensure(&header.consumer_group).await?;
        self.check_access(&group, &header.topic, header.queue_id)?;
        let has_own_tags = header.has(sys_flag::SUBSCRIPTION);
        let messages = usize::try_from(header.max_msg_nums).unwrap_or(0).clamp(1, MESSAGES_MAX);
        let bytes = header.max_msg_bytes.and_then(|bytes| usize::try_from(bytes).ok());
        let bytes = bytes.filter(|bytes| *bytes > 0).unwrap_or(BYTES_DEFAULT).min(BYTES_MAX);
        let hold = u64::try_from(header.suspend_timeout_ms).ok().map(Duration::from_millis);
        let hold = hold.filter(|hold| header.has(sys_flag::SUSPEND) && !hold.is_zero());
        Ok(Pull {
            group: header.consumer_group.clone(),
            topic: header.topic.clone(),
            queue_id: header.queue_id,
            from: header.queue_offset,
            limits: Limits { messages, bytes },
            tag_hashes: match has_own_tags {
                true => own_tag_hashes(header)?,
                false => self.tag_hashes_of(&group, &header.topic, header.sub_version)?,
            },
            sub_version: (!has_own_tags).then_some(header.sub_version),
            hold: hold.map(|hold| hold.min(HOLD_MAX)),
            // A pull that does not wait may be a peek, while the consumer is at another offset.
            has_finished: hold.is_some() && header.commit_offset == header.queue_offset,
            is_reset: false,
            wished_slave: group.which_broker_when_consume_slowly,
            next_server: MASTER_ID,
        })
    }

    /// Whether a held pull would still be allowed, and get the same tags.
    fn is_current(&self, pull: &Pull) -> bool {
        let group = self.groups.get(&pull.group);
        let group = group.unwrap_or_else(|| SubscriptionGroup::named(&pull.group));
        let has_same_tags = |version| {
            self.tag_hashes_of(&group, &pull.topic, version).is_ok_and(|now| now == pull.tag_hashes)
        };
        self.check_access(&group, &pull.topic, pull.queue_id).is_ok()
            && pull.sub_version.is_none_or(has_same_tags)
    }

    /// Checks that the group may consume, and that the queue may be read.
    fn check_access(
        &self,
        group: &SubscriptionGroup,
        topic: &str,
        queue_id: i32,
    ) -> Result<(), Refused> {
        if !group.consume_enable {
            let text = format!("subscription group no permission, {}", group.group_name);
            return Err(Refused::new(response::NO_PERMISSION, text));
        }
        if self.readable(topic, Some(queue_id.cast_unsigned()))?.perm & perm::READ == 0 {
            let text = format!("the topic[{topic}] pulling message is forbidden");
            return Err(Refused::new(response::NO_PERMISSION, text));
        }
        Ok(())
    }

    /// The [`Subscription::wanted_hashes`] of the subscription in the group's heartbeats. It fails if that subscription is
    /// older than `version`.
    fn tag_hashes_of(
        &self,
        group: &SubscriptionGroup,
        topic: &str,
        version: i64,
    ) -> Result<Arc<[i32]>, Refused> {
        let refused = |code, text: &str| Err(Refused::new(code, text));
        match self.clients.lock().subscribed(&group.group_name, topic) {
            Err(text) => refused(response::SUBSCRIPTION_NOT_EXIST, text),
            Ok((_, true)) if !group.consume_broadcast_enable => {
                refused(response::NO_PERMISSION, "the consumer group may not broadcast")
            }
            Ok((subscription, _)) if subscription.sub_version < version => {
                let text = "the consumer's subscription not latest";
                refused(response::SUBSCRIPTION_NOT_LATEST, text)
            }
            Ok((subscription, _)) if subscription.names_no_tag() => {
                let text = "the subscription names no tag: subscribe to * for all messages";
                refused(response::SUBSCRIPTION_PARSE_FAILED, text)
            }
            Ok((known, _)) => check_expression(known).map(|()| known.wanted_hashes().into()),
        }
    }

    /// Reads until there is a message or the time is up. Messages that the filter does not take are skipped.
    async fn wait(
        self: &Arc<Self>,
        pull: &mut Pull,
        connection: u64,
        deadline: Instant,
    ) -> Result<Batch, Refused> {
        let (topic, asked_from) = (pull.topic.clone(), pull.from);
        let held = self.held.hold(connection, &topic, pull.queue_id).ok_or_else(|| {
            // Stock clients retry after 20 ms on this code, and after 1 to 3 s on others.
            let text = "too many pulls are waiting for messages";
            Refused::new(response::FLOW_CONTROL, text)
        })?;
        loop {
            // This future is made before the read, so that a message that arrives during the read wakes this pull.
            let arrived = held.notified();
            let mut confirmations = self.reader.confirmations();
            // The consumer may have given this pull up, so only its next pull is told of a reset.
            if self.is_reset_pending(pull) && !self.is_slave() {
                let bounds =
                    self.reader.bounds(&pull.topic, pull.queue_id).map_err(Refused::not_read)?;
                pull.next_server = MASTER_ID;
                return Ok(Batch::empty(bounds, pull.from, Status::NoneYet));
            }
            let mut batch = self.read(pull).await?;
            match batch.status {
                Status::NoneYet => {}
                Status::NoMatch => {
                    pull.from = batch.next_offset;
                    if batch.next_offset < batch.max_offset && Instant::now() < deadline {
                        continue;
                    }
                    batch.status = Status::NoneYet;
                }
                _ => return Ok(batch),
            }
            // In a group a message that has arrived can be read only when it is confirmed.
            let is_hidden = self.replication.is_some()
                && batch.max_offset
                    < self.reader.stored_bounds(&pull.topic, pull.queue_id).max_offset;
            tokio::select! {
                () = arrived => {}
                Ok(()) = confirmations.changed(), if is_hidden => {}
                () = tokio::time::sleep_until(deadline) => return Ok(batch),
                () = self.held.end.cancelled() => return Ok(batch),
            }
            // The consumer has to pull again. A Java client filters this answer by the tags that it had when it asked, so
            // it would drop the messages of a tag that it has added meanwhile. And the offset that this pull has reached
            // may be one of a deleted topic.
            if !self.is_current(pull) {
                return Ok(Batch { next_offset: asked_from, ..batch });
            }
        }
    }

    /// The answer that tells the consumer of a reset. A slave gives none, because it would repeat it after each copy of
    /// the master's offsets.
    fn take_reset(&self, pull: &mut Pull) -> Option<Batch> {
        let offsets = (self.is_reset_pending(pull) && !self.is_slave()).then_some(&self.offsets)?;
        // If the queue cannot be read, the reset stays pending, and the pull's own read reports the error.
        let bounds = self.reader.bounds(&pull.topic, pull.queue_id).ok()?;
        let to = offsets.take_reset(&pull.group, &pull.topic, pull.queue_id)?;
        // A reset pauses a 4.9 consumer for up to half a minute. So it is not told if its pull shows that nothing changes.
        pull.is_reset = to != pull.from || !pull.has_finished;
        pull.is_reset.then(|| Batch::empty(bounds, to, Status::TooSmall))
    }

    fn is_reset_pending(&self, pull: &Pull) -> bool {
        self.offsets.reset_of(&pull.group, &pull.topic, pull.queue_id).is_some()
    }

    async fn read(self: &Arc<Self>, pull: &mut Pull) -> Result<Batch, Refused> {
        let (topic, queue_id, from) = (pull.topic.clone(), pull.queue_id, pull.from);
        let (limits, tags) = (pull.limits, pull.tag_hashes.clone());
        let wanted = move |hash| tags.is_empty() || tags.iter().any(|tag| i64::from(*tag) == hash);
        // The master ignores the consumer's offsets until it has told of a reset, so the consumer must ask it next.
        let wished_slave = if self.is_reset_pending(pull) { 0 } else { pull.wished_slave };
        let read = self.blocking(move |service| {
            let began = std::time::Instant::now();
            let batch = service.reader.read(&topic, queue_id, from, limits, &wanted);
            service.metrics.get_times.add(began.elapsed());
            let batch = batch.map_err(Refused::not_read)?;
            Ok((service.next_server(&topic, queue_id, &batch, wished_slave), batch))
        });
        let (next_server, batch) = read.await?;
        pull.next_server = next_server;
        // The master may have what a slave lacks, so a slave moves nobody's offset (RocketMQ: `offsetCheckInSlave`).
        if matches!(batch.status, Status::Overflow | Status::TooSmall) && self.is_slave() {
            if self.slave_reads_behind.is_some() {
                pull.hold = pull.hold.map(|hold| hold.min(HOLD_WHEN_LACKING));
            }
            return Ok(Batch { next_offset: from, status: Status::NoneYet, ..batch });
        }
        Ok(batch)
    }
}

/// The [`Subscription::wanted_hashes`] of a request that carries its subscription.
fn own_tag_hashes(header: &PullHeader) -> Result<Arc<[i32]>, Refused> {
    let expression_type = header.expression_type.clone().unwrap_or_default();
    check_expression(&Subscription { expression_type, ..Subscription::default() })?;
    let expression = header.subscription.as_deref().unwrap_or_default();
    let parsed = Subscription::of_tags(&header.topic, expression);
    parsed.map(|own| own.wanted_hashes().into()).map_err(|error| {
        let text = format!("parse the consumer's subscription failed: {error}");
        Refused::new(response::SUBSCRIPTION_PARSE_FAILED, text)
    })
}

fn answer(pull: &Pull, batch: Batch) -> RemotingCommand {
    let is_empty = batch.max_offset == 0;
    let (code, remark) = match batch.status {
        _ if pull.is_reset => (response::PULL_OFFSET_MOVED, "OFFSET_RESET"),
        Status::Found => (response::SUCCESS, "FOUND"),
        Status::NoneYet if is_empty => (response::PULL_NOT_FOUND, "NO_MESSAGE_IN_QUEUE"),
        Status::NoneYet => (response::PULL_NOT_FOUND, "OFFSET_OVERFLOW_ONE"),
        Status::NoMatch => (response::PULL_RETRY_IMMEDIATELY, "NO_MATCHED_MESSAGE"),
        Status::TooSmall => (response::PULL_OFFSET_MOVED, "OFFSET_TOO_SMALL"),
        Status::Overflow if is_empty => (response::PULL_OFFSET_MOVED, "NO_MESSAGE_IN_QUEUE"),
        Status::Overflow => (response::PULL_OFFSET_MOVED, "OFFSET_OVERFLOW_BADLY"),
    };
    tracing::trace!(topic = pull.topic, queue = pull.queue_id, from = pull.from, remark, "pull");
    let header = PullResponse {
        suggest_which_broker_id: pull.next_server.cast_signed(),
        next_begin_offset: batch.next_offset,
        min_offset: batch.min_offset,
        max_offset: batch.max_offset,
    };
    let (ext, remark, body) = (header.to_ext(), Some(remark.to_owned()), joined(batch.records));
    RemotingCommand { ext, remark, body, ..RemotingCommand::response(code) }
}

/// Concatenates records.
pub(super) fn joined(mut records: Vec<Bytes>) -> Bytes {
    if records.len() == 1 { records.remove(0) } else { records.concat().into() }
}
