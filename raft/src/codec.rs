//! Encodes what goes to the disk and to other replicas. Only this file uses bincode.
//!
//! Integers are little-endian and have a fixed width, and additional bytes at the end are refused. Only slices are
//! decoded, whose size the callers limit. A length prefix that claims more than the slice holds allocates nothing.

use bincode::BorrowDecode as _;
use bincode::config::legacy;
use bincode::de::read::{Reader as _, SliceReader};
use bincode::de::{Decoder as _, DecoderImpl};
use bincode::enc::write::SizeWriter;
use bincode::error::{DecodeError, EncodeError};
use bincode::serde::{BorrowCompat, encode_into_std_write, encode_into_writer};
use serde::Serialize;
use serde::de::DeserializeOwned;

/// The largest record that is encoded.
pub const RECORD_BYTES_MAX: u64 = 64 * 1024 * 1024;
/// The largest command. The rest of a record is for the log entry and the append request around it.
pub const COMMAND_BYTES_MAX: u64 = RECORD_BYTES_MAX - 1024;

/// No slice is longer.
const SLICE_BYTES_MAX: usize = isize::MAX as usize;

/// Why bytes were refused, or a value could not be encoded.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct CodecError(String);

impl From<EncodeError> for CodecError {
    fn from(error: EncodeError) -> CodecError {
        CodecError(error.to_string())
    }
}

impl From<DecodeError> for CodecError {
    /// bincode displays its errors as Rust source, which tells an operator little.
    fn from(error: DecodeError) -> CodecError {
        CodecError(match error {
            DecodeError::UnexpectedEnd { .. } | DecodeError::LimitExceeded => {
                "the bytes end in the middle of a value".to_owned()
            }
            DecodeError::Utf8 { inner } => format!("a text is not UTF-8: {inner}"),
            DecodeError::InvalidBooleanValue(found) => format!("expected 0 or 1, found {found}"),
            DecodeError::UnexpectedVariant { found, .. } => format!("unknown variant {found}"),
            DecodeError::OtherString(text) => text,
            other => other.to_string(),
        })
    }
}

/// Encodes `value`.
///
/// # Errors
/// When it is larger than [`RECORD_BYTES_MAX`].
pub fn encode<T: Serialize + ?Sized>(value: &T) -> Result<Vec<u8>, CodecError> {
    let mut bytes = Vec::new();
    encode_into(value, &mut bytes)?;
    Ok(bytes)
}

/// Appends the encoded `value` to `bytes`. After an error they may contain a part of it.
///
/// # Errors
/// When it is larger than [`RECORD_BYTES_MAX`].
pub fn encode_into<T: Serialize + ?Sized>(
    value: &T,
    bytes: &mut Vec<u8>,
) -> Result<(), CodecError> {
    let mut size = SizeWriter::default();
    encode_into_writer(value, &mut size, legacy())?;
    let size = size.bytes_written;
    if size as u64 > RECORD_BYTES_MAX {
        return Err(CodecError(format!("it has {size} bytes; the limit is {RECORD_BYTES_MAX}")));
    }
    bytes.reserve(size);
    encode_into_std_write(value, bytes, legacy())?;
    Ok(())
}

/// Decodes one value from exactly these bytes.
///
/// # Errors
/// When they are truncated or damaged, or when more bytes follow.
pub fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, CodecError> {
    // bincode allocates what a length prefix claims, up to its limit, which must be a constant. So all of that limit
    // but the length of the slice is used up first.
    let config = legacy().with_limit::<SLICE_BYTES_MAX>();
    let mut decoder = DecoderImpl::new(SliceReader::new(bytes), config, ());
    decoder.claim_bytes_read(SLICE_BYTES_MAX - bytes.len())?;
    let BorrowCompat(value) = BorrowCompat::borrow_decode(&mut decoder)?;
    match decoder.reader().peek_read(1) {
        None => Ok(value),
        Some(_) => Err(CodecError("more bytes follow the value".to_owned())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    type Sample = (bool, Option<u16>, String, Vec<i32>, Result<u8, u64>);

    /// What the first release writes for [`sample`].
    const RELEASED: &[u8] = b"\x01\x01\x07\0\x02\0\0\0\0\0\0\0ab\x01\0\0\0\0\0\0\0\xfe\xff\xff\xff\
        \x01\0\0\0\x09\0\0\0\0\0\0\0";

    fn sample() -> Sample {
        (true, Some(7), "ab".to_owned(), vec![-2], Err(9))
    }

    fn refusal<T: DeserializeOwned + std::fmt::Debug>(bytes: &[u8]) -> String {
        decode::<T>(bytes).expect_err("these bytes are damaged").to_string()
    }

    #[test]
    fn the_encoding_is_the_released_one() {
        assert_eq!(encode(&sample()).expect("small"), RELEASED);
        assert_eq!(decode::<Sample>(RELEASED).expect("whole"), sample());
    }

    #[test]
    fn missing_and_additional_bytes_are_refused() {
        for length in 0..RELEASED.len() {
            assert!(refusal::<Sample>(&RELEASED[..length]).contains("in the middle"), "{length}");
        }
        assert!(refusal::<Sample>(&[RELEASED, b"\0"].concat()).contains("more bytes follow"));
    }

    /// No machine could allocate these lengths, so an attempt would end the test program.
    #[test]
    fn a_length_prefix_allocates_no_more_than_the_slice_holds() {
        for length in [1 << 60, SLICE_BYTES_MAX as u64 - 8, u64::MAX] {
            assert!(refusal::<String>(&length.to_le_bytes()).contains("in the middle"));
            assert!(refusal::<bytes::Bytes>(&length.to_le_bytes()).contains("in the middle"));
        }
    }

    #[test]
    fn a_value_above_the_limit_is_not_encoded() {
        let largest = "a".repeat(RECORD_BYTES_MAX as usize - 8);
        assert_eq!(encode(&largest).expect("at the limit").len() as u64, RECORD_BYTES_MAX);
        assert!(encode(&(largest, 0_u8)).expect_err("above").to_string().contains("the limit is"));
    }
}
