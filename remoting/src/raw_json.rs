//! Walks through JSON that has been checked already, without copying it.
//!
//! serde refuses an object that names a field twice, and a number where a string is expected. Stock
//! programs read with fastjson, which accepts both, so headers and bodies are read with these functions.

use std::borrow::Cow;
use std::fmt;
use std::marker::PhantomData;

use serde::Deserialize;
use serde::de::{Deserializer as _, Error as _, MapAccess, SeqAccess, Visitor};
use serde_json::value::RawValue;

/// The content of a string, or the literal of any other value; none for null.
pub(crate) fn text_of(value: &RawValue) -> serde_json::Result<Option<Cow<'_, str>>> {
    let literal = value.get();
    match literal.strip_circumfix('"', '"') {
        None => Ok((literal != "null").then_some(Cow::Borrowed(literal))),
        Some(text) if !text.contains('\\') => Ok(Some(Cow::Borrowed(text))),
        Some(_) => serde_json::from_str(literal).map(|text: String| Some(Cow::Owned(text))),
    }
}

/// The JSON of a value that must not be a string. A string is replaced by a short one, because serde's error would
/// quote all of it, and escaping can make it six times as long.
pub(crate) fn without_text(value: &RawValue) -> &str {
    if value.get().starts_with('"') { r#""...""# } else { value.get() }
}

/// Calls `each` with every element of a list.
///
/// # Errors
/// The value is not a list, or `each` has failed.
pub(crate) fn for_each_element<'a>(
    list: &'a RawValue,
    each: impl FnMut(&'a RawValue) -> serde_json::Result<()>,
) -> serde_json::Result<()> {
    serde_json::Deserializer::from_str(without_text(list)).deserialize_any(Elements(each))
}

/// Calls `each` with the key and the value of every member of an object, in the order of the text.
///
/// # Errors
/// The value is not an object, a key is not a `K`, or `each` has failed.
pub(crate) fn for_each_member<'a, K: Deserialize<'a>>(
    object: &'a RawValue,
    each: impl FnMut(K, &'a RawValue) -> serde_json::Result<()>,
) -> serde_json::Result<()> {
    let members = Members { each, keys: PhantomData };
    serde_json::Deserializer::from_str(without_text(object)).deserialize_any(members)
}

/// Calls `each` with the name and the value of every field of an object, except for fields that are null.
///
/// # Errors
/// The value is not an object, or `each` has failed.
pub(crate) fn for_each_field<'a>(
    object: &'a RawValue,
    mut each: impl FnMut(&str, &'a RawValue) -> serde_json::Result<()>,
) -> serde_json::Result<()> {
    /// Borrowed from the text where it has no escapes.
    #[derive(Deserialize)]
    struct Name<'n>(#[serde(borrow)] Cow<'n, str>);

    for_each_member(object, |Name(name), value| match value.get() {
        "null" => Ok(()),
        _ => each(&name, value),
    })
}

struct Elements<F>(F);

impl<'de, F: FnMut(&'de RawValue) -> serde_json::Result<()>> Visitor<'de> for Elements<F> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a list")
    }

    fn visit_seq<A: SeqAccess<'de>>(mut self, mut list: A) -> Result<(), A::Error> {
        while let Some(element) = list.next_element()? {
            (self.0)(element).map_err(A::Error::custom)?;
        }
        Ok(())
    }
}

struct Members<K, F> {
    each: F,
    keys: PhantomData<K>,
}

impl<'de, K, F> Visitor<'de> for Members<K, F>
where
    K: Deserialize<'de>,
    F: FnMut(K, &'de RawValue) -> serde_json::Result<()>,
{
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(mut self, mut object: A) -> Result<(), A::Error> {
        while let Some((key, value)) = object.next_entry()? {
            (self.each)(key, value).map_err(A::Error::custom)?;
        }
        Ok(())
    }
}
