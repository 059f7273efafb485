//! Reads and writes JSON in both of RocketMQ's forms.
//!
//! *Standard* JSON has all keys in quotes. The *legacy* form is what fastjson writes by default: the
//! keys of maps from integers have no quotes, `{0:"host:port"}`. In both forms fields are sorted by
//! name, and there is no white space, because the Go client cuts the addresses out of the text.
//! Both forms can be read.
//!
//! Source: RocketMQ `RemotingSerializable`, `ClientRequestProcessor`.

mod entries;
mod scalar;
mod unquoted_keys;

use std::io::{self, Write};

use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::ser::{CharEscape, CompactFormatter, Formatter, Serializer};
use serde_json::value::RawValue;

pub(super) use self::entries::{Allowance, Object, exactly, list, object, table, table_by};
pub(super) use self::scalar::Scalar;
use self::unquoted_keys::JsonSizes;
use super::BodyError;

/// The deepest nesting that is read. The deepest real body, a registration with static topics, has eight levels.
const DEPTH_MAX: usize = 32;

/// Reads an object of either form with `read`, and takes no more memory than the [`Allowance`] for
/// its bytes. The memory of strings is taken from the allowance here, that of the entries of lists
/// and tables by those who read them.
pub(super) fn read<T>(
    body: &[u8],
    read: impl FnOnce(&RawValue, &Allowance) -> serde_json::Result<T>,
) -> Result<T, BodyError> {
    read_part(body, &Allowance::of(body.len()), read)
}

/// Reads an object that shares its allowance with other parts of a body.
pub(super) fn read_part<T>(
    part: &[u8],
    allowance: &Allowance,
    read: impl FnOnce(&RawValue, &Allowance) -> serde_json::Result<T>,
) -> Result<T, BodyError> {
    if part.trim_ascii_start().first() != Some(&b'{') {
        return Err(BodyError::Json("an object is expected".to_owned()));
    }
    read_value(part, allowance, read)
}

/// Like `read_part`, for any JSON value, not only for an object.
pub(super) fn read_value<T>(
    text: &[u8],
    allowance: &Allowance,
    read: impl FnOnce(&RawValue, &Allowance) -> serde_json::Result<T>,
) -> Result<T, BodyError> {
    let sizes = JsonSizes::of(text)?;
    let for_a_while = sizes.bytes_while_reading(text);
    allowance.take(sizes.string_bytes.saturating_add(for_a_while)).map_err(refused)?;
    let quoted = sizes.quote_keys(text)?;
    let value = serde_json::from_slice(&quoted).and_then(|value| read(value, allowance));
    allowance.give_back(for_a_while);
    value.map_err(refused)
}

/// Reads a body of either form as serde reads it. It is for the answers of a broker that the caller has chosen to trust.
pub fn parse<T: DeserializeOwned>(body: &[u8]) -> Result<T, BodyError> {
    serde_json::from_slice(&JsonSizes::of(body)?.quote_keys(body)?).map_err(refused)
}

pub(super) fn refused(error: serde_json::Error) -> BodyError {
    BodyError::Json(error.to_string())
}

/// Writes standard JSON.
pub fn standard<T: Serialize + ?Sized>(value: &T) -> Vec<u8> {
    write(value, CompactFormatter)
}

/// Writes the legacy form, in which integer keys have no quotes.
pub fn legacy<T: Serialize + ?Sized>(value: &T) -> Vec<u8> {
    write(value, UnquotedIntegerKeys::Written)
}

/// Writes an object with these names, whose values are JSON already.
pub(super) fn object_of<'a>(
    fields: impl IntoIterator<Item = (&'a str, impl AsRef<[u8]>)>,
) -> Vec<u8> {
    of_members(fields.into_iter().map(|(name, value)| (standard(name), value)))
}

/// Writes an object whose keys and values are JSON already.
pub(super) fn of_members(members: impl Iterator<Item = (Vec<u8>, impl AsRef<[u8]>)>) -> Vec<u8> {
    let members: Vec<_> =
        members.map(|(key, value)| [&*key, b":", value.as_ref()].concat()).collect();
    [b"{", &*members.join(&b','), b"}"].concat()
}

fn write<T: Serialize + ?Sized>(value: &T, formatter: impl Formatter) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(256);
    value
        .serialize(&mut Serializer::with_formatter(&mut bytes, formatter))
        .expect("bodies are made of texts, numbers, lists and maps, and memory never fails");
    bytes
}

/// Leaves out the quotes around integer keys.
///
/// For an integer key serde_json begins a string, writes the integer, and ends the string. So the
/// first quote is held back until it is known what follows.
#[derive(PartialEq)]
enum UnquotedIntegerKeys {
    /// No string has begun, or its first quote has been written.
    Written,
    /// A string has begun, and its first quote has not been written yet.
    HeldBack,
    /// The string is an integer key, which has no quotes.
    LeftOut,
}

impl UnquotedIntegerKeys {
    fn write_quote<W: ?Sized + Write>(&mut self, writer: &mut W) -> io::Result<()> {
        if std::mem::replace(self, Self::Written) == Self::HeldBack {
            writer.write_all(b"\"")?;
        }
        Ok(())
    }
}

/// Implements the formatter's methods for these types of integers.
macro_rules! write_integers {
    ($($method:ident: $kind:ty),+) => {$(
        fn $method<W: ?Sized + Write>(&mut self, writer: &mut W, value: $kind) -> io::Result<()> {
            if *self == Self::HeldBack {
                *self = Self::LeftOut;
            }
            CompactFormatter.$method(writer, value)
        }
    )+};
}

impl Formatter for UnquotedIntegerKeys {
    fn begin_string<W: ?Sized + Write>(&mut self, _writer: &mut W) -> io::Result<()> {
        *self = Self::HeldBack;
        Ok(())
    }

    fn end_string<W: ?Sized + Write>(&mut self, writer: &mut W) -> io::Result<()> {
        match std::mem::replace(self, Self::Written) {
            Self::Written => writer.write_all(b"\""),
            Self::HeldBack => writer.write_all(b"\"\""),
            Self::LeftOut => Ok(()),
        }
    }

    fn write_string_fragment<W: ?Sized + Write>(
        &mut self,
        writer: &mut W,
        fragment: &str,
    ) -> io::Result<()> {
        self.write_quote(writer)?;
        writer.write_all(fragment.as_bytes())
    }

    fn write_char_escape<W: ?Sized + Write>(
        &mut self,
        writer: &mut W,
        escape: CharEscape,
    ) -> io::Result<()> {
        self.write_quote(writer)?;
        CompactFormatter.write_char_escape(writer, escape)
    }

    write_integers!(write_i32: i32, write_i64: i64, write_u32: u32, write_u64: u64);
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;

    use super::*;

    #[test]
    fn only_integer_keys_have_no_quotes() {
        let numbers = BTreeMap::from([(0_u64, "a\"b"), (12, "")]);
        assert_eq!(legacy(&numbers), br#"{0:"a\"b",12:""}"#);
        assert_eq!(standard(&numbers), br#"{"0":"a\"b","12":""}"#);
        let texts = BTreeMap::from([("", 1), ("7", 2), ("\n", 3)]);
        assert_eq!(legacy(&texts), br#"{"":1,"\n":3,"7":2}"#);
        assert_eq!(legacy(&BTreeMap::from([(-1_i32, [5_i64])])), b"{-1:[5]}");
    }

    proptest! {
        #[test]
        fn both_forms_read_back(table in prop::collection::btree_map(any::<u64>(), prop::collection::btree_map(".{0,4}", any::<i32>(), 0..4), 0..4)) {
            for text in [legacy(&table), standard(&table)] {
                let read = read(&text, exactly::<BTreeMap<u64, BTreeMap<String, i32>>>);
                prop_assert_eq!(read.as_ref(), Ok(&table));
            }
        }
    }
}
