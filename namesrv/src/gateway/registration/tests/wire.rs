//! The connections of a broker.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::{SinkExt as _, StreamExt as _};
use signpost_raft::machine::NodeId;
use signpost_remoting::{FrameCodec, FrameLimits, RemotingCommand, response};
use tokio::io::DuplexStream;
use tokio::time::timeout;
use tokio_util::codec::Framed;

use crate::gateway::stock_broker::Stock;

pub(super) fn frame_limits() -> FrameLimits {
    FrameLimits { max_frame_bytes: 65 * 1024 * 1024, ..FrameLimits::default() }
}

/// One connection of a broker. Dropped, it is closed by the broker.
pub(super) struct Wire {
    frames: Framed<DuplexStream, FrameCodec>,
    opaque: i32,
}

impl Wire {
    pub(super) fn new(stream: DuplexStream) -> Self {
        Self { frames: Framed::new(stream, FrameCodec::new(frame_limits())), opaque: 0 }
    }

    pub(super) async fn send(&mut self, command: RemotingCommand) {
        assert!(self.try_send(command).await, "the server reads");
    }

    async fn try_send(&mut self, command: RemotingCommand) -> bool {
        self.opaque += 1;
        self.frames.send(RemotingCommand { opaque: self.opaque, ..command }).await.is_ok()
    }

    /// The next answer; None: the connection has ended.
    async fn receive(&mut self) -> Option<RemotingCommand> {
        Some(self.frames.next().await?.expect("frames only"))
    }

    /// The code of the next answer.
    pub(super) async fn answered(&mut self) -> i32 {
        self.receive().await.expect("an answer").code
    }

    pub(super) async fn ask(&mut self, command: RemotingCommand) -> RemotingCommand {
        self.try_ask(command).await.expect("an open connection")
    }

    /// The answer; None: the connection has ended.
    pub(super) async fn try_ask(&mut self, command: RemotingCommand) -> Option<RemotingCommand> {
        if !self.try_send(command).await {
            return None;
        }
        timeout(Duration::from_secs(60), self.receive()).await.expect("an answer in time")
    }

    pub(super) async fn register(&mut self, broker: &Stock) -> RemotingCommand {
        self.ask(broker.registration()).await
    }

    pub(super) async fn register_ok(&mut self, broker: &Stock) -> RemotingCommand {
        self.ask_ok(broker.registration()).await
    }

    pub(super) async fn ask_ok(&mut self, command: RemotingCommand) -> RemotingCommand {
        let answer = self.ask(command).await;
        assert_eq!((answer.code, &answer.remark), (response::SUCCESS, &None));
        answer
    }

    pub(super) async fn unregister_ok(&mut self, broker: &Stock) {
        self.ask_ok(broker.unregistration()).await;
    }

    /// Is it closed by the other end within this time?
    pub(super) async fn closes_within(&mut self, time: Duration) -> bool {
        timeout(time, self.receive()).await.is_ok_and(|received| received.is_none())
    }
}

/// The connections of one process, by replica.
pub(super) struct Wires(pub(super) BTreeMap<NodeId, Wire>);

impl Wires {
    pub(super) fn to(&mut self, replica: NodeId) -> &mut Wire {
        self.0.get_mut(&replica).expect("connected")
    }

    pub(super) fn close(&mut self, replica: NodeId) {
        self.0.remove(&replica);
    }

    pub(super) fn each(&mut self) -> impl Iterator<Item = &mut Wire> {
        self.0.values_mut()
    }

    /// Sends a request on each, and waits for no answer.
    pub(super) async fn send(&mut self, command: RemotingCommand) {
        for wire in self.each() {
            wire.send(command.clone()).await;
        }
    }

    /// Registers on one after the other.
    pub(super) async fn register_ok(&mut self, broker: &Stock) {
        for wire in self.each() {
            wire.register_ok(broker).await;
        }
    }
}
