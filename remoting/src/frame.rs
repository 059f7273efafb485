//! Frames: `length u32 | header type u8, header length u24 | header | body`, all big-endian.
//!
//! The codec serves `tokio_util`'s `Framed` and the connection engine. Lengths are checked as soon as they
//! have arrived, before memory is allocated for the rest. The buffer of a frame grows only with the bytes
//! that have really arrived.
//! Source: RocketMQ `NettyDecoder`, `RemotingCommand.decode`.

use std::fmt::NumBuffer;

use bytes::{Buf, BufMut, BytesMut};
use smart_default::SmartDefault;
use tokio_util::codec::{Decoder, Encoder};

use crate::prepared::{Halves, Prepared};
use crate::{HeaderKind, OtherProtocol, RemotingCommand, header};

/// Bytes of the length word, which the length does not count.
const LENGTH_WORD_BYTES: usize = 4;
/// Bytes of header type and header length.
const HEADER_WORD_BYTES: usize = 4;
/// Where in a frame the header begins.
const HEADER_START: usize = LENGTH_WORD_BYTES + HEADER_WORD_BYTES;
/// Largest value of the 24-bit header length.
const HEADER_LENGTH_MAX_BYTES: usize = 0x00FF_FFFF;
/// The buffer of a larger frame is freed with the frame's body. A smaller buffer is reused until the connection closes.
const REUSED_BYTES_MAX: usize = 2 * 1024 * 1024;

/// The limits of one frame.
#[derive(Debug, Clone, Copy, SmartDefault, PartialEq, Eq)]
pub struct FrameLimits {
    /// Largest whole frame, length word included. RocketMQ's default is 16 MiB.
    #[default(16 * 1024 * 1024)]
    pub max_frame_bytes: usize,
    /// Largest header. Headers carry message properties (at most 32,767 characters, six bytes each
    /// when all are escaped) and little else.
    #[default(1024 * 1024)]
    pub max_header_bytes: usize,
}

/// Why bytes are not a frame, or a command cannot be written as one. After an error of decoding it is unknown
/// where the next frame begins, so the connection must be closed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum FrameError {
    /// Reading or writing failed.
    #[error("the connection failed: {0}")]
    Io(#[from] std::io::Error),
    /// The frame is larger than the limit.
    #[error("a frame of {bytes} bytes is over the limit of {limit}")]
    TooLarge {
        /// Size the frame has or claims, length word included.
        bytes: usize,
        /// The limit in force.
        limit: usize,
    },
    /// The peer speaks another protocol.
    #[error("the peer speaks {0}, which this port does not")]
    OtherProtocol(OtherProtocol),
    /// The length word does not even cover the header word.
    #[error("a frame's length must be at least 4, got {0}")]
    LengthTooSmall(usize),
    /// The header is larger than its limit.
    #[error("a header of {bytes} bytes is over the limit of {limit}")]
    HeaderTooLarge {
        /// Size the header has or claims.
        bytes: usize,
        /// The limit in force.
        limit: usize,
    },
    /// The header is said to be longer than the frame.
    #[error("a header of {header} bytes does not fit its frame of {rest} bytes")]
    HeaderBeyondFrame {
        /// Claimed header length.
        header: usize,
        /// Bytes the frame has for header and body.
        rest: usize,
    },
    /// The header type is neither JSON (0) nor binary (1).
    #[error("header type {0} is neither JSON (0) nor RocketMQ (1)")]
    HeaderType(u8),
    /// The header's bytes do not parse.
    #[error("the header cannot be read: {0}")]
    Header(String),
    /// The command does not fit the binary header it is to be written with.
    #[error("the command cannot be written with a binary header: {0}")]
    NotBinary(&'static str),
}

/// Reads and writes frames within these limits.
#[derive(Debug, Clone, Default)]
pub struct FrameCodec {
    limits: FrameLimits,
}

impl FrameCodec {
    /// A codec with these limits.
    pub fn new(limits: FrameLimits) -> Self {
        Self { limits }
    }

    /// Returns the header kind, the header length and the whole length of the first frame in `src`, once its
    /// first eight bytes have arrived. The lengths are within the limits.
    fn boundaries(&self, src: &[u8]) -> Result<Option<(HeaderKind, usize, usize)>, FrameError> {
        let Some((length_word, rest)) = src.split_first_chunk::<LENGTH_WORD_BYTES>() else {
            return Ok(None);
        };
        let length = u32::from_be_bytes(*length_word) as usize;
        let whole = length.saturating_add(LENGTH_WORD_BYTES);
        if whole > self.limits.max_frame_bytes {
            let too_large =
                FrameError::TooLarge { bytes: whole, limit: self.limits.max_frame_bytes };
            return Err(
                OtherProtocol::of(*length_word).map_or(too_large, FrameError::OtherProtocol)
            );
        }
        if length < HEADER_WORD_BYTES {
            return Err(FrameError::LengthTooSmall(length));
        }
        let Some(header_word) = rest.first_chunk::<HEADER_WORD_BYTES>() else {
            return Ok(None);
        };
        let kind = match header_word[0] {
            0 => HeaderKind::Json,
            1 => HeaderKind::Binary,
            other => return Err(FrameError::HeaderType(other)),
        };
        let header = u32::from_be_bytes(*header_word) as usize & HEADER_LENGTH_MAX_BYTES;
        let rest = length - HEADER_WORD_BYTES;
        if header > rest {
            return Err(FrameError::HeaderBeyondFrame { header, rest });
        }
        if header > self.limits.max_header_bytes {
            let limit = self.limits.max_header_bytes;
            return Err(FrameError::HeaderTooLarge { bytes: header, limit });
        }
        Ok(Some((kind, header, whole)))
    }

    /// Reads the first frame of `src` into `command`, whose memory is used again. `false` means that the frame is
    /// incomplete, and nothing has changed. After an error `command` must not be used.
    pub(crate) fn decode_into(
        &self,
        src: &mut BytesMut,
        command: &mut RemotingCommand,
    ) -> Result<bool, FrameError> {
        let Some((kind, header, whole)) = self.boundaries(src)? else {
            return Ok(false);
        };
        if src.len() < whole {
            return Ok(false);
        }
        let body_start = HEADER_START + header;
        let header = &src[HEADER_START..body_start];
        match kind {
            HeaderKind::Json => header::json::decode(header, command)?,
            HeaderKind::Binary => *command = header::binary::decode(header)?,
        }
        if whole == body_start {
            // Without a body nothing points into the buffer, so it can be used again.
            skip(src, whole);
        } else {
            command.body = src.split_to(whole).freeze();
            command.body.advance(body_start);
            if whole > REUSED_BYTES_MAX {
                *src = BytesMut::from(&src[..]);
            }
        }
        Ok(true)
    }

    /// Appends the command's frame to `dst`; on an error `dst` is as before.
    pub fn encode_into(
        &self,
        command: &RemotingCommand,
        dst: &mut BytesMut,
    ) -> Result<(), FrameError> {
        let start = dst.len();
        self.append(command, dst).inspect_err(|_| dst.truncate(start))
    }

    fn append(&self, command: &RemotingCommand, dst: &mut BytesMut) -> Result<(), FrameError> {
        let start = dst.len();
        dst.put_bytes(0, HEADER_START);
        let kind = command.header;
        match kind {
            HeaderKind::Json => header::json::encode(command, dst),
            HeaderKind::Binary => header::binary::encode(command, dst)?,
        }
        let words = self.words(kind, dst.len() - start - HEADER_START, command.body.len())?;
        dst[start..][..words.len()].copy_from_slice(&words);
        dst.extend_from_slice(&command.body);
        Ok(())
    }

    /// Appends the frame of a prepared response to the request with this id and header kind; on an
    /// error `dst` is as before.
    pub(crate) fn encode_prepared(
        &self,
        response: &Prepared,
        opaque: i32,
        kind: HeaderKind,
        body: &[u8],
        dst: &mut BytesMut,
    ) -> Result<(), FrameError> {
        let (mut digits, big_endian) = (NumBuffer::new(), opaque.to_be_bytes());
        let (Halves { before, after }, id) = match kind {
            HeaderKind::Json => (&response.json, opaque.format_into(&mut digits).as_bytes()),
            HeaderKind::Binary => (&response.binary, &big_endian[..]),
        };
        let words = self.words(kind, before.len() + id.len() + after.len(), body.len())?;
        for part in [&words[..], &before[..], id, &after[..], body] {
            dst.extend_from_slice(part);
        }
        Ok(())
    }

    /// The first eight bytes of a frame whose header and body have these lengths.
    fn words(&self, kind: HeaderKind, header: usize, body: usize) -> Result<[u8; 8], FrameError> {
        let header_limit = self.limits.max_header_bytes.min(HEADER_LENGTH_MAX_BYTES);
        if header > header_limit {
            return Err(FrameError::HeaderTooLarge { bytes: header, limit: header_limit });
        }
        let whole = HEADER_START + header + body;
        let limit = self.limits.max_frame_bytes.min(u32::MAX as usize);
        if whole > limit {
            return Err(FrameError::TooLarge { bytes: whole, limit });
        }
        let length = (whole - LENGTH_WORD_BYTES) as u64;
        Ok((length << 32 | (kind as u64) << 24 | header as u64).to_be_bytes())
    }
}

impl Decoder for FrameCodec {
    type Item = RemotingCommand;
    type Error = FrameError;

    fn decode(&mut self, src: &mut BytesMut) -> Result<Option<RemotingCommand>, FrameError> {
        let mut command = RemotingCommand::default();
        Ok(self.decode_into(src, &mut command)?.then_some(command))
    }
}

/// Removes the first bytes of a buffer. If they were all of it, its whole capacity can be used again.
pub(crate) fn skip(buffer: &mut BytesMut, bytes: usize) {
    if bytes == buffer.len() {
        buffer.clear();
    } else {
        buffer.advance(bytes);
    }
}

impl Encoder<RemotingCommand> for FrameCodec {
    type Error = FrameError;

    fn encode(&mut self, command: RemotingCommand, dst: &mut BytesMut) -> Result<(), FrameError> {
        self.encode_into(&command, dst)
    }
}

#[cfg(test)]
mod tests;
