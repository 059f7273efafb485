//! Puts keys into quotes where fastjson leaves the quotes out, so that serde_json can read the text,
//! and refuses JSON that nests too deep.
//!
//! This looks only for strings and for keys. serde_json finds all other errors in the text.

use std::borrow::Cow;
use std::ops::Range;

use super::DEPTH_MAX;
use crate::body::BodyError;

/// What decides how much memory it takes to read a JSON text, besides its tables and lists.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct JsonSizes {
    unquoted_keys: usize,
    /// Bytes of all strings with their quotes, and of the keys without quotes. The values that are
    /// read from them are never longer.
    pub(super) string_bytes: usize,
    /// Bytes of the strings that contain escapes.
    escaped_bytes: usize,
}

impl JsonSizes {
    /// Measures the text without taking memory.
    ///
    /// # Errors
    /// The text nests too deep.
    pub(super) fn of(text: &[u8]) -> Result<Self, BodyError> {
        let mut sizes = Self::default();
        walk(text, |found| match found {
            Found::UnquotedKey(at) => {
                sizes.unquoted_keys += 1;
                sizes.string_bytes += at.len();
            }
            Found::String { bytes, escaped } => {
                sizes.string_bytes += bytes;
                sizes.escaped_bytes += if escaped { bytes } else { 0 };
            }
        })?;
        Ok(sizes)
    }

    /// Bytes that are needed only while the text is read: for the copy with quoted keys, and for the
    /// buffer in which serde_json replaces escapes. While that buffer grows, it needs twice the
    /// string's size besides the result.
    pub(super) fn bytes_while_reading(&self, text: &[u8]) -> usize {
        self.copy_bytes(text) + 2 * self.escaped_bytes
    }

    fn copy_bytes(&self, text: &[u8]) -> usize {
        const QUOTES: usize = 2;
        if self.unquoted_keys == 0 { 0 } else { text.len() + QUOTES * self.unquoted_keys }
    }

    /// Puts all keys of the text that was measured into quotes. Most texts need no copy for that.
    pub(super) fn quote_keys<'a>(&self, text: &'a [u8]) -> Result<Cow<'a, [u8]>, BodyError> {
        if self.unquoted_keys == 0 {
            return Ok(Cow::Borrowed(text));
        }
        let mut copy = Vec::with_capacity(self.copy_bytes(text));
        // The copy contains the text up to here.
        let mut copied = 0;
        walk(text, |found| {
            if let Found::UnquotedKey(key) = found {
                copy.extend_from_slice(&text[copied..key.start]);
                copy.push(b'"');
                copy.extend_from_slice(&text[key.clone()]);
                copy.push(b'"');
                copied = key.end;
            }
        })?;
        copy.extend_from_slice(&text[copied..]);
        Ok(Cow::Owned(copy))
    }
}

enum Found {
    /// A key without quotes, and where it stands.
    UnquotedKey(Range<usize>),
    /// A string: its bytes with the quotes, and whether it contains escapes.
    String { bytes: usize, escaped: bool },
}

/// Calls `found` for every string and every key without quotes.
fn walk(text: &[u8], mut found: impl FnMut(Found)) -> Result<(), BodyError> {
    // The first byte of each object and list that has begun and not ended.
    let (mut open, mut depth) = ([0; DEPTH_MAX], 0_usize);
    let mut key_next = false;
    let mut at = 0;
    while let Some(&byte) = text.get(at) {
        match byte {
            b'"' => {
                key_next = false;
                let (end, escaped) = after_string(text, at);
                found(Found::String { bytes: end - at, escaped });
                at = end;
                continue;
            }
            b'{' | b'[' => {
                *open.get_mut(depth).ok_or(BodyError::TooDeep { limit: DEPTH_MAX })? = byte;
                depth += 1;
                key_next = byte == b'{';
            }
            b'}' | b']' => {
                // If there are too many closing brackets, serde_json refuses the text.
                depth = depth.saturating_sub(1);
                key_next = false;
            }
            b',' => key_next = open[..depth].last() == Some(&b'{'),
            _ if key_next && is_key_byte(byte) => {
                let end = at + text[at..].iter().take_while(|byte| is_key_byte(**byte)).count();
                found(Found::UnquotedKey(at..end));
                (at, key_next) = (end, false);
                continue;
            }
            _ => {}
        }
        at += 1;
    }
    Ok(())
}

/// Whether a key without quotes may contain this byte. Most are integers, others are Java's names.
fn is_key_byte(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || matches!(byte, b'_' | b'-' | b'$')
}

/// Finds the end of the string that begins at `start`, or the end of the text if there is none, and
/// whether the string contains escapes.
fn after_string(text: &[u8], start: usize) -> (usize, bool) {
    let (mut at, mut escaped) = (start + 1, false);
    while let Some(&byte) = text.get(at) {
        match byte {
            b'"' => return (at + 1, escaped),
            b'\\' => (at, escaped) = (at + 2, true),
            _ => at += 1,
        }
    }
    (text.len(), escaped)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn quoted(text: &[u8]) -> Result<Cow<'_, [u8]>, BodyError> {
        JsonSizes::of(text)?.quote_keys(text)
    }

    #[test]
    fn keys_are_quoted_and_values_are_left() {
        for (bare, expected) in [
            (r#"{0:1,12:"a"}"#, r#"{"0":1,"12":"a"}"#),
            ("{ 0 : {1:2} , -3:[4,{5:6}, true] }", r#"{ "0" : {"1":2} , "-3":[4,{"5":6}, true] }"#),
            ("{a_$b:null}", r#"{"a_$b":null}"#),
            (r#"{"a\"{,1:":"},2:",3:[]}"#, r#"{"a\"{,1:":"},2:","3":[]}"#),
        ] {
            assert_eq!(str::from_utf8(&quoted(bare.as_bytes()).unwrap()), Ok(expected));
        }
    }

    #[test]
    fn strict_text_is_not_copied() {
        let strict = br#"{"0":[1,-2,{"a":null}],"b":"{0:1}"}"#;
        std::assert_matches!(quoted(strict), Ok(Cow::Borrowed(_)));
    }

    #[test]
    fn texts_are_measured() {
        let json = br#"{"a\n":"\"\\","b":"c",d:["\u0000"]}"#;
        let expected = JsonSizes { unquoted_keys: 1, string_bytes: 26, escaped_bytes: 5 + 6 + 8 };
        assert_eq!(JsonSizes::of(json), Ok(expected));
    }

    #[test]
    fn depth_is_bounded_whatever_nests() {
        for open in ["{\"a\":", "[", "{a:["] {
            let levels = open.matches(['{', '[']).count();
            let fits = open.repeat(DEPTH_MAX / levels);
            assert!(quoted(fits.as_bytes()).is_ok());
            let deep = Err(BodyError::TooDeep { limit: DEPTH_MAX });
            assert_eq!(quoted(open.repeat(DEPTH_MAX / levels + 1).as_bytes()), deep);
            assert_eq!(quoted(open.repeat(1_000_000).as_bytes()), deep);
        }
        // Sibling lists add no depth.
        assert!(quoted("[],".repeat(1000).as_bytes()).is_ok());
    }

    proptest! {
        #[test]
        fn any_bytes_pass_and_grow_by_no_more_than_quotes(bytes in prop::collection::vec(prop::sample::select(b"{}[]:,\"\\a0 -\xFF".to_vec()), 0..80)) {
            if let Ok(text) = quoted(&bytes) {
                prop_assert!(text.len() <= 2 * bytes.len() + 1);
                if let Cow::Owned(copy) = text {
                    let expected = JsonSizes::of(&bytes).unwrap().copy_bytes(&bytes);
                    prop_assert_eq!((copy.len(), copy.capacity()), (expected, expected));
                }
            }
        }
    }
}
