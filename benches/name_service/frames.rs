//! A caller for RocketMQ's protocol that costs as little as possible: it sends the same request again and again on one
//! connection, and checks only the length of each answer.

use std::io;

use bytes::{Buf as _, Bytes, BytesMut};
use signpost_remoting::FrameCodec;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio_util::codec::Decoder as _;

use crate::Result;
use crate::load::{Callers, ClientConnection, open_callers};
use crate::support::calls::success;

const READ_BYTES: usize = 64 * 1024;
/// The length before each frame.
const PREFIX_BYTES: usize = 4;

struct FrameConnection<S> {
    stream: S,
    buffer: BytesMut,
    /// How many answers each call gets.
    in_flight: usize,
    /// The length that each answer must have. An error has another length.
    answer_bytes: usize,
}

/// `count` callers that send the same request, `in_flight` times at once, and get a success each time.
pub(crate) async fn callers<S: AsyncRead + AsyncWrite + Send + Unpin + 'static>(
    connect: impl AsyncFn() -> io::Result<S>,
    request: &[u8],
    count: usize,
    in_flight: usize,
) -> Result<Box<dyn Callers>> {
    let answer_bytes = answer(connect().await?, request).await?.len();
    let requests = Bytes::from(request.repeat(in_flight));
    let open = async |_| {
        let stream = connect().await?;
        Ok(FrameConnection { stream, buffer: BytesMut::new(), in_flight, answer_bytes })
    };
    open_callers(count, open, move |_, _| requests.clone()).await
}

/// Sends an encoded request, and returns the encoded answer, which must be a success.
pub(crate) async fn answer(
    mut stream: impl AsyncRead + AsyncWrite + Unpin,
    request: &[u8],
) -> Result<Vec<u8>> {
    stream.write_all(request).await?;
    stream.flush().await?;
    let mut buffer = BytesMut::new();
    let length = next_frame(&mut stream, &mut buffer).await?;
    let bytes = buffer[..length].to_vec();
    let answer = FrameCodec::default().decode(&mut buffer)?.ok_or("half an answer")?;
    Ok(success(answer).map(|_| bytes)?)
}

/// Reads until `buffer` holds a whole frame. Returns the frame's length, including the prefix.
async fn next_frame(
    stream: &mut (impl AsyncRead + Unpin),
    buffer: &mut BytesMut,
) -> io::Result<usize> {
    loop {
        if let Some(prefix) = buffer.first_chunk::<PREFIX_BYTES>() {
            let whole = PREFIX_BYTES + u32::from_be_bytes(*prefix) as usize;
            if buffer.len() >= whole {
                return Ok(whole);
            }
        }
        buffer.reserve(READ_BYTES);
        if stream.read_buf(buffer).await? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
    }
}

impl<S: AsyncRead + AsyncWrite + Send + Unpin + 'static> ClientConnection for FrameConnection<S> {
    async fn call(&mut self, requests: Bytes) -> Result<()> {
        self.stream.write_all(&requests).await?;
        self.stream.flush().await?;
        for _ in 0..self.in_flight {
            let length = next_frame(&mut self.stream, &mut self.buffer).await?;
            let wanted = self.answer_bytes;
            if length != wanted {
                return Err(format!("an answer of {length} bytes instead of {wanted}").into());
            }
            self.buffer.advance(length);
        }
        Ok(())
    }
}
