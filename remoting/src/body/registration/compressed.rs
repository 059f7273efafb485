//! Compressed registrations. Each is a zlib stream with this content:
//!
//! ```text
//! i32 n, n bytes          the data version, JSON
//! i32 count               topics, each i32 n, n bytes:
//!                           name readQueueNums writeQueueNums perm topicFilterType[ attributes]
//! i32 n, n bytes          the filter servers, a JSON list
//! i32 count               from version 413 on: mappings, each i32 n, n bytes of JSON
//! ```
//!
//! Integers are big-endian. The layout has no `topicSysFlag` and no `order`.
//! Source: RocketMQ `RegisterBrokerBody.encode` and `decode`, `TopicConfig.encode`.

use std::io::{self, Read as _, Write};

use bytes::Buf as _;
use flate2::Compression;
use flate2::bufread::ZlibDecoder;
use flate2::write::ZlibEncoder;

use super::RegisterBody;
use super::plain::filter_servers;
use crate::body::json::{self, Allowance};
use crate::body::{
    BodyError, MAPPING_VERSION, TOPICS_MAX, Table, TopicConfig, TopicQueueMappingInfo,
};

/// Bytes of each length and each count.
const WORD_BYTES: usize = 4;

/// Reads what a broker of this version sends.
pub(super) fn decode(
    body: &[u8],
    version: i32,
    inflated_bytes_max: usize,
) -> Result<RegisterBody, BodyError> {
    // The buffer grows by doubling, so that it takes up to three times the inflated bytes.
    let mut inflated = Vec::new();
    inflate(body, inflated_bytes_max, &mut inflated)?;
    inflated.shrink_to_fit();
    let allowance = Allowance::of(inflated.len());
    allowance.take(inflated.len()).map_err(json::refused)?;
    let mut rest = Rest(&inflated);
    let data_version = rest.counted("the data version")?;
    let data_version = json::read_part(data_version, &allowance, json::object)?;
    let topics = rest.table("topics", "a topic", &allowance, topic)?;
    let filter_servers =
        json::read_value(rest.counted("the filter servers")?, &allowance, filter_servers)?;
    // A 5.x broker that gives the version of 4.x writes mappings too. They are not read.
    let mapping_infos = match version >= MAPPING_VERSION {
        true => rest.table("mappings", "a mapping", &allowance, mapping)?,
        false => Table::default(),
    };
    Ok(RegisterBody { topics, data_version, filter_servers, mapping_infos })
}

/// Inflates a body to at most `max_bytes`, and returns how many bytes it has written.
pub(super) fn inflate(
    body: &[u8],
    max_bytes: usize,
    to: &mut impl Write,
) -> Result<usize, BodyError> {
    // One more byte shows whether the body is larger than allowed.
    let readable = u64::try_from(max_bytes).unwrap_or(u64::MAX).saturating_add(1);
    let copied = io::copy(&mut ZlibDecoder::new(body).take(readable), to);
    let bytes = copied.map_err(|error| BodyError::Zlib(error.to_string()))?;
    let bytes = usize::try_from(bytes).ok().filter(|bytes| *bytes <= max_bytes);
    bytes.ok_or(BodyError::TooLarge { limit: max_bytes })
}

/// The inflated bytes that have not been read yet.
struct Rest<'a>(&'a [u8]);

impl<'a> Rest<'a> {
    fn word(&mut self, what: &str) -> Result<usize, BodyError> {
        let Ok(number) = self.0.try_get_i32() else {
            return Err(BodyError::Layout(format!("it ends where the length of {what} should be")));
        };
        usize::try_from(number)
            .map_err(|_| BodyError::Layout(format!("the length of {what} is {number}")))
    }

    /// The next part, whose length is in the word before it.
    fn counted(&mut self, what: &str) -> Result<&'a [u8], BodyError> {
        let (length, there) = (self.word(what)?, self.0.len());
        self.0.split_off(..length).ok_or_else(|| {
            BodyError::Layout(format!("{what} should have {length} bytes, and {there} are left"))
        })
    }

    /// A count, and this many parts, each of which is read with `read`. The table is allocated only if there are enough
    /// bytes left for them, and the allowance has their memory. `all` and `one` name them in errors.
    fn table<V>(
        &mut self,
        all: &str,
        one: &str,
        allowance: &Allowance,
        read: impl Fn(&[u8], &Allowance) -> Result<(String, V), BodyError>,
    ) -> Result<Table<String, V>, BodyError> {
        let (count, there) = (self.word(all)?, self.0.len());
        if count > TOPICS_MAX.min(there / WORD_BYTES) {
            let text = format!("{count} {all} are said to be in {there} bytes");
            return Err(BodyError::Layout(text));
        }
        allowance.take_all(count, Table::<String, V>::ENTRY_BYTES).map_err(json::refused)?;
        let mut entries = Vec::with_capacity(count);
        for _ in 0..count {
            entries.push(read(self.counted(one)?, allowance)?);
        }
        Ok(Table::of_listed(entries))
    }
}

fn mapping(
    part: &[u8],
    allowance: &Allowance,
) -> Result<(String, TopicQueueMappingInfo), BodyError> {
    let info: TopicQueueMappingInfo = json::read_part(part, allowance, json::object)?;
    allowance.take(info.topic.len()).map_err(json::refused)?;
    Ok((info.topic.clone(), info))
}

/// Reads the line of one topic. Only its first five spaces separate values, because the attributes may contain
/// spaces.
fn topic(line: &[u8], allowance: &Allowance) -> Result<(String, TopicConfig), BodyError> {
    let wrong = |what: &str| {
        let shown = String::from_utf8_lossy(&line[..line.len().min(160)]);
        BodyError::Layout(format!("the topic line {shown:?} {what}"))
    };
    let text = std::str::from_utf8(line).map_err(|_| wrong("is not UTF-8"))?;
    let mut parts = text.splitn(6, ' ');
    let mut next = || parts.next().ok_or_else(|| wrong("has fewer than five parts"));
    let name = next()?;
    let mut number = || next()?.parse().map_err(|_| wrong("has no number where one should be"));
    let (read_queue_nums, write_queue_nums, perm) = (number()?, number()?, number()?);
    if !["SINGLE_TAG", "MULTI_TAG"].contains(&next()?) {
        return Err(wrong("has an unknown filter type"));
    }
    if name.is_empty() {
        return Err(wrong("has no name"));
    }
    allowance.take(name.len()).map_err(json::refused)?;
    let config = TopicConfig { read_queue_nums, write_queue_nums, perm, ..TopicConfig::default() };
    Ok((name.to_owned(), config))
}

/// Writes what a broker of this version sends.
pub(super) fn encode(body: &RegisterBody, version: i32) -> Vec<u8> {
    let mapped = version >= MAPPING_VERSION;
    let mut plain = Vec::new();
    put(&mut plain, &body.data_version.to_json(version));
    put_word(&mut plain, body.topics.len());
    for (name, config) in body.topics.iter() {
        let TopicConfig { read_queue_nums, write_queue_nums, perm, .. } = config;
        let attributes = if mapped { " {}" } else { "" };
        let line =
            format!("{name} {read_queue_nums} {write_queue_nums} {perm} SINGLE_TAG{attributes}");
        put(&mut plain, line.as_bytes());
    }
    put(&mut plain, &json::standard(&body.filter_servers));
    if mapped {
        put_word(&mut plain, body.mapping_infos.len());
        for info in body.mapping_infos.values() {
            put(&mut plain, &json::legacy(info));
        }
    }
    zlib(&plain)
}

pub(super) fn zlib(plain: &[u8]) -> Vec<u8> {
    let mut zlib = ZlibEncoder::new(Vec::new(), Compression::best());
    let compressed = zlib.write_all(plain).and_then(|()| zlib.finish());
    compressed.expect("compressing into memory does not fail")
}

fn put(plain: &mut Vec<u8>, bytes: &[u8]) {
    put_word(plain, bytes.len());
    plain.extend_from_slice(bytes);
}

fn put_word(plain: &mut Vec<u8>, number: usize) {
    let word = i32::try_from(number).expect("no part of a registration has 2 GiB");
    plain.extend_from_slice(&word.to_be_bytes());
}
