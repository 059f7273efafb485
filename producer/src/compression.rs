//! Compresses and decompresses bodies. The functions are pure.
//!
//! A message's sysFlag says whether the body is compressed, and how ([`sys_flag`]). Brokers store and deliver the
//! compressed bytes as they are, so stock consumers have to read what is written here. Source: RocketMQ
//! `CompressionType`, `Compressor`.
//!
//! For zstd the reference library is used, because it has the levels that stock producers use. Like them, this module
//! writes LZ4 as frames, not as bare blocks.

use std::io::{self, Read, Write as _};

use bytes::Bytes;
use signpost_remoting::message::sys_flag;
use smart_default::SmartDefault;

/// A compression format.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Codec {
    /// Zlib. Every RocketMQ client can read it.
    #[default]
    Zlib,
    /// LZ4 in frame format: the fastest. Consumers from 4.9.4 on can read it.
    Lz4,
    /// Zstandard: the smallest result. Consumers from 4.9.4 on can read it.
    Zstd,
}

impl Codec {
    /// Its bits in a sysFlag.
    fn bits(self) -> i32 {
        sys_flag::COMPRESSED
            | match self {
                Self::Zlib => sys_flag::COMPRESSION_ZLIB,
                Self::Lz4 => sys_flag::COMPRESSION_LZ4,
                Self::Zstd => sys_flag::COMPRESSION_ZSTD,
            }
    }
}

/// How a producer compresses.
#[derive(Debug, Clone, Copy, SmartDefault, PartialEq, Eq)]
pub struct Compression {
    /// The format.
    pub codec: Codec,
    /// The level, from 0 to 9. LZ4 ignores it. RocketMQ's default is 5.
    #[default(5)]
    pub level: u8,
    /// Shorter bodies are not compressed (RocketMQ `compressMsgBodyOverHowmuch`, 4 KiB).
    #[default(4096)]
    pub from_bytes: usize,
}

/// The highest level that all codecs know.
pub(crate) const MAX_LEVEL: u8 = 9;

impl Compression {
    /// The body to send, and its bits in the sysFlag. If compression would make the body larger, it is sent as it is.
    /// Stock producers send the larger one.
    pub(crate) fn apply(&self, body: &Bytes) -> (Bytes, i32) {
        if body.len() < self.from_bytes {
            return (body.clone(), 0);
        }
        match self.compress(body) {
            Ok(smaller) if smaller.len() < body.len() => (smaller.into(), self.codec.bits()),
            Ok(_grown) => (body.clone(), 0),
            Err(error) => {
                tracing::warn!(%error, "a body could not be compressed and is sent as it is");
                (body.clone(), 0)
            }
        }
    }

    fn compress(&self, body: &[u8]) -> io::Result<Vec<u8>> {
        let compressed = Vec::with_capacity(body.len() / 2);
        match self.codec {
            Codec::Zlib => {
                let level = flate2::Compression::new(self.level.into());
                let mut encoder = flate2::write::ZlibEncoder::new(compressed, level);
                encoder.write_all(body)?;
                encoder.finish()
            }
            Codec::Lz4 => {
                let mut encoder = lz4_flex::frame::FrameEncoder::new(compressed);
                encoder.write_all(body)?;
                encoder.finish().map_err(io::Error::other)
            }
            Codec::Zstd => zstd::stream::encode_all(body, self.level.into()),
        }
    }
}

/// Why a body cannot be decompressed.
#[derive(Debug, thiserror::Error)]
pub enum DecompressError {
    /// The format is unknown.
    #[error("the sysFlag names a compression that is not known: {0:#x}")]
    Unknown(i32),
    /// The result would be larger than the limit.
    #[error("the body inflates to more than {limit_bytes} bytes")]
    TooLarge {
        /// The limit in force.
        limit_bytes: usize,
    },
    /// The bytes are not in the format that the sysFlag names.
    #[error("the body cannot be inflated: {0}")]
    Corrupt(#[from] io::Error),
}

/// Decompresses a body, as a consumer does with a stored message. It never takes more memory than twice `limit_bytes`
/// and the window of a decoder (8 MiB at most).
///
/// # Errors
/// See [`DecompressError`].
pub fn decompress(flag: i32, body: &Bytes, limit_bytes: usize) -> Result<Bytes, DecompressError> {
    if flag & sys_flag::COMPRESSED == 0 {
        return Ok(body.clone());
    }
    match flag & sys_flag::COMPRESSION_MASK {
        // Clients before 4.9.4 only knew zlib and set no type.
        0 | sys_flag::COMPRESSION_ZLIB => {
            read(flate2::read::ZlibDecoder::new(&**body), limit_bytes)
        }
        sys_flag::COMPRESSION_LZ4 => read(lz4_flex::frame::FrameDecoder::new(&**body), limit_bytes),
        sys_flag::COMPRESSION_ZSTD => {
            let mut decoder = zstd::stream::read::Decoder::with_buffer(&**body)?;
            // A frame may ask for a window far larger than its content. `read` limits only the content.
            decoder.window_log_max(ZSTD_WINDOW_LOG_MAX)?;
            read(decoder, limit_bytes)
        }
        bits => Err(DecompressError::Unknown(bits)),
    }
}

/// A window of 8 MiB, which every zstd decoder must support. It is twice the longest body.
const ZSTD_WINDOW_LOG_MAX: u32 = 23;

fn read(from: impl Read, limit_bytes: usize) -> Result<Bytes, DecompressError> {
    let mut plain = Vec::new();
    let limit = u64::try_from(limit_bytes).unwrap_or(u64::MAX);
    from.take(limit.saturating_add(1)).read_to_end(&mut plain)?;
    if plain.len() > limit_bytes {
        return Err(DecompressError::TooLarge { limit_bytes });
    }
    Ok(plain.into())
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use signpost_testkit::random::Random;

    const LIMIT: usize = 1 << 20;

    fn with(codec: Codec) -> Compression {
        Compression { codec, ..Compression::default() }
    }

    fn compressible(bytes: usize) -> Bytes {
        b"a name service that outlives its disks; ".iter().copied().cycle().take(bytes).collect()
    }

    #[test]
    fn a_body_that_would_grow_stays_as_it_is() {
        let mut random = Random(1);
        let noise: Bytes = (0..8192).map(|_| random.below(256) as u8).collect();
        for codec in [Codec::Zlib, Codec::Lz4, Codec::Zstd] {
            assert_eq!(with(codec).apply(&noise), (noise.clone(), 0), "{codec:?}");
        }
    }

    #[test]
    fn what_former_clients_flag_is_zlib_and_what_is_not_flagged_stays() {
        let body = compressible(5000);
        let (sent, _) = with(Codec::Zlib).apply(&body);
        assert_eq!(decompress(sys_flag::COMPRESSED, &sent, LIMIT).unwrap(), body);
        assert_eq!(decompress(0x300, &sent, LIMIT).unwrap(), sent);
        let error = decompress(0x401, &sent, LIMIT).unwrap_err();
        std::assert_matches!(error, DecompressError::Unknown(0x400), "{error}");
    }

    #[test]
    fn what_inflates_beyond_the_limit_is_refused() {
        for codec in [Codec::Zlib, Codec::Lz4, Codec::Zstd] {
            let (sent, bits) = with(codec).apply(&compressible(LIMIT));
            assert_eq!(decompress(bits, &sent, LIMIT).unwrap().len(), LIMIT, "{codec:?}");
            let error = decompress(bits, &sent, LIMIT - 1).unwrap_err();
            std::assert_matches!(error, DecompressError::TooLarge { .. }, "{codec:?}: {error}");
        }
    }

    proptest! {
        #[test]
        fn what_was_compressed_comes_back(
            body in prop::collection::vec(prop::sample::select(&b"abc \n\0"[..]), 0..3000),
            level in 0..=MAX_LEVEL,
        ) {
            let body = Bytes::from(body);
            for codec in [Codec::Zlib, Codec::Lz4, Codec::Zstd] {
                let (sent, bits) = Compression { codec, level, from_bytes: 0 }.apply(&body);
                prop_assert_eq!(&decompress(bits, &sent, LIMIT).unwrap(), &body);
            }
        }
    }
}
