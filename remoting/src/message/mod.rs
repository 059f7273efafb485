//! The stored message: a record of the commit log, which the answer to a pull contains unchanged.
//!
//! ```text
//! totalSize i32 | magic i32 | bodyCRC i32 | queueId i32 | flag i32 | queueOffset i64 |
//! physicalOffset i64 | sysFlag i32 | bornTimestamp i64 | bornHost | storeTimestamp i64 |
//! storeHost | reconsumeTimes i32 | preparedTransactionOffset i64 | body (i32 length) |
//! topic (u8 length) | properties (i16 length)
//! ```
//! A host is its IPv4 (4 bytes) or IPv6 address (16), as a bit of sysFlag says, and its port in
//! four bytes. Source: RocketMQ `MessageDecoder`, `CommitLog`.

pub mod batch;
pub mod id;
pub mod properties;
pub mod sys_flag;

#[cfg(test)]
mod tests;

use std::net::{IpAddr, SocketAddr};
use std::time::{SystemTime, UNIX_EPOCH};

use bytes::{Buf, BufMut, Bytes, BytesMut};
use smart_default::SmartDefault;

/// Magic number of a record whose topic length takes one byte; the only one that we write.
pub const MAGIC_V1: u32 = 0xDAA3_20A7;
/// Magic number of a record whose topic length takes two bytes (RocketMQ 5.1 and later).
pub const MAGIC_V2: u32 = 0xDAA3_20AB;

/// Longest topic of a [`MAGIC_V1`] record: its length is a signed byte to Java.
pub const MAX_TOPIC_BYTES: usize = 127;
/// Longest properties: their length is a signed 16-bit integer.
pub const MAX_PROPERTIES_BYTES: usize = 32_767;
/// Bytes of a record with IPv4 hosts besides body, topic and properties.
pub const FIXED_BYTES: usize = 91;
/// What each IPv6 host adds to [`FIXED_BYTES`].
const IPV6_EXTRA_BYTES: usize = 12;

/// A time as messages and requests carry it: in ms since 1970.
pub fn unix_ms(time: SystemTime) -> i64 {
    let since = time.duration_since(UNIX_EPOCH).unwrap_or_default();
    i64::try_from(since.as_millis()).unwrap_or(i64::MAX)
}

/// A message as a broker stores it and a consumer receives it.
#[derive(Debug, Clone, SmartDefault, PartialEq, Eq)]
pub struct StoredMessage {
    /// Queue of the topic.
    pub queue_id: i32,
    /// The application's own flag.
    pub flag: i32,
    /// Position in the queue, from 0.
    pub queue_offset: i64,
    /// Position of the record in the commit log, in bytes.
    pub physical_offset: i64,
    /// See [`sys_flag`]; the two address bits are set from the hosts when written.
    pub sys_flag: i32,
    /// When the producer made it, in ms since 1970.
    pub born_timestamp_ms: i64,
    /// Where the producer sent it from.
    #[default(SocketAddr::from(([0; 4], 0)))]
    pub born_host: SocketAddr,
    /// When the broker took it, in ms since 1970.
    pub store_timestamp_ms: i64,
    /// Where the broker listens.
    #[default(SocketAddr::from(([0; 4], 0)))]
    pub store_host: SocketAddr,
    /// How often consumers have failed to process it.
    pub reconsume_times: i32,
    /// Offset of the half message that this one commits.
    pub prepared_transaction_offset: i64,
    /// The body as it was sent, compressed if sysFlag says so.
    pub body: Bytes,
    /// Topic.
    pub topic: String,
    /// Properties as text, see [`properties`].
    pub properties: String,
}

/// Why bytes are not a record, or a message cannot be written as one.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum MessageError {
    /// The bytes end inside the record.
    #[error("a record of {size} bytes does not fit the {rest} bytes that are there")]
    Truncated {
        /// Size the record claims, or has at least.
        size: usize,
        /// Bytes left.
        rest: usize,
    },
    /// No record can have this size.
    #[error("a record cannot have {0} bytes")]
    Size(i32),
    /// The magic number is wrong.
    #[error("{0:#010x} is not the magic number of a message")]
    Magic(u32),
    /// A length inside the record does not fit it.
    #[error("the record's {0} does not fit its size")]
    Field(&'static str),
    /// A text is not UTF-8.
    #[error("the record's {0} is not UTF-8")]
    NotUtf8(&'static str),
    /// The body has another checksum than when it was written.
    #[error("the body's checksum is {computed:#010x}, the record says {stored:#010x}")]
    Crc {
        /// Checksum of the body that is there.
        computed: u32,
        /// Checksum in the record.
        stored: u32,
    },
    /// A field is longer than the layout allows.
    #[error("the size of the message's {name} is {bytes} bytes, more than {limit}")]
    TooLong {
        /// Which field.
        name: &'static str,
        /// Its length.
        bytes: usize,
        /// What the layout allows.
        limit: usize,
    },
}

/// The checksum of a body: CRC-32 without its highest bit, because Java has no unsigned integers.
pub fn body_crc(body: &[u8]) -> u32 {
    crc32fast::hash(body) & 0x7FFF_FFFF
}

/// Checks that a part of a message is not too long for the layout.
fn within(name: &'static str, bytes: usize, limit: usize) -> Result<(), MessageError> {
    if bytes <= limit { Ok(()) } else { Err(MessageError::TooLong { name, bytes, limit }) }
}

/// A new topic takes over the configuration of this one when its first message arrives.
pub const DEFAULT_TOPIC: &str = "TBW102";
/// A group's retry topic has this prefix: it holds messages that the group is to receive again.
pub const RETRY_PREFIX: &str = "%RETRY%";
/// A group's dead-letter topic has this prefix: it holds messages that the group could not consume.
pub const DEAD_LETTER_PREFIX: &str = "%DLQ%";
/// RocketMQ's tools read with this group. It always exists, and no table lists it, so looking at messages changes nothing.
pub const TOOLS_GROUP: &str = "TOOLS_CONSUMER";
/// The maximum number of queues of a topic on one broker.
pub const QUEUES_MAX: u32 = 65_535;
/// The maximum number of topics that a name cluster accepts in one registration.
pub const REGISTRATION_TOPICS_MAX: usize = 200_000;

/// Topics that only brokers write to (RocketMQ `TopicValidator.isNotAllowedSendTopic`).
pub const FORBIDDEN_TOPICS: &[&str] = &[
    "SCHEDULE_TOPIC_XXXX",
    "RMQ_SYS_TRANS_HALF_TOPIC",
    "RMQ_SYS_TRANS_OP_HALF_TOPIC",
    "TRANS_CHECK_MAX_TIME_TOPIC",
    "SELF_TEST_TOPIC",
    "OFFSET_MOVED_EVENT",
];

/// Whether RocketMQ allows these characters in the name of a topic or a group: letters, digits, and any of `% | - _`.
pub fn has_legal_characters(name: &str) -> bool {
    name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"%|-_".contains(&byte))
}

impl StoredMessage {
    /// The delay level of the next retry, unless the consumer chooses one: 3 for the first, and one more for each further.
    pub fn retry_level(&self) -> i32 {
        self.reconsume_times.max(0).saturating_add(3)
    }

    /// Size of the record in bytes. A stock broker stores a message with a long topic as a [`MAGIC_V2`] record.
    pub fn encoded_bytes(&self) -> usize {
        FIXED_BYTES
            + usize::from(self.topic.len() > MAX_TOPIC_BYTES)
            + host_extra_bytes(self.born_host)
            + host_extra_bytes(self.store_host)
            + self.body.len()
            + self.topic.len()
            + self.properties.len()
    }

    /// Appends the record, or nothing if a field is too long for the layout.
    pub fn encode_into(&self, dst: &mut BytesMut) -> Result<(), MessageError> {
        within("topic", self.topic.len(), MAX_TOPIC_BYTES)?;
        within("properties", self.properties.len(), MAX_PROPERTIES_BYTES)?;
        let size = self.encoded_bytes();
        within("record", size, i32::MAX as usize)?;

        dst.reserve(size);
        dst.put_u32(size as u32);
        dst.put_u32(MAGIC_V1);
        dst.put_u32(body_crc(&self.body));
        dst.put_i32(self.queue_id);
        dst.put_i32(self.flag);
        dst.put_i64(self.queue_offset);
        dst.put_i64(self.physical_offset);
        dst.put_i32(sys_flag::with_hosts(self.sys_flag, self.born_host, self.store_host));
        dst.put_i64(self.born_timestamp_ms);
        put_host(dst, self.born_host);
        dst.put_i64(self.store_timestamp_ms);
        put_host(dst, self.store_host);
        dst.put_i32(self.reconsume_times);
        dst.put_i64(self.prepared_transaction_offset);
        dst.put_u32(self.body.len() as u32);
        dst.put_slice(&self.body);
        dst.put_u8(self.topic.len() as u8);
        dst.put_slice(self.topic.as_bytes());
        dst.put_u16(self.properties.len() as u16);
        dst.put_slice(self.properties.as_bytes());
        Ok(())
    }

    /// Takes one record from the front of `src` and checks the body's checksum. After an error `src` is unchanged.
    /// The body shares the memory of `src`.
    pub fn decode(src: &mut Bytes) -> Result<Self, MessageError> {
        let size = record_bytes(src)?;
        let message = Fields(&src[..size]).message(src)?;
        src.advance(size);
        Ok(message)
    }

    /// Reads all records in the answer to a pull.
    pub fn decode_all(mut src: Bytes) -> Result<Vec<Self>, MessageError> {
        let mut messages = Vec::new();
        while !src.is_empty() {
            messages.push(Self::decode(&mut src)?);
        }
        Ok(messages)
    }

    /// The value of a property.
    pub fn property(&self, name: &str) -> Option<&str> {
        properties::get(&self.properties, name)
    }

    /// The id by which a broker finds the message: its store host and physical offset.
    pub fn offset_id(&self) -> String {
        id::offset_id(self.store_host, self.physical_offset)
    }
}

/// The size of the record at the front of `src`, if it is complete.
fn record_bytes(src: &[u8]) -> Result<usize, MessageError> {
    let Some((size, rest)) = src.split_first_chunk::<4>() else {
        return Err(MessageError::Truncated { size: FIXED_BYTES, rest: src.len() });
    };
    let size = i32::from_be_bytes(*size);
    let bytes = usize::try_from(size).ok().filter(|bytes| *bytes >= FIXED_BYTES);
    let bytes = bytes.ok_or(MessageError::Size(size))?;
    if let Some(magic) = rest.first_chunk::<4>().map(|magic| u32::from_be_bytes(*magic))
        && ![MAGIC_V1, MAGIC_V2].contains(&magic)
    {
        return Err(MessageError::Magic(magic));
    }
    if bytes > src.len() {
        return Err(MessageError::Truncated { size: bytes, rest: src.len() });
    }
    Ok(bytes)
}

/// The bytes of one record that have not been read yet.
struct Fields<'a>(&'a [u8]);

impl<'a> Fields<'a> {
    /// `whole` is the memory that the record lies in.
    fn message(&mut self, whole: &Bytes) -> Result<StoredMessage, MessageError> {
        // Every record with at least FIXED_BYTES has the fields before the first host.
        let src = &mut self.0;
        let (_size, magic, stored) = (src.get_u32(), src.get_u32(), src.get_u32());
        let (queue_id, flag) = (src.get_i32(), src.get_i32());
        let (queue_offset, physical_offset) = (src.get_i64(), src.get_i64());
        let sys_flag = src.get_i32();
        // The fields are read in the order in which they stand here.
        let message = StoredMessage {
            queue_id,
            flag,
            queue_offset,
            physical_offset,
            sys_flag,
            born_timestamp_ms: src.get_i64(),
            born_host: self.host(sys_flag & sys_flag::BORN_HOST_V6 != 0, "born host")?,
            store_timestamp_ms: self.take(8, "store timestamp")?.get_i64(),
            store_host: self.host(sys_flag & sys_flag::STORE_HOST_V6 != 0, "store host")?,
            reconsume_times: self.take(4, "reconsume times")?.get_i32(),
            prepared_transaction_offset: self.take(8, "transaction offset")?.get_i64(),
            body: whole.slice_ref(self.counted(4, ["body length", "body"])?),
            topic: self.text(if magic == MAGIC_V1 { 1 } else { 2 }, ["topic length", "topic"])?,
            properties: lossy_text(self.counted(2, ["properties length", "properties"])?),
        };
        if !self.0.is_empty() {
            return Err(MessageError::Field("size"));
        }
        let computed = body_crc(&message.body);
        if computed == stored { Ok(message) } else { Err(MessageError::Crc { computed, stored }) }
    }

    fn take(&mut self, bytes: usize, what: &'static str) -> Result<&'a [u8], MessageError> {
        self.0.split_off(..bytes).ok_or(MessageError::Field(what))
    }

    /// Takes a length of `bytes` bytes, and then the part that is this long. `what` names both in errors.
    fn counted(&mut self, bytes: usize, what: [&'static str; 2]) -> Result<&'a [u8], MessageError> {
        let length = self.take(bytes, what[0])?.get_uint(bytes);
        self.take(length as usize, what[1])
    }

    fn text(&mut self, bytes: usize, what: [&'static str; 2]) -> Result<String, MessageError> {
        let text = std::str::from_utf8(self.counted(bytes, what)?);
        text.map(str::to_owned).map_err(|_| MessageError::NotUtf8(what[1]))
    }

    fn host(&mut self, v6: bool, what: &'static str) -> Result<SocketAddr, MessageError> {
        let ip = match v6 {
            false => IpAddr::from(self.take(4, what)?.get_u32().to_be_bytes()),
            true => IpAddr::from(self.take(16, what)?.get_u128().to_be_bytes()),
        };
        let port = self.take(4, what)?.get_u32();
        Ok(SocketAddr::new(ip, u16::try_from(port).map_err(|_| MessageError::Field(what))?))
    }
}

/// A stock broker stores the properties of a batch as they came, in any encoding, and such a record must not block its
/// queue. Each byte that is not UTF-8 becomes `?`, so that the record keeps its size.
fn lossy_text(bytes: &[u8]) -> String {
    let repair =
        |part: std::str::Utf8Chunk<'_>| part.valid().to_owned() + &"?".repeat(part.invalid().len());
    str::from_utf8(bytes).map_or_else(|_| bytes.utf8_chunks().map(repair).collect(), str::to_owned)
}

fn put_host(dst: &mut BytesMut, host: SocketAddr) {
    match host.ip() {
        IpAddr::V4(ip) => dst.put_slice(&ip.octets()),
        IpAddr::V6(ip) => dst.put_slice(&ip.octets()),
    }
    dst.put_u32(u32::from(host.port()));
}

fn host_extra_bytes(host: SocketAddr) -> usize {
    if host.is_ipv6() { IPV6_EXTRA_BYTES } else { 0 }
}
