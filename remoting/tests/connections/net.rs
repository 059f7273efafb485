//! A network in memory, servers on it, and peers that read and write frames themselves.

use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::BytesMut;
use signpost_remoting::connection::CloseReason;
use signpost_remoting::server::Listener;
use signpost_remoting::{
    Client, ClientOptions, Connection, FrameCodec, Handler, RemotingCommand, Reply, ServerLimits,
    serve,
};
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream, duplex};
use tokio::net::TcpListener;
use tokio::sync::mpsc;
use tokio::task::JoinHandle;
use tokio_util::codec::Decoder;
use tokio_util::sync::CancellationToken;

/// What a pipe of this network holds before its writer waits.
pub(crate) const PIPE_BYTES: usize = 1024;

/// Where connections of the network arrive.
pub(crate) struct Arrivals(mpsc::UnboundedReceiver<DuplexStream>);

impl Arrivals {
    /// The next connection, for a test that plays the server.
    pub(crate) async fn next(&mut self) -> Raw {
        Raw::new(self.0.recv().await.unwrap())
    }
}

impl Listener for Arrivals {
    type Io = DuplexStream;

    async fn accept(&mut self) -> io::Result<(DuplexStream, SocketAddr)> {
        match self.0.recv().await {
            Some(stream) => Ok((stream, peer())),
            None => std::future::pending().await,
        }
    }
}

pub(crate) fn peer() -> SocketAddr {
    ([192, 0, 2, 1], 4711).into()
}

/// The way into the network.
#[derive(Clone)]
pub(crate) struct Net(mpsc::UnboundedSender<DuplexStream>);

impl Net {
    pub(crate) fn new() -> (Self, Arrivals) {
        let (net, arrivals) = mpsc::unbounded_channel();
        (Self(net), Arrivals(arrivals))
    }

    /// A new connection; fails as a refused one does when nobody listens any more.
    pub(crate) fn connect(&self) -> io::Result<DuplexStream> {
        let (near, far) = duplex(PIPE_BYTES);
        self.0.send(far).map_err(|_| io::Error::from(io::ErrorKind::ConnectionRefused))?;
        Ok(near)
    }

    pub(crate) fn client(&self) -> Client {
        Client::new(self.client_options())
    }

    pub(crate) fn client_options(&self) -> ClientOptions {
        let net = self.clone();
        ClientOptions {
            dial: Arc::new(move |_address| {
                let stream = net.connect();
                Box::pin(async move { Ok((Box::new(stream?) as Box<_>, peer())) })
            }),
            ..ClientOptions::default()
        }
    }
}

/// A server on the network; `stop` shuts it down, `done` ends when it has drained.
pub(crate) struct Running {
    pub(crate) net: Net,
    pub(crate) stop: CancellationToken,
    done: JoinHandle<()>,
}

pub(crate) fn start(handler: impl Handler, limits: ServerLimits) -> Running {
    let (net, arrivals) = Net::new();
    let stop = CancellationToken::new();
    let done = tokio::spawn(serve(arrivals, Arc::new(handler), limits, stop.clone()));
    Running { net, stop, done }
}

/// A server on a TCP port: its address, what shuts it down, and its task.
pub(crate) async fn start_on_tcp(
    handler: impl Handler,
) -> (SocketAddr, CancellationToken, JoinHandle<()>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let (address, stop) = (listener.local_addr().unwrap(), CancellationToken::new());
    let serving = serve(listener, Arc::new(handler), ServerLimits::default(), stop.clone());
    (address, stop, tokio::spawn(serving))
}

impl Running {
    /// Shuts the server down, and waits until it has drained.
    pub(crate) async fn shut_down(self) {
        self.stop.cancel();
        self.done.await.unwrap();
    }

    /// A new connection to the server.
    pub(crate) fn connect(&self) -> Raw {
        Raw::new(self.net.connect().unwrap())
    }
}

/// The frames of these commands.
pub(crate) fn frames(commands: &[RemotingCommand]) -> BytesMut {
    let mut bytes = BytesMut::new();
    for command in commands {
        FrameCodec::default().encode_into(command, &mut bytes).unwrap();
    }
    bytes
}

/// A peer that reads and writes frames itself.
pub(crate) struct Raw {
    pub(crate) stream: DuplexStream,
    inbox: BytesMut,
}

impl Raw {
    fn new(stream: DuplexStream) -> Self {
        Self { stream, inbox: BytesMut::new() }
    }

    pub(crate) async fn send(&mut self, command: &RemotingCommand) {
        self.stream.write_all(&frames(std::slice::from_ref(command))).await.unwrap();
    }

    /// Sends a request, and returns the next command.
    pub(crate) async fn ask(&mut self, request: &RemotingCommand) -> RemotingCommand {
        self.send(request).await;
        self.receive().await.expect("an answer")
    }

    /// Answers a request with success and this body.
    pub(crate) async fn answer(&mut self, asked: &RemotingCommand, body: &'static str) {
        let mut answer = RemotingCommand::response(0).with_body(body);
        answer.mark_response_to(asked.opaque, asked.header);
        self.send(&answer).await;
    }

    /// The next command; none at the connection's end.
    pub(crate) async fn receive(&mut self) -> Option<RemotingCommand> {
        loop {
            if let Some(command) = FrameCodec::default().decode(&mut self.inbox).unwrap() {
                return Some(command);
            }
            if self.stream.read_buf(&mut self.inbox).await.unwrap_or(0) == 0 {
                return None;
            }
        }
    }

    /// The next command, which must not come within this time.
    pub(crate) async fn receives_nothing_for(&mut self, time: Duration) {
        if let Ok(command) = tokio::time::timeout(time, self.receive()).await {
            panic!("received {command:?}");
        }
    }
}

/// Remembers why connections ended; answers by the given function.
pub(crate) struct Recording<F> {
    pub(crate) answer: F,
    pub(crate) ended: EndReasons,
}

pub(crate) type EndReasons = Arc<Mutex<Vec<CloseReason>>>;

impl<F: Fn(&Connection, RemotingCommand) -> Reply + Send + Sync + 'static> Handler
    for Recording<F>
{
    fn request(&self, connection: &Connection, request: RemotingCommand) -> Reply {
        (self.answer)(connection, request)
    }

    fn closed(&self, _connection: &Connection, reason: &CloseReason) {
        self.ended.lock().unwrap().push(reason.clone());
    }
}

/// A server that answers by this function, and the reasons for which its connections have ended.
pub(crate) fn answering(
    answer: impl Fn(&Connection, RemotingCommand) -> Reply + Send + Sync + 'static,
) -> (Running, EndReasons) {
    answering_within(ServerLimits::default(), answer)
}

/// The same with these limits.
pub(crate) fn answering_within(
    limits: ServerLimits,
    answer: impl Fn(&Connection, RemotingCommand) -> Reply + Send + Sync + 'static,
) -> (Running, EndReasons) {
    let ended = EndReasons::default();
    (start(Recording { answer, ended: ended.clone() }, limits), ended)
}

/// Answers at once with the request's body.
pub(crate) fn echo(_connection: &Connection, request: RemotingCommand) -> Reply {
    Reply::Now(RemotingCommand::response(0).with_body(request.body))
}

/// Answers after as many milliseconds as the request's code says.
pub(crate) fn after_code_ms(_connection: &Connection, request: RemotingCommand) -> Reply {
    Reply::later(async move {
        tokio::time::sleep(Duration::from_millis(request.code as u64)).await;
        RemotingCommand::response(0).with_body(request.body)
    })
}

pub(crate) fn request(code: i32, opaque: i32) -> RemotingCommand {
    RemotingCommand { opaque, ..RemotingCommand::request(code) }
}

pub(crate) fn oneway(code: i32, opaque: i32) -> RemotingCommand {
    let mut request = request(code, opaque);
    request.mark_oneway();
    request
}
