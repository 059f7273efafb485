//! Encodes what goes to the disk and to other replicas. Only this file uses bincode.
//!
//! Integers have a fixed width, and additional bytes at the end are refused. Only slices are decoded, whose size the
//! callers limit. When bincode 1.3 reads from a stream, it allocates as much memory as a length prefix claims.

use bincode::Options;
use serde::Serialize;
use serde::de::DeserializeOwned;

/// The largest record that is encoded.
pub const RECORD_BYTES_MAX: u64 = 64 * 1024 * 1024;
/// The largest command. The rest of a record is for the log entry and the append request around it.
pub const COMMAND_BYTES_MAX: u64 = RECORD_BYTES_MAX - 1024;

/// Why bytes were refused, or a value could not be encoded.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct CodecError(#[from] bincode::Error);

fn options() -> impl Options {
    bincode::DefaultOptions::new()
        .with_fixint_encoding()
        .with_limit(RECORD_BYTES_MAX)
        .reject_trailing_bytes()
}

/// Encodes `value`.
///
/// # Errors
/// When it is larger than [`RECORD_BYTES_MAX`].
pub fn encode<T: Serialize + ?Sized>(value: &T) -> Result<Vec<u8>, CodecError> {
    Ok(options().serialize(value)?)
}

/// Appends the encoded `value` to `bytes`. After an error they may contain a part of it.
///
/// # Errors
/// When it is larger than [`RECORD_BYTES_MAX`].
pub fn encode_into<T: Serialize + ?Sized>(
    value: &T,
    bytes: &mut Vec<u8>,
) -> Result<(), CodecError> {
    Ok(options().serialize_into(bytes, value)?)
}

/// Decodes one value from exactly these bytes.
///
/// # Errors
/// When they are truncated or damaged, or when more bytes follow.
pub fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, CodecError> {
    Ok(options().deserialize(bytes)?)
}
