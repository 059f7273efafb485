//! [`Received`]: a message as a consumer gets it. The functions are pure.

use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use bytes::Bytes;
use signpost_producer::{MessageQueue, decompress};
use signpost_remoting::message::{RETRY_PREFIX, StoredMessage, batch, properties, sys_flag};

use crate::error::Error;

/// The limit on a decompressed body. By default, brokers accept bodies of up to 4 MiB.
const BODY_BYTES_MAX: usize = 64 << 20;
/// The maximum number of messages in a batch that is stored as one record.
const BATCH_MAX: usize = 1 << 18;

/// A message that was read from a queue.
#[derive(Debug, Clone)]
pub struct Received {
    /// Shared, so that a message is cheap to move and to clone.
    pub(super) stored: Arc<StoredMessage>,
    queue: Arc<MessageQueue>,
    /// How often it has failed in this consumer without going back to the broker.
    pub(super) failures_here: u32,
}

impl Received {
    /// The body, decompressed at each call if it is stored compressed.
    ///
    /// # Errors
    /// It is marked as compressed but cannot be decompressed, or would have more than 64 MiB.
    pub fn body(&self) -> Result<Bytes, Error> {
        Ok(decompress(self.stored.sys_flag, &self.stored.body, BODY_BYTES_MAX)?)
    }

    /// The body as text.
    ///
    /// # Errors
    /// As [`Received::body`], or it is not UTF-8.
    pub fn text(&self) -> Result<String, Error> {
        Ok(std::str::from_utf8(&self.body()?)?.to_owned())
    }

    /// The topic that it was sent to, also when it comes from a retry topic.
    #[must_use]
    pub fn topic(&self) -> &str {
        let is_retry = self.queue.topic.starts_with(RETRY_PREFIX);
        let first = is_retry.then(|| self.property(properties::RETRY_TOPIC));
        first.flatten().unwrap_or(&self.queue.topic)
    }

    /// The queue that it was read from.
    #[must_use]
    pub fn queue(&self) -> &MessageQueue {
        &self.queue
    }

    /// Its offset in that queue.
    #[must_use]
    pub fn offset(&self) -> i64 {
        self.stored.queue_offset
    }

    /// The id that the producer gave it, or else the one by which its broker first stored it. Retries keep it.
    #[must_use]
    pub fn id(&self) -> String {
        let names = [properties::UNIQ_KEY, properties::ORIGIN_MESSAGE_ID];
        let [own, origin] = properties::get_each(&self.stored.properties, names);
        own.or(origin).map_or_else(|| self.stored.offset_id(), str::to_owned)
    }

    /// Its tag.
    #[must_use]
    pub fn tag(&self) -> Option<&str> {
        self.property(properties::TAGS)
    }

    /// Its keys.
    pub fn keys(&self) -> impl Iterator<Item = &str> {
        self.property(properties::KEYS).unwrap_or_default().split(' ').filter(|key| !key.is_empty())
    }

    /// The value of a property.
    #[must_use]
    pub fn property(&self, name: &str) -> Option<&str> {
        self.stored.property(name)
    }

    /// All properties, RocketMQ's own too.
    pub fn properties(&self) -> impl Iterator<Item = (&str, &str)> {
        properties::iter(&self.stored.properties)
    }

    /// How often the group has failed to process it before.
    #[must_use]
    pub fn retries(&self) -> u32 {
        u32::try_from(self.stored.reconsume_times).unwrap_or(0).saturating_add(self.failures_here)
    }

    /// When the broker stored it.
    #[must_use]
    pub fn stored_at(&self) -> SystemTime {
        let since = Duration::from_millis(self.stored.store_timestamp_ms.try_into().unwrap_or(0));
        UNIX_EPOCH.checked_add(since).unwrap_or(UNIX_EPOCH)
    }

    /// The record as the broker has it, with its flag, hosts and times. The body may be compressed.
    #[must_use]
    pub fn record(&self) -> &StoredMessage {
        &self.stored
    }

    /// Whether it shares its record with other messages.
    pub(super) fn is_of_batch(&self) -> bool {
        self.stored.sys_flag & sys_flag::WRAPPED_BATCH == sys_flag::WRAPPED_BATCH
    }
}

/// The wanted messages among the records that a pull from offset `from` has brought. Each has the offset from which it
/// would be read again, and its size.
///
/// Brokers compare only the hashes of tags, so the tags are compared here. A 5.x topic with `queue.type=BatchCQ` stores a
/// batch as one record (RocketMQ `MessageDecoder.decodeMessage`).
pub(super) fn wanted(
    records: Vec<StoredMessage>,
    queue: &Arc<MessageQueue>,
    from: i64,
    tags: &[String],
) -> Result<Vec<(i64, usize, Received)>, String> {
    let mut found = Vec::with_capacity(records.len());
    for stored in records {
        // Each unfinished message of a batch keeps the progress at the batch's record.
        let again_from = stored.queue_offset.max(from);
        let mut keep = |one: Received| {
            let has_tag = || one.tag().is_some_and(|own| tags.iter().any(|tag| tag == own));
            if one.offset() >= from && (tags.is_empty() || has_tag()) {
                found.push((again_from, one.stored.encoded_bytes(), one));
            }
        };
        let whole =
            Received { stored: Arc::new(stored), queue: Arc::clone(queue), failures_here: 0 };
        if !whole.is_of_batch() {
            keep(whole);
            continue;
        }
        let body = whole.body().map_err(|error| error.to_string())?;
        let batch = batch::decode(body, BATCH_MAX).map_err(|error| error.to_string())?;
        for (at, inner) in (0..).zip(batch) {
            let mut one = whole.clone();
            let stored = Arc::make_mut(&mut one.stored);
            stored.queue_offset = whole.offset().saturating_add(at);
            stored.sys_flag &= !sys_flag::COMPRESSED;
            (stored.flag, stored.body, stored.properties) =
                (inner.flag, inner.body, inner.properties);
            keep(one);
        }
    }
    Ok(found)
}

#[cfg(test)]
mod tests {
    use signpost_remoting::body::heartbeat::hash_code;

    use super::*;

    fn record(queue_offset: i64, tag: &str) -> StoredMessage {
        let properties = format!("TAGS\u{1}{tag}");
        StoredMessage { queue_offset, body: "body".into(), properties, ..StoredMessage::default() }
    }

    fn read(records: Vec<StoredMessage>, from: i64, tags: &[String]) -> Vec<(i64, i64, String)> {
        let queue = MessageQueue { topic: "T".into(), broker_name: "b".into(), queue_id: 0 };
        let found = wanted(records, &Arc::new(queue), from, tags).unwrap().into_iter();
        found.map(|(again, _, one)| (again, one.offset(), one.text().unwrap())).collect()
    }

    #[test]
    fn a_tag_with_the_same_hash_is_not_wanted() {
        assert_eq!(hash_code("Aa"), hash_code("BB"));
        let records = vec![record(3, "BB"), record(4, "Aa"), record(5, "")];
        assert_eq!(read(records.clone(), 3, &["Aa".into()]), [(4, 4, "body".into())]);
        assert_eq!(read(records, 3, &[]).len(), 3);
    }

    #[test]
    fn a_batch_in_one_record_is_taken_apart_from_where_the_group_is() {
        let inner = ["a", "b", "c"].map(|body| batch::BatchMessage {
            flag: 0,
            body: body.into(),
            properties: String::new(),
        });
        let body = batch::encode(&inner).unwrap();
        let whole = StoredMessage { sys_flag: sys_flag::WRAPPED_BATCH, body, ..record(10, "") };
        assert_eq!(read(vec![whole], 11, &[]), [(11, 11, "b".into()), (11, 12, "c".into())]);
    }
}
