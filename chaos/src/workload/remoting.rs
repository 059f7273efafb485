//! One connection of a stock broker, kept as simple as possible: it closes at the moment when it is dropped, like the
//! connection of a killed process.

use std::io;
use std::time::Duration;

use futures_util::{SinkExt as _, StreamExt as _};
use signpost_client::BoxedStream;
use signpost_remoting::{FrameCodec, FrameLimits, RemotingCommand, response};
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until, timeout};
use tokio_util::codec::Framed;

use super::settings::ClientSettings;
use crate::history::Failure;

/// How long a connection may take to come up, unless its request has less time.
const DIAL_TIMEOUT: Duration = Duration::from_secs(2);
/// The largest registration that a replica takes, and its header.
const FRAME_BYTES_MAX: usize = 65 << 20;

/// A connection to a replica, or to a load balancer in front of it. A request opens it, and a failure closes it.
pub struct RemotingConnection {
    clients: ClientSettings,
    address: String,
    open: Option<Framed<BoxedStream, FrameCodec>>,
    /// The number of the latest request. Each new connection counts from 1.
    last: i32,
    /// When sending the latest request began, after dialling and signing.
    pub(super) sent_at: Instant,
    /// Each change closes the connection once it is idle, as a firewall does.
    pub(super) closings: watch::Receiver<()>,
}

impl RemotingConnection {
    /// A connection that dials and signs as these clients do.
    pub fn new(clients: &ClientSettings, address: String) -> RemotingConnection {
        let (clients, closings) = (clients.clone(), watch::channel(()).1);
        Self { closings, clients, address, open: None, last: 0, sent_at: Instant::now() }
    }

    /// Sends a request and waits for its answer, which must be a success.
    pub(super) async fn ask(
        &mut self,
        request: RemotingCommand,
        within: Duration,
    ) -> Result<(), Failure> {
        let RemotingCommand { code, remark, .. } = self.exchange(request, within).await?;
        if code == response::SUCCESS {
            return Ok(());
        }
        self.open = None;
        Err(Failure::Unknown(format!("code {code}: {}", remark.unwrap_or_default())))
    }

    /// Sends a request and waits for its answer.
    pub async fn exchange(
        &mut self,
        mut request: RemotingCommand,
        within: Duration,
    ) -> Result<RemotingCommand, Failure> {
        let not_sent = |error| Failure::Refused(format!("not sent: {error}"));
        let mut frames = match self.open.take() {
            Some(frames) => frames,
            None => self.connect(within.min(DIAL_TIMEOUT)).await.map_err(not_sent)?,
        };
        self.clients.proof.sign(&mut request);
        self.last += 1;
        request.opaque = self.last;
        self.sent_at = Instant::now();
        let exchange = async move {
            frames.send(request).await.map_err(|error| error.to_string())?;
            while let Some(frame) = frames.next().await {
                let frame = frame.map_err(|error| error.to_string())?;
                // Requests of the name server to the broker are ignored.
                if frame.is_response() && frame.opaque == self.last {
                    self.open = Some(frames);
                    return Ok(frame);
                }
            }
            Err("the connection was closed".to_owned())
        };
        let answered = timeout(within, exchange).await;
        answered.unwrap_or_else(|_| Err("no answer in time".to_owned())).map_err(Failure::Unknown)
    }

    async fn connect(&mut self, within: Duration) -> io::Result<Framed<BoxedStream, FrameCodec>> {
        let stream = timeout(within, self.clients.dialer.dial.dial(&self.address)).await??;
        self.last = 0;
        let limits = FrameLimits { max_frame_bytes: FRAME_BYTES_MAX, ..FrameLimits::default() };
        Ok(Framed::new(stream, FrameCodec::new(limits)))
    }

    /// Waits until this time. The connection is closed meanwhile if the other end does so, or if `closings` changes.
    pub(super) async fn idle(&mut self, until: Instant) {
        if let Some(frames) = &mut self.open {
            tokio::select! {
                () = async { while let Some(Ok(_)) = frames.next().await {} } => self.open = None,
                Ok(()) = self.closings.changed() => self.open = None,
                () = sleep_until(until) => {}
            }
        }
        sleep_until(until).await;
    }
}
