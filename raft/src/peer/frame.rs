//! Frames on a connection between replicas. A frame has a length, the number of a request, and an encoded message.
//!
//! Until the handshake has shown who is at the other end, frames must be small. The length is checked before memory
//! is allocated.

use std::future::poll_fn;
use std::io;
use std::pin::pin;
use std::task::{Poll, ready};
use std::time::Duration;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use futures_util::{SinkExt, StreamExt};
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::time::timeout;
use tokio_util::codec::{Framed, LengthDelimitedCodec};

use crate::blocking::{LARGE_BYTES, poll_blocking_if, run_blocking_if};
use crate::codec;
use crate::disk::invalid_data;
use crate::network::Stream;

/// The largest frame of a handshake.
const HELLO_BYTES_MAX: usize = 64 * 1024;

/// The largest frame after the handshake: it has room for the largest record.
const FRAME_BYTES_MAX: usize = codec::RECORD_BYTES_MAX as usize + 1024;

/// The size with which [`Framed`] makes its buffers.
const BUFFER_BYTES: usize = 8 * 1024;

/// A connection is closed if the other replica leaves an answer unread for this time.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(5);

/// The number of a request on its connection. The answer has the same number.
pub(crate) type CallId = u64;

/// A callback that gets each result of [`Frames::next`].
type OnFrame<'f> = &'f mut (dyn FnMut(Option<(CallId, Bytes)>) -> io::Result<()> + Send);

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
        self.send_encoded(id, &encode(message)?, None).await
    }

    /// Sends the answer to a request. Fails with `TimedOut` if the other end does not read it in time.
    pub(crate) async fn answer<T: Serialize>(&mut self, id: CallId, message: &T) -> io::Result<()> {
        timeout(ANSWER_TIMEOUT, self.send(id, message)).await?
    }

    /// Sends an encoded message. With `on_frame`, this reads while the write is blocked, and passes on each frame.
    /// One of the two ends must do that, or two large messages would block each other.
    pub(crate) async fn send_encoded(
        &mut self,
        id: CallId,
        message: &[u8],
        mut on_frame: Option<OnFrame<'_>>,
    ) -> io::Result<()> {
        let sending = async {
            let mut frame = BytesMut::with_capacity(8 + message.len());
            frame.put_u64(id);
            frame.put_slice(message);
            self.framed.feed(frame.freeze()).await?;
            poll_fn(|context| {
                while SinkExt::<Bytes>::poll_flush_unpin(&mut self.framed, context)?.is_pending() {
                    let Some(on_frame) = &mut on_frame else { return Poll::Pending };
                    on_frame(ready!(pin!(self.next()).poll(context))?)?;
                }
                Poll::Ready(io::Result::Ok(()))
            })
            .await
        };
        let is_large = message.len() >= LARGE_BYTES;
        poll_blocking_if(is_large, sending).await?;
        if is_large {
            renew(self.framed.write_buffer_mut());
        }
        Ok(())
    }

    /// How many bytes have arrived that [`next`](Self::next) has not returned yet.
    pub(crate) fn buffered(&self) -> usize {
        self.framed.read_buffer().len()
    }

    /// Receives the next message without decoding it. `None` means that the other end has closed the connection.
    pub(crate) async fn next(&mut self) -> io::Result<Option<(CallId, Bytes)>> {
        let Some(frame) = self.framed.next().await else { return Ok(None) };
        let mut frame = frame?.freeze();
        if frame.len() >= LARGE_BYTES {
            renew(self.framed.read_buffer_mut());
        }
        let id =
            frame.try_get_u64().map_err(|_| invalid_data("a frame is shorter than its number"))?;
        Ok(Some((id, frame)))
    }

    /// Receives the next message. `None` means that the other end has closed the connection.
    pub(crate) async fn receive<T: DeserializeOwned>(&mut self) -> io::Result<Option<(CallId, T)>> {
        let Some((id, bytes)) = self.next().await? else { return Ok(None) };
        Ok(Some((id, decode(&bytes)?)))
    }
}

/// Moves what a buffer holds into a new one. Otherwise a connection would keep the memory of its largest frame.
fn renew(buffer: &mut BytesMut) {
    let mut new = BytesMut::with_capacity(buffer.len().max(BUFFER_BYTES));
    new.extend_from_slice(buffer);
    *buffer = new;
}

pub(crate) fn encode<T: Serialize>(message: &T) -> io::Result<Vec<u8>> {
    codec::encode(message).map_err(invalid_data)
}

pub(crate) fn decode<T: DeserializeOwned>(bytes: &[u8]) -> io::Result<T> {
    let decoded = run_blocking_if(bytes.len() >= LARGE_BYTES, || codec::decode(bytes));
    decoded.map_err(|error| invalid_data(format!("a peer's message: {error}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_large_frame_leaves_no_large_buffers_and_the_next_frame_whole() {
        let (near, far) = tokio::io::duplex(8 * LARGE_BYTES);
        let (mut sender, mut receiver) = (Frames::new(Box::new(near)), Frames::new(Box::new(far)));
        sender.trust(1);
        receiver.trust(1);
        let messages = [vec![1; 4 * LARGE_BYTES], vec![2; 100]];
        for (id, message) in (1..).zip(&messages) {
            sender.send_encoded(id, message, None).await.expect("sent");
        }
        for (id, message) in (1..).zip(messages) {
            assert_eq!(receiver.next().await.expect("received"), Some((id, message.into())));
        }
        assert!(!sender.framed.write_buffer_mut().try_reclaim(LARGE_BYTES));
        assert!(!receiver.framed.read_buffer_mut().try_reclaim(LARGE_BYTES));
    }
}
