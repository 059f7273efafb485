//! Connections in memory: a listener, and the end that a test holds.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use futures_util::{SinkExt as _, StreamExt as _};
use signpost_remoting::server::Listener;
use signpost_remoting::{FrameCodec, RemotingCommand, response};
use tokio::io::{AsyncWriteExt as _, DuplexStream};
use tokio::sync::mpsc;
use tokio::time::timeout;
use tokio_util::codec::Framed;

use crate::stock_broker::Stock;

/// The host that all connections come from.
pub const HOST: &str = "192.0.2.1";

/// The address that all connections come from.
pub fn peer() -> SocketAddr {
    SocketAddr::new(HOST.parse().expect("an address"), 4711)
}

/// Accepts each stream that is sent into the channel.
pub struct Arrivals(pub mpsc::UnboundedReceiver<DuplexStream>);

impl Listener for Arrivals {
    type Io = DuplexStream;

    async fn accept(&mut self) -> io::Result<(DuplexStream, SocketAddr)> {
        match self.0.recv().await {
            Some(stream) => Ok((stream, peer())),
            None => std::future::pending().await,
        }
    }
}

/// One end of a connection, at which a test reads and writes frames itself.
pub struct Wire(Framed<DuplexStream, FrameCodec>);

impl Wire {
    pub fn new(stream: DuplexStream) -> Self {
        Self(Framed::new(stream, FrameCodec::default()))
    }

    /// The next connection, for a test that plays the server.
    pub async fn accept(arrivals: &mut Arrivals) -> Self {
        Self::new(arrivals.0.recv().await.unwrap())
    }

    pub fn stream(&mut self) -> &mut DuplexStream {
        self.0.get_mut()
    }

    pub async fn write(&mut self, bytes: &[u8]) {
        self.stream().write_all(bytes).await.unwrap();
    }

    /// Answers a request with success and this body.
    pub async fn answer(&mut self, asked: &RemotingCommand, body: &'static str) {
        let mut answer = RemotingCommand::response(0).with_body(body);
        answer.mark_response_to(asked.opaque, asked.header);
        self.send(answer).await;
    }

    /// Asserts that no command arrives within this time, and that the connection stays open.
    pub async fn receives_nothing_for(&mut self, time: Duration) {
        timeout(time, self.receive()).await.expect_err("nothing is to come");
    }

    pub async fn send(&mut self, command: RemotingCommand) {
        self.0.send(command).await.expect("the other end reads");
    }

    /// The next command. `None` means that the connection has ended.
    pub async fn receive(&mut self) -> Option<RemotingCommand> {
        Some(self.0.next().await?.expect("frames only"))
    }

    /// The code of the next answer.
    pub async fn answered(&mut self) -> i32 {
        self.receive().await.expect("an answer").code
    }

    pub async fn ask(&mut self, command: RemotingCommand) -> RemotingCommand {
        self.try_ask(command).await.expect("an open connection")
    }

    /// The answer. `None` means that the connection has ended.
    pub async fn try_ask(&mut self, command: RemotingCommand) -> Option<RemotingCommand> {
        self.0.send(command).await.ok()?;
        timeout(Duration::from_secs(60), self.receive()).await.expect("an answer in time")
    }

    pub async fn register_ok(&mut self, broker: &Stock) -> RemotingCommand {
        self.ask_ok(broker.registration()).await
    }

    pub async fn ask_ok(&mut self, command: RemotingCommand) -> RemotingCommand {
        let answer = self.ask(command).await;
        assert_eq!((answer.code, &answer.remark), (response::SUCCESS, &None));
        answer
    }

    pub async fn unregister_ok(&mut self, broker: &Stock) {
        self.ask_ok(broker.unregistration()).await;
    }

    /// Is it closed by the other end within this time?
    pub async fn closes_within(&mut self, time: Duration) -> bool {
        timeout(time, self.receive()).await.is_ok_and(|received| received.is_none())
    }
}
