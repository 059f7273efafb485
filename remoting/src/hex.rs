//! Bytes that tests give in hexadecimal.

use bytes::BytesMut;

/// The bytes with these digits. White space between the digits is ignored.
pub(crate) fn hex(text: &str) -> BytesMut {
    let digits: Vec<char> = text.chars().filter(|digit| !digit.is_whitespace()).collect();
    let byte = |pair: &[char]| u8::from_str_radix(&String::from_iter(pair), 16).expect("digits");
    digits.chunks(2).map(byte).collect()
}
