//! Reads text files as editors save them: UTF-8 with or without a byte-order mark, or UTF-16.

use std::fs::File;
use std::io::Read;
use std::path::Path;

/// The encoding of a text, as far as its first bytes show it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Encoding {
    /// The default, if the first bytes show no other encoding.
    Utf8,
    Utf16LittleEndian,
    Utf16BigEndian,
}

impl Encoding {
    /// Detects the encoding from the first bytes of a text, and returns it with the length of the byte-order
    /// mark. UTF-16 is also detected without a mark if the text begins with two ASCII characters.
    pub(crate) fn of(start: &[u8]) -> (Self, usize) {
        match start {
            [0xEF, 0xBB, 0xBF, ..] => (Self::Utf8, 3),
            [0xFF, 0xFE, ..] => (Self::Utf16LittleEndian, 2),
            [0xFE, 0xFF, ..] => (Self::Utf16BigEndian, 2),
            [1..=0x7F, 0, 1..=0x7F, 0, ..] => (Self::Utf16LittleEndian, 0),
            [0, 1..=0x7F, 0, 1..=0x7F, ..] => (Self::Utf16BigEndian, 0),
            _ => (Self::Utf8, 0),
        }
    }

    /// Decodes one UTF-16 code unit in this encoding's byte order.
    pub(crate) fn unit(self, bytes: [u8; 2]) -> u16 {
        match self {
            Self::Utf16BigEndian => u16::from_be_bytes(bytes),
            Self::Utf8 | Self::Utf16LittleEndian => u16::from_le_bytes(bytes),
        }
    }
}

/// Reads a file of at most `bytes_max`.
pub(crate) fn read(path: &Path, bytes_max: u64) -> Result<String, String> {
    read_from(File::open(path).map_err(|error| error.to_string())?, bytes_max)
}

/// Reads at most `bytes_max` from a file that is open.
pub(crate) fn read_from(file: impl Read, bytes_max: u64) -> Result<String, String> {
    let mut bytes = Vec::new();
    file.take(bytes_max + 1).read_to_end(&mut bytes).map_err(|error| error.to_string())?;
    if bytes.len() as u64 > bytes_max {
        return Err(format!("it has more than {bytes_max} bytes; is it the right file?"));
    }
    decode(&bytes)
}

/// The text that a whole file holds.
/// An error says what cannot be decoded, and how to save the file instead.
fn decode(bytes: &[u8]) -> Result<String, String> {
    let (encoding, mark) = Encoding::of(bytes);
    let bytes = &bytes[mark..];
    if encoding == Encoding::Utf8 {
        return std::str::from_utf8(bytes).map(str::to_owned).map_err(|error| {
            let line = 1 + bytes[..error.valid_up_to()].iter().filter(|b| **b == b'\n').count();
            format!("line {line} has a character that is not in UTF-8: save the file as UTF-8")
        });
    }
    let (pairs, rest) = bytes.as_chunks::<2>();
    let units: Vec<u16> = pairs.iter().map(|pair| encoding.unit(*pair)).collect();
    match String::from_utf16(&units) {
        Ok(text) if rest.is_empty() => Ok(text),
        _ => Err("it begins as UTF-16 and is damaged: save the file as UTF-8".to_owned()),
    }
}

/// The text with an escape sequence for each of the characters that are unsafe to show.
fn escaped(text: &str, is_unsafe: impl Fn(char) -> bool) -> String {
    let mut shown = String::with_capacity(text.len() + 1);
    for letter in text.chars() {
        if is_unsafe(letter) { shown.extend(letter.escape_default()) } else { shown.push(letter) }
    }
    shown
}

/// Escapes the characters of an untrusted text that a terminal would obey.
pub(crate) fn printable(text: &str) -> String {
    escaped(text, is_obeyed)
}

/// Like [`printable`], but keeps the ends of lines.
pub(crate) fn plain_lines(text: &str) -> String {
    escaped(text, |letter| letter != '\n' && is_obeyed(letter))
}

/// Whether this is a control character, or sets the direction of the text.
fn is_obeyed(letter: char) -> bool {
    letter.is_control() || matches!(letter, '\u{202A}'..='\u{202E}' | '\u{2066}'..='\u{2069}')
}

const SHORT_LIST_ITEMS: usize = 10;

/// The first few items, each on a new line, and how many more there are. `None` means that there are none.
pub(crate) fn short_list(items: impl IntoIterator<Item = String>) -> Option<String> {
    let mut items = items.into_iter().fuse();
    let shown: String =
        items.by_ref().take(SHORT_LIST_ITEMS).map(|item| format!("\n  {item}")).collect();
    match items.count() {
        0 => (!shown.is_empty()).then_some(shown),
        more => Some(format!("{shown}\n  … and {more} more")),
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    fn utf16(text: &str, bytes_of: fn(u16) -> [u8; 2]) -> Vec<u8> {
        text.encode_utf16().flat_map(bytes_of).collect()
    }

    #[test]
    fn lines_keep_their_ends_and_nothing_else_that_a_terminal_obeys() {
        assert_eq!(plain_lines("a\u{202e}\u{1b}\nb\n"), "a\\u{202e}\\u{1b}\nb\n");
    }

    /// The text in plain UTF-8, and with a byte-order mark in each encoding.
    pub(crate) fn saved(text: &str) -> [Vec<u8>; 4] {
        let marked = format!("\u{FEFF}{text}");
        let [little, big] = [u16::to_le_bytes, u16::to_be_bytes].map(|order| utf16(&marked, order));
        [text.into(), marked.into(), little, big]
    }

    #[test]
    fn the_same_text_is_read_however_it_was_saved() {
        let text = "log = \"info\"\r\n# größer 𝄞\n";
        let unmarked = [utf16(text, u16::to_le_bytes), utf16(text, u16::to_be_bytes)];
        for bytes in saved(text).into_iter().chain(unmarked) {
            assert_eq!(decode(&bytes).as_deref(), Ok(text), "{:?}", &bytes[..4]);
        }
        assert_eq!(decode(b""), Ok(String::new()));
        assert!(read_from(&b"ab"[..], 2).is_ok() && read_from(&b"abc"[..], 2).is_err());
    }

    #[test]
    fn what_is_no_text_is_said_with_its_line() {
        let said = decode(b"a = 1\nb = \"gr\xF6\xDFer\"\n").expect_err("latin 1");
        assert!(said.contains("line 2") && said.contains("UTF-8"), "{said}");
        assert!(decode(b"\xFF\xFEa\0b").is_err(), "half a letter");
        assert!(decode(b"\xFF\xFE\0\xD8a\0").is_err(), "half a pair");
    }
}
