//! HTTP/1.1 on one kept-alive connection, with as little work for each answer as there can be: the
//! caller shares the machine with what it measures.

use std::io;
use std::net::SocketAddr;

use bytes::Bytes;
use signpost_testkit::credentials::TOKEN;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

use crate::Result;
use crate::load::{ClientConnection, connect};

const READ_BYTES: usize = 16 * 1024;
/// No answer that is asked for here is longer.
const ANSWER_BYTES_MAX: usize = 64 << 20;

#[derive(Debug)]
pub(crate) struct Connection {
    stream: TcpStream,
    buffer: Vec<u8>,
}

/// One answer, valid until the next request.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Answer<'c> {
    /// Status line and headers, without the empty line.
    pub(crate) head: &'c [u8],
    pub(crate) body: &'c [u8],
}

impl Connection {
    pub(crate) async fn open(address: SocketAddr) -> Result<Self> {
        Ok(Self { stream: connect(address).await?, buffer: Vec::with_capacity(READ_BYTES) })
    }

    /// Sends the bytes of one request and reads its answer, which must be a success with a content length.
    pub(crate) async fn ask(&mut self, request: &[u8]) -> io::Result<Answer<'_>> {
        self.stream.write_all(request).await?;
        self.buffer.clear();
        let (head_end, length) = loop {
            self.read_more().await?;
            if let Some(end) = self.buffer.windows(4).position(|four| four == b"\r\n\r\n") {
                break (end, number_in(&self.buffer[..end], "content-length:")?);
            }
        };
        let whole = head_end + 4 + length;
        while self.buffer.len() < whole {
            self.read_more().await?;
        }
        let (head, body) = (&self.buffer[..head_end], &self.buffer[head_end + 4..whole]);
        if head.starts_with(b"HTTP/1.1 2") {
            Ok(Answer { head, body })
        } else {
            Err(io::Error::other(String::from_utf8_lossy(&self.buffer)))
        }
    }

    async fn read_more(&mut self) -> io::Result<()> {
        if self.buffer.len() > ANSWER_BYTES_MAX {
            return Err(io::Error::other("an answer that is too long"));
        }
        self.buffer.reserve(READ_BYTES);
        match self.stream.read_buf(&mut self.buffer).await? {
            0 => Err(io::ErrorKind::UnexpectedEof.into()),
            _ => Ok(()),
        }
    }
}

impl ClientConnection for Connection {
    async fn call(&mut self, request: Bytes) -> Result<()> {
        Ok(self.ask(&request).await.map(drop)?)
    }
}

/// Encodes a request. Its body, if there is one, is JSON.
pub(crate) fn request(method: &str, path: &str, body: &[u8]) -> Vec<u8> {
    let mut head = format!("{method} {path} HTTP/1.1\r\nhost: bench\r\n");
    if let Some(token) = TOKEN.filter(|_| method != "GET") {
        head += &format!("authorization: Bearer {token}\r\n");
    }
    if !body.is_empty() {
        head += &format!("content-type: application/json\r\ncontent-length: {}\r\n", body.len());
    }
    [head.as_bytes(), b"\r\n", body].concat()
}

/// The value of a header. `name` ends with the colon.
pub(crate) fn number_in(head: &[u8], name: &str) -> io::Result<usize> {
    for line in head.split(|byte| *byte == b'\n') {
        if line.len() > name.len() && line[..name.len()].eq_ignore_ascii_case(name.as_bytes()) {
            let text = std::str::from_utf8(&line[name.len()..]).unwrap_or_default();
            return text.trim().parse().map_err(io::Error::other);
        }
    }
    Err(io::Error::other(format!("an answer without {name}")))
}
