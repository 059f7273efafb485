//! JSON headers (type byte 0).
//!
//! They are read as stock Java reads them: keys may be missing, unknown or repeated (the last one counts),
//! numbers may be texts, field values may be numbers, booleans or null, and the language may be its
//! number. They are written as fastjson writes them: keys in alphabetical order, no white space, and no
//! nulls. Source: RocketMQ `RemotingSerializable`, `RemotingCommand`.

use std::borrow::Cow;
use std::fmt::NumBuffer;

use bytes::{BufMut, Bytes, BytesMut};
use serde::de::Error as _;
use serde_json::value::RawValue;

use super::plain;
use crate::ext::MAX_EXT_FIELDS;
use crate::raw_json::{for_each_field, text_of};
use crate::{ExtFields, FrameError, HeaderKind, Language, RemotingCommand};

pub(crate) fn encode(command: &RemotingCommand, dst: &mut BytesMut) {
    encode_before_id(command, dst);
    put_number(dst, "", command.opaque);
    encode_after_id(command, dst);
}

/// Appends the part of the header before the request id.
pub(crate) fn encode_before_id(command: &RemotingCommand, dst: &mut BytesMut) {
    put_number(dst, "{\"code\":", command.code);
    if !command.ext.is_empty() {
        dst.put_slice(b",\"extFields\":{");
        for (position, (key, value)) in command.ext.iter().enumerate() {
            if position > 0 {
                dst.put_u8(b',');
            }
            put_string(dst, key);
            dst.put_u8(b':');
            put_string(dst, value);
        }
        dst.put_u8(b'}');
    }
    put_number(dst, ",\"flag\":", command.flag);
    dst.put_slice(b",\"language\":\"");
    dst.put_slice(command.language.name().as_bytes());
    dst.put_slice(b"\",\"opaque\":");
}

/// Appends the part after the request id.
pub(crate) fn encode_after_id(command: &RemotingCommand, dst: &mut BytesMut) {
    if let Some(remark) = &command.remark {
        dst.put_slice(b",\"remark\":");
        put_string(dst, remark);
    }
    put_number(dst, ",\"serializeTypeCurrentRPC\":\"JSON\",\"version\":", command.version);
    dst.put_u8(b'}');
}

fn put_number(dst: &mut BytesMut, before: &str, number: i32) {
    dst.put_slice(before.as_bytes());
    dst.put_slice(number.format_into(&mut NumBuffer::new()).as_bytes());
}

fn put_string(dst: &mut BytesMut, text: &str) {
    if text.bytes().all(|byte| byte >= b' ' && byte != b'"' && byte != b'\\') {
        dst.put_u8(b'"');
        dst.put_slice(text.as_bytes());
        dst.put_u8(b'"');
        return;
    }
    serde_json::to_writer(dst.writer(), text).expect("a string is always JSON, memory never fails");
}

/// Reads a header into this command; its body is left empty.
pub(crate) fn decode(header: &[u8], command: &mut RemotingCommand) -> Result<(), FrameError> {
    set_defaults(command);
    if plain::decode(header, command).is_none() {
        *command = read_any(header)?;
    }
    Ok(())
}

/// Sets the values that missing keys have in stock Java. The memory of the fields is kept for the next ones.
pub(super) fn set_defaults(command: &mut RemotingCommand) {
    let RemotingCommand { code, language, version, opaque, flag, remark, ext, body, header } =
        command;
    (*code, *version, *opaque, *flag) = (0, 0, 0, 0);
    (*language, *header) = (Language::Java, HeaderKind::Json);
    *remark = None;
    if !body.is_empty() {
        *body = Bytes::new();
    }
    ext.clear();
}

/// Reads any header that stock Java reads, also with white space, escapes and unknown keys.
pub(super) fn read_any(header: &[u8]) -> Result<RemotingCommand, FrameError> {
    let mut command = RemotingCommand::default();
    set_defaults(&mut command);
    let read = serde_json::from_slice(header).and_then(|header| {
        for_each_field(header, |key, value| {
            match key {
                "code" => command.code = number(key, value)?,
                "flag" => command.flag = number(key, value)?,
                "opaque" => command.opaque = number(key, value)?,
                "version" => command.version = number(key, value)?,
                "language" => {
                    command.language = Language::from_text(&text_of(value)?.unwrap_or_default())
                }
                "remark" => command.remark = text_of(value)?.map(Cow::into_owned),
                "extFields" => command.ext = fields(value)?,
                _ => {}
            }
            Ok(())
        })
    });
    read.map_err(|error| FrameError::Header(error.to_string()))?;
    Ok(command)
}

/// Reads a number, which may be written as a text.
fn number(key: &str, value: &RawValue) -> serde_json::Result<i32> {
    let text = text_of(value)?.unwrap_or_default();
    text.trim()
        .parse()
        .map_err(|_| serde_json::Error::custom(format_args!("`{key}` must be a 32-bit integer")))
}

fn fields(object: &RawValue) -> serde_json::Result<ExtFields> {
    let mut fields = ExtFields::new();
    for_each_field(object, |key, value| {
        fields.insert(key, text_of(value)?.unwrap_or_default());
        if fields.len() > MAX_EXT_FIELDS {
            return Err(serde_json::Error::custom(format_args!(
                "more than {MAX_EXT_FIELDS} fields"
            )));
        }
        Ok(())
    })?;
    Ok(fields)
}
