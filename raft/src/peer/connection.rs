//! A connection to a peer with one call at a time. Only the chunks of a snapshot are sent ahead of their answers.
//!
//! A caller that gives up leaves the connection as it is. The next call goes on with the dialling that is still in
//! progress, and ignores the late answer, which has another number. Otherwise a slow link, on which connecting and one
//! heartbeat take longer than the time for a heartbeat, would never get an answer. Only a peer that has been silent
//! for longer is dialled again, and its host name is resolved again.

use std::io;
use std::time::Duration;

use futures_util::FutureExt as _;
use tokio::time::{Instant, timeout};
use tokio_util::task::AbortOnDropHandle;

use super::dial::{DialError, Dialer};
use super::frame::{CallId, Frames};
use super::hello::Purpose;
use super::message::{PeerRequest, PeerResponse};
use crate::machine::NodeId;
use crate::types::Peer;

/// The peer to which a connection is made, and how it is dialled.
#[derive(Clone)]
pub(super) struct Target {
    pub(super) dialer: Dialer,
    pub(super) id: NodeId,
    pub(super) peer: Peer,
    pub(super) purpose: Purpose,
    /// How long the peer may be silent after something was sent to it. Each round trip of dialling may take as long.
    pub(super) silence_max: Duration,
}

#[derive(Default)]
enum LinkState {
    #[default]
    Closed,
    Dialling(AbortOnDropHandle<Result<Frames, DialError>>),
    Open(Frames),
}

/// A connection that outlives the calls that are made on it.
#[derive(Default)]
pub(super) struct Connection {
    state: LinkState,
    /// Since when the peer has sent nothing, although it has something to answer.
    unanswered_since: Option<Instant>,
    last_id: CallId,
}

impl Connection {
    /// Sends a request and waits for the response. Dials if necessary.
    pub(super) async fn call(
        &mut self,
        target: &Target,
        request: &PeerRequest,
    ) -> Result<PeerResponse, DialError> {
        if self.unanswered_since.is_some_and(|since| since.elapsed() >= target.silence_max) {
            self.close();
        }
        self.open(target).await?;
        self.send(request).await?;
        loop {
            // Late responses to earlier requests are skipped.
            let (id, response) = self.receive().await?;
            if id == self.last_id {
                return Ok(response);
            }
        }
    }

    /// Sends a request on the open connection.
    pub(super) async fn send(&mut self, request: &PeerRequest) -> Result<(), DialError> {
        self.last_id += 1;
        self.unanswered_since.get_or_insert_with(Instant::now);
        let id = self.last_id;
        Ok(self.frames()?.send(id, request).await?)
    }

    async fn open(&mut self, target: &Target) -> Result<(), DialError> {
        if matches!(self.state, LinkState::Closed) {
            let limit = target.silence_max * target.dialer.round_trips();
            let Target { dialer, id, peer, purpose, .. } = target.clone();
            self.state = LinkState::Dialling(AbortOnDropHandle::new(tokio::spawn(async move {
                timeout(limit, dialer.dial(id, &peer, purpose)).await.map_err(io::Error::from)?
            })));
        }
        if let LinkState::Dialling(dialling) = &mut self.state {
            let dialled = dialling.await;
            self.state = LinkState::Closed;
            self.state = LinkState::Open(dialled.map_err(io::Error::from)??);
        }
        Ok(())
    }

    fn frames(&mut self) -> io::Result<&mut Frames> {
        match &mut self.state {
            LinkState::Open(frames) => Ok(frames),
            LinkState::Closed | LinkState::Dialling(_) => Err(io::ErrorKind::NotConnected.into()),
        }
    }

    /// Waits for the next response, to whichever request.
    pub(super) async fn receive(&mut self) -> Result<(CallId, PeerResponse), DialError> {
        let received = self.frames()?.receive().await?;
        let (id, response) =
            received.ok_or(DialError::Io(io::ErrorKind::ConnectionReset.into()))?;
        self.unanswered_since = (id != self.last_id).then(Instant::now);
        Ok((id, response))
    }

    pub(super) fn close(&mut self) {
        self.state = LinkState::Closed;
        self.unanswered_since = None;
    }

    pub(super) fn is_closed(&self) -> bool {
        matches!(self.state, LinkState::Closed)
    }

    /// Whether the next call can use this connection. Drops the late responses that have arrived.
    pub(super) fn is_usable(&mut self) -> bool {
        let LinkState::Open(frames) = &mut self.state else { return !self.is_closed() };
        loop {
            match frames.next().now_or_never() {
                None => return true,
                Some(Ok(Some(_))) => self.unanswered_since = None,
                Some(Ok(None) | Err(_)) => return false,
            }
        }
    }
}
