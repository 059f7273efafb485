//! What a broker registers: the body of `REGISTER_BROKER` (103).
//!
//! The body has one of three layouts, chosen by the sender's protocol version and the first byte. The
//! field `compressed` is unreliable: brokers from 5.0.0 to 5.3.3 set it to false for compressed bodies.
//!
//! | version | first byte | layout |
//! | --- | --- | --- |
//! | < 37 | | the table of topics alone, JSON (RocketMQ `TopicConfigSerializeWrapper`) |
//! | ≥ 37 | `78` | zlib, see `compressed` (`RegisterBrokerBody.encode(true)`) |
//! | ≥ 37 | else | JSON (`RegisterBrokerBody`) |
//! | any | no body | empty tables |

mod compressed;
mod plain;
#[cfg(test)]
mod tests;

use super::{
    BodyError, DataVersion, REGISTER_BODY_VERSION, Table, TopicConfig, TopicQueueMappingInfo, json,
};
use crate::message::body_crc;
use crate::namesrv::RegisterBrokerHeader;

/// The first byte of a zlib stream with the usual window (RFC 1950).
const ZLIB_FIRST_BYTE: u8 = 0x78;

/// RocketMQ's `RegisterBrokerBody` together with its `TopicConfigSerializeWrapper`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct RegisterBody {
    /// The topics that it lists: all, one, or some of them. A topic that is not listed may still exist.
    pub topics: Table<String, TopicConfig>,
    /// The version of the broker's table of topics.
    pub data_version: DataVersion,
    /// Filter servers. `None` keeps the known ones, and an empty list removes them.
    pub filter_servers: Option<Vec<String>>,
    /// 5.x: topic → the static-topic queues that this broker owns.
    pub mapping_infos: Table<String, TopicQueueMappingInfo>,
}

impl RegisterBody {
    /// Reads the body of a registration from a sender of this protocol version.
    ///
    /// This takes no more memory than four times the bytes of the body and a small constant. For a
    /// compressed body the inflated bytes count, of which `inflated_bytes_max` are allowed.
    ///
    /// # Errors
    /// The checksum in the header is not that of the body, the body has another layout than its version
    /// says, or it exceeds one of the limits.
    pub fn decode(
        header: &RegisterBrokerHeader,
        version: i32,
        body: &[u8],
        inflated_bytes_max: usize,
    ) -> Result<Self, BodyError> {
        if header.body_crc32 != 0 && header.body_crc32 != crc32(body) {
            return Err(BodyError::Crc32 { header: header.body_crc32, body: crc32(body) });
        }
        let bare = version < REGISTER_BODY_VERSION;
        match body.first() {
            // A new object of RocketMQ's class has an empty list of filter servers.
            None => Ok(Self { filter_servers: (!bare).then(Vec::new), ..Self::default() }),
            Some(_) if bare => json::read(body, plain::tables_alone),
            Some(&ZLIB_FIRST_BYTE) => compressed::decode(body, version, inflated_bytes_max),
            Some(_) => json::read(body, plain::registration),
        }
    }

    /// How many bytes [`RegisterBody::decode`] has to read for this body: its length, or its inflated length
    /// if it is compressed. This takes the time of inflating, but no memory.
    ///
    /// # Errors
    /// The body cannot be inflated, or inflates to more than `inflated_bytes_max`.
    pub fn bytes_to_read(
        version: i32,
        body: &[u8],
        inflated_bytes_max: usize,
    ) -> Result<usize, BodyError> {
        match body.first() {
            Some(&ZLIB_FIRST_BYTE) if version >= REGISTER_BODY_VERSION => {
                compressed::inflate(body, inflated_bytes_max, &mut std::io::sink())
            }
            _ => Ok(body.len()),
        }
    }

    /// Writes the JSON that a stock broker of this version sends.
    pub fn encode_json(&self, version: i32) -> Vec<u8> {
        plain::encode(self, version)
    }

    /// Writes the compressed form that a stock broker of this version sends.
    pub fn encode_compressed(&self, version: i32) -> Vec<u8> {
        compressed::encode(self, version)
    }
}

/// The checksum in the header of a registration. It is the same as that of a message (RocketMQ `UtilAll.crc32`).
pub fn crc32(body: &[u8]) -> i32 {
    body_crc(body).cast_signed()
}
