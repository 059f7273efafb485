//! [`MessageSource`]: the messages to send, one after the other: the same again and again, or the lines of
//! a file.

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;

use bytes::Bytes;
use futures_util::FutureExt as _;
use signpost_producer::Message;
use tokio::fs::File;
use tokio::io::{AsyncBufRead, AsyncBufReadExt as _, AsyncRead, AsyncReadExt as _};
use tokio_util::io::{InspectReader, ReaderStream, StreamReader};

use super::options::{BODY_BYTES_MAX, ProduceArgs};
use crate::failure::{Failure, about};
use crate::text::Encoding;

/// What fills bodies that were not given.
const FILLER: &[u8] = b"signpost";
/// How many bytes of a file are read at a time. Ordered messages are batched from what has been read.
const READ_BYTES: usize = 256 << 10;

pub(super) enum MessageSource {
    /// The same message, `left` more times.
    Same { message: Message, left: u64 },
    /// One message for each line that is not empty.
    Lines(Lines),
}

impl MessageSource {
    pub(super) async fn open(options: &ProduceArgs) -> Result<Self, Failure> {
        let Some(path) = &options.input else {
            let body: Bytes = match &options.body {
                Some(text) => text.clone().into(),
                None => FILLER.iter().copied().cycle().take(options.size).collect(),
            };
            return Ok(Self::Same { message: options.message(body), left: options.count });
        };
        let input: Box<dyn AsyncRead + Send + Unpin> = match path == Path::new("-") {
            true => Box::new(tokio::io::stdin()),
            false => Box::new(File::open(path).await.map_err(|error| about(path, error))?),
        };
        Ok(Self::Lines(Lines::of(input, options.message(Bytes::new()))))
    }

    /// How many there are, if that is known.
    pub(super) fn count(&self) -> Option<u64> {
        match self {
            Self::Same { left, .. } => Some(*left),
            Self::Lines(_) => None,
        }
    }

    /// How many messages were read from a file, and whether its end was reached. `None` means that there is no file.
    pub(super) fn lines_read(&self) -> Option<(u64, bool)> {
        let Self::Lines(lines) = self else { return None };
        Some((lines.read, lines.is_at_end))
    }

    /// Whether bytes were taken from the input that have not become a message yet.
    pub(super) fn has_buffered_input(&self) -> bool {
        matches!(self, Self::Lines(lines) if lines.buffered_bytes.load(Relaxed) > 0)
    }

    /// The next `most` messages, fewer at the end; empty: there are no more.
    /// Fails when the file cannot be read, or a line is longer than a body may be. Then there are no more.
    pub(super) async fn next(&mut self, most: u64) -> io::Result<Vec<Message>> {
        self.take(most, false).await
    }

    /// The next message, and the following ones that are available without waiting; at most `most` in all.
    pub(super) async fn next_ready(&mut self, most: u64) -> io::Result<Vec<Message>> {
        self.take(most, true).await
    }

    async fn take(&mut self, most: u64, only_ready: bool) -> io::Result<Vec<Message>> {
        match self {
            Self::Same { message, left } => {
                let count = most.min(*left);
                *left -= count;
                Ok((0..count).map(|_| message.clone()).collect())
            }
            Self::Lines(lines) => lines.take(most, only_ready).await,
        }
    }
}

/// The lines of a file, without their line endings. A file with a UTF-16 byte-order mark is converted to UTF-8. All
/// other bytes are passed on unchanged, except for a UTF-8 byte-order mark.
pub(super) struct Lines {
    reader: Box<dyn AsyncBufRead + Send + Unpin>,
    /// The template of each message; only the body differs.
    like: Message,
    /// `None` means that nothing has been read yet.
    encoding: Option<Encoding>,
    /// An error that is reported after the messages that were read before it.
    broken: Option<io::Error>,
    /// How many messages were read, including those of a batch that was never completed.
    read: u64,
    /// How many bytes were taken from the input after the last complete line.
    buffered_bytes: Arc<AtomicUsize>,
    is_at_end: bool,
}

impl Lines {
    fn of(input: impl AsyncRead + Send + Unpin + 'static, like: Message) -> Self {
        let buffered_bytes = Arc::new(AtomicUsize::new(0));
        let counted = Arc::clone(&buffered_bytes);
        let input = InspectReader::new(input, move |bytes| {
            counted.fetch_add(bytes.len(), Relaxed);
        });
        // `ReaderStream` reads nothing after the first end. A terminal reports its end only once, and would block the next read.
        let reader = Box::new(StreamReader::new(ReaderStream::with_capacity(input, READ_BYTES)));
        Self {
            reader,
            like,
            encoding: None,
            broken: None,
            read: 0,
            buffered_bytes,
            is_at_end: false,
        }
    }

    async fn take(&mut self, most: u64, only_ready: bool) -> io::Result<Vec<Message>> {
        let mut messages = Vec::new();
        while (messages.len() as u64) < most && self.broken.is_none() {
            if only_ready && !messages.is_empty() && !self.is_ready() {
                break;
            }
            match self.next().await {
                Ok(Some(line)) if line.is_empty() => {}
                Ok(Some(line)) => {
                    self.read += 1;
                    messages.push(Message { body: line.into(), ..self.like.clone() });
                }
                Ok(None) => break,
                Err(error) => {
                    // The rest of the input is dropped: it may begin within a line, which would be sent as a message.
                    self.reader = Box::new(tokio::io::empty());
                    self.broken = Some(error);
                }
            }
        }
        // The messages before an error are sound, and go first.
        self.broken.take_if(|_| messages.is_empty()).map_or(Ok(messages), Err)
    }

    /// Whether a whole line is already buffered. Lines that a user has typed must not wait for further ones.
    fn is_ready(&mut self) -> bool {
        let Some(read) = self.reader.fill_buf().now_or_never() else { return false };
        read.map_err(|error| self.broken = Some(error)).is_ok_and(|bytes| bytes.contains(&b'\n'))
    }

    async fn next(&mut self) -> io::Result<Option<Vec<u8>>> {
        let encoding = match self.encoding {
            Some(encoding) => encoding,
            None => self.begin().await?,
        };
        let mut line = Vec::new();
        if encoding == Encoding::Utf8 {
            (&mut self.reader).take(BODY_BYTES_MAX as u64 + 2).read_until(b'\n', &mut line).await?;
            self.buffered_bytes.fetch_sub(line.len(), Relaxed);
        } else {
            line = self.utf16(encoding).await?;
        }
        if line.is_empty() {
            self.is_at_end = true;
            return Ok(None);
        }
        if line.pop_if(|last| *last == b'\n').is_some() {
            line.pop_if(|last| *last == b'\r');
        }
        if line.len() > BODY_BYTES_MAX {
            return Err(io::Error::other(format!("a line has more than {BODY_BYTES_MAX} bytes")));
        }
        Ok(Some(line))
    }

    /// Detects a byte-order mark. It waits for no more bytes than a mark has, so that a short typed line is sent
    /// at once.
    async fn begin(&mut self) -> io::Result<Encoding> {
        let longest = match self.reader.fill_buf().await?.first() {
            Some(0xEF) => 3,
            Some(0xFE | 0xFF) => 2,
            _ => 0,
        };
        let mut start = Vec::new();
        (&mut self.reader).take(longest).read_to_end(&mut start).await?;
        let (encoding, mark) = Encoding::of(&start);
        self.buffered_bytes.fetch_sub(mark, Relaxed);
        let rest = std::mem::replace(&mut self.reader, Box::new(tokio::io::empty()));
        self.reader = Box::new(io::Cursor::new(start.split_off(mark)).chain(rest));
        Ok(*self.encoding.insert(encoding))
    }

    /// The next line with its end; empty at the end of the file.
    async fn utf16(&mut self, encoding: Encoding) -> io::Result<Vec<u8>> {
        let damaged = || io::Error::other("it begins as UTF-16, but a later character is invalid");
        let mut units = Vec::new();
        // Each unit becomes at least one byte of UTF-8, so the limit in bytes also bounds the units.
        while units.len() <= BODY_BYTES_MAX + 2 && units.last() != Some(&u16::from(b'\n')) {
            if self.reader.fill_buf().await?.is_empty() {
                break;
            }
            let mut unit = [0; 2];
            self.reader.read_exact(&mut unit).await.map_err(|_| damaged())?;
            units.push(encoding.unit(unit));
        }
        self.buffered_bytes.fetch_sub(2 * units.len(), Relaxed);
        String::from_utf16(&units).map(String::into_bytes).map_err(|_| damaged())
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::AsyncWriteExt as _;

    use super::*;

    #[tokio::test]
    async fn input_that_was_read_and_is_no_message_yet_is_noticed() {
        for (text, is_left) in [
            (&b"a\r\n"[..], false),
            (b"\xEF\xBB\xBFa\n", false),
            (b"\xFF\xFEa\0\n\0", false),
            (b"a\nb\n", true),
            (b"a", true),
        ] {
            let (mut pipe, input) = tokio::io::duplex(64);
            pipe.write_all(text).await.expect("written");
            let mut source = MessageSource::Lines(Lines::of(input, Message::new("T", "")));
            source.next(1).now_or_never();
            assert_eq!(source.has_buffered_input(), is_left, "{text:?}");
        }
    }

    fn lines(text: &[u8]) -> MessageSource {
        let like = Message::new("t", "").with_tag("A");
        MessageSource::Lines(Lines::of(io::Cursor::new(text.to_vec()), like))
    }

    #[tokio::test]
    async fn each_line_is_a_message() {
        let mut source = lines(b"one\r\n\ntwo\nthree");
        let bodies = |messages: Vec<Message>| -> Vec<Bytes> {
            assert!(messages.iter().all(|message| message.tag.as_deref() == Some("A")));
            messages.into_iter().map(|message| message.body).collect()
        };
        assert_eq!(bodies(source.next(2).await.expect("lines")), ["one", "two"]);
        assert_eq!(bodies(source.next(2).await.expect("lines")), ["three"]);
        assert!(source.next(2).await.expect("the end").is_empty());
    }

    /// A terminal, like a file that grows, goes on after it has reported its end.
    #[tokio::test]
    async fn the_first_end_of_the_input_is_final() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let mut lines = Lines::of(File::open(&file).await.unwrap(), Message::new("t", ""));
        for _ in 0..2 {
            assert!(lines.take(1, false).await.unwrap().is_empty());
            std::fs::write(&file, "late\n").unwrap();
        }
    }

    #[tokio::test]
    async fn a_byte_order_mark_belongs_to_no_message() {
        for bytes in crate::text::tests::saved("größer\r\n\r\n𝄞\n") {
            let messages = lines(&bytes).next(9).await.expect("lines");
            let bodies: Vec<_> = messages.into_iter().map(|message| message.body).collect();
            assert_eq!(bodies, ["größer", "𝄞"], "{:?}", &bytes[..4]);
        }
        // Bytes that are not text are sent unchanged.
        for bytes in [&b"\xEF\x01\x02\x03"[..], b"\xFF", b"\xFF\x01\x02", b"a\0b"] {
            assert_eq!(lines(bytes).next(9).await.expect("a line")[0].body, bytes);
        }
        assert_eq!(lines(b"\xEF\n\x01").next(9).await.expect("two lines").len(), 2);
        assert!(lines(b"\xFF\xFEa").next(1).await.is_err(), "half a letter");
        assert!(lines(b"\xEF\xBB\xBF").next(1).await.expect("an end").is_empty());
    }

    #[tokio::test]
    async fn a_line_as_long_as_a_body_goes_and_a_longer_one_is_refused() {
        let mut text = vec![b'x'; BODY_BYTES_MAX];
        assert_eq!(lines(&text).next(1).await.expect("a line").len(), 1);
        text.push(b'x');
        let error = lines(&text).next(1).await.expect_err("too long").to_string();
        assert!(error.contains("4194304 bytes"), "{error}");
        text.extend_from_slice(b"xxx\nanother\n");
        let mut source = lines(&text);
        source.next(1).await.expect_err("too long");
        assert!(source.next(9).await.expect("the end").is_empty(), "its rest is no message");
        let mut source = lines(&[b"sound\n", &*text].concat());
        assert_eq!(source.next(9).await.expect("what is before it")[0].body, "sound");
        source.next(9).await.expect_err("too long");
        assert!(source.next(9).await.expect("the end").is_empty());
    }

    #[tokio::test]
    async fn nobody_waits_for_lines_that_are_yet_to_be_typed() {
        let (mut typing, typed) = tokio::io::duplex(100);
        typing.write_all(b"one\ntwo\n\nthr").await.expect("typed");
        let mut source = MessageSource::Lines(Lines::of(typed, Message::new("t", "")));
        let ready = source.next_ready(9).now_or_never().expect("an empty line holds nothing back");
        assert_eq!(ready.expect("lines").len(), 2);
        typing.write_all(b"ee\nfour\nfive\n").await.expect("typed");
        assert_eq!(source.next_ready(2).await.expect("lines").len(), 2);
        drop(typing);
        assert_eq!(source.next_ready(9).await.expect("a line")[0].body, "five");
        assert!(source.next_ready(9).await.expect("the end").is_empty());
    }

    #[tokio::test]
    async fn the_same_message_comes_as_often_as_asked() {
        let mut source = MessageSource::Same { message: Message::new("t", "x"), left: 3 };
        assert_eq!(source.count(), Some(3));
        assert_eq!(source.next(2).await.expect("two").len(), 2);
        assert_eq!(source.next(2).await.expect("one").len(), 1);
        assert!(source.next(2).await.expect("none").is_empty());
    }
}
