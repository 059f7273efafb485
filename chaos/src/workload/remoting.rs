//! One connection of a stock broker, as plain as can be: it closes at the moment when it is dropped, as
//! that of a process which is killed.

use std::fmt;
use std::io;
use std::time::Duration;

use futures_util::{SinkExt as _, StreamExt as _};
use signpost_local::http::Connect;
use signpost_remoting::{FrameCodec, FrameLimits, RemotingCommand, response};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::time::timeout;
use tokio_util::codec::Framed;

/// The largest registration that a replica takes, and its header.
const FRAME_BYTES_MAX: usize = 65 << 20;

/// A connection to a replica, or to a load balancer before it.
pub struct RemotingConnection<S> {
    frames: Framed<S, FrameCodec>,
    last: i32,
}

/// Why a request was not done, as far as is known.
pub enum Failure {
    /// It was never sent.
    NotSent(String),
    /// It may have arrived.
    Lost(String),
}

impl fmt::Display for Failure {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Failure::NotSent(why) => write!(formatter, "not sent: {why}"),
            Failure::Lost(why) => formatter.write_str(why),
        }
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> RemotingConnection<S> {
    /// Connects to a replica, or to a load balancer before it.
    pub async fn connect<C: Connect<Stream = S>>(
        connect: &C,
        address: &str,
        within: Duration,
    ) -> Result<RemotingConnection<S>, Failure> {
        let connected = timeout(within, connect.connect(address)).await;
        let connected = connected.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()));
        let stream = connected.map_err(|error| Failure::NotSent(error.to_string()))?;
        let limits = FrameLimits { max_frame_bytes: FRAME_BYTES_MAX, ..FrameLimits::default() };
        Ok(RemotingConnection { frames: Framed::new(stream, FrameCodec::new(limits)), last: 0 })
    }

    /// Sends a request and waits for its answer, which must be a success.
    pub(super) async fn ask(
        &mut self,
        request: RemotingCommand,
        within: Duration,
    ) -> Result<(), Failure> {
        let answer = self.exchange(request, within).await?;
        match answer.code {
            response::SUCCESS => Ok(()),
            code => {
                Err(Failure::Lost(format!("code {code}: {}", answer.remark.unwrap_or_default())))
            }
        }
    }

    /// Sends a request and waits for its answer.
    pub async fn exchange(
        &mut self,
        mut request: RemotingCommand,
        within: Duration,
    ) -> Result<RemotingCommand, Failure> {
        self.last += 1;
        request.opaque = self.last;
        let exchange = async {
            self.frames.send(request).await.map_err(|error| error.to_string())?;
            loop {
                match self.frames.next().await {
                    Some(Ok(answer)) if answer.is_response() && answer.opaque == self.last => {
                        return Ok(answer);
                    }
                    // Requests of the name server to the broker are ignored.
                    Some(Ok(_)) => {}
                    Some(Err(error)) => return Err(error.to_string()),
                    None => return Err("the connection was closed".to_owned()),
                }
            }
        };
        let answered = timeout(within, exchange).await;
        answered.unwrap_or_else(|_| Err("no answer in time".to_owned())).map_err(Failure::Lost)
    }

    /// Waits until the other end has closed it.
    pub(super) async fn closed(&mut self) {
        while let Some(Ok(_)) = self.frames.next().await {}
    }
}
