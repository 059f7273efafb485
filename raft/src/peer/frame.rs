//! Frames on a connection between replicas. A frame has a length, the number of a request, and an encoded message.
//!
//! Until the handshake has shown who is at the other end, frames must be small. The length is checked before memory
//! is allocated.

use std::io;
use std::time::Duration;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use futures_util::{SinkExt, StreamExt};
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::time::timeout;
use tokio_util::codec::{Framed, LengthDelimitedCodec};

use crate::apart::{LARGE_BYTES, apart, polled_apart};
use crate::codec;
use crate::network::Stream;

/// The largest frame of a handshake.
const HELLO_BYTES_MAX: usize = 64 * 1024;

/// The largest frame after the handshake: it has room for the largest record.
const FRAME_BYTES_MAX: usize = codec::RECORD_BYTES_MAX as usize + 1024;

/// The number of a request on its connection. The answer has the same number.
pub(crate) type CallId = u64;

/// A connection that is read and written in frames. A read can be cancelled without losing data.
pub(crate) struct Frames {
    framed: Framed<Box<dyn Stream>, LengthDelimitedCodec>,
    version: u16,
}

impl Frames {
    /// Wraps a new connection, on which the handshake comes first.
    pub(crate) fn new(stream: Box<dyn Stream>) -> Frames {
        let codec = LengthDelimitedCodec::builder().max_frame_length(HELLO_BYTES_MAX).new_codec();
        Frames { framed: Framed::new(stream, codec), version: 0 }
    }

    /// Allows large frames after a successful handshake, and notes which version of the protocol both ends speak.
    pub(crate) fn trust(&mut self, version: u16) {
        self.framed.codec_mut().set_max_frame_length(FRAME_BYTES_MAX);
        self.version = version;
    }

    /// The version of the protocol that both ends speak.
    pub(crate) fn version(&self) -> u16 {
        self.version
    }

    pub(crate) async fn send<T: Serialize>(&mut self, id: CallId, message: &T) -> io::Result<()> {
        self.send_encoded(id, &encode(message)?).await
    }

    /// Sends one message. Fails with `TimedOut` if the other end does not read it in time.
    pub(crate) async fn send_within<T: Serialize>(
        &mut self,
        limit: Duration,
        id: CallId,
        message: &T,
    ) -> io::Result<()> {
        timeout(limit, self.send(id, message)).await?
    }

    pub(crate) async fn send_encoded(&mut self, id: CallId, message: &[u8]) -> io::Result<()> {
        let sending = async {
            let mut frame = BytesMut::with_capacity(8 + message.len());
            frame.put_u64(id);
            frame.put_slice(message);
            self.framed.send(frame.freeze()).await
        };
        polled_apart(message.len() >= LARGE_BYTES, sending).await
    }

    /// Receives the next message without decoding it. `None` means that the other end has closed the connection.
    pub(crate) async fn next(&mut self) -> io::Result<Option<(CallId, Bytes)>> {
        let Some(frame) = self.framed.next().await else { return Ok(None) };
        let mut frame = frame?.freeze();
        if frame.len() < 8 {
            return Err(invalid("a frame is shorter than its number"));
        }
        let id = frame.get_u64();
        Ok(Some((id, frame)))
    }

    /// Receives the next message. `None` means that the other end has closed the connection.
    pub(crate) async fn receive<T: DeserializeOwned>(&mut self) -> io::Result<Option<(CallId, T)>> {
        let Some((id, bytes)) = self.next().await? else { return Ok(None) };
        Ok(Some((id, decode(&bytes)?)))
    }
}

pub(crate) fn encode<T: Serialize>(message: &T) -> io::Result<Vec<u8>> {
    codec::encode(message).map_err(|error| invalid(&error.to_string()))
}

pub(crate) fn decode<T: DeserializeOwned>(bytes: &[u8]) -> io::Result<T> {
    let decoded = apart(bytes.len() >= LARGE_BYTES, || codec::decode(bytes));
    decoded.map_err(|error| invalid(&format!("a peer's message: {error}")))
}

fn invalid(what: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, what.to_owned())
}
