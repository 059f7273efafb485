//! A network in memory, and servers on it.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use signpost_remoting::connection::{CloseReason, Ended};
use signpost_remoting::server::{Listener, SecuredListener};
use signpost_remoting::{
    Client, ClientOptions, Connection, Handler, RemotingCommand, Reply, ServerLimits, serve,
};
use signpost_testkit::pipes::{Arrivals, Wire, peer};
use signpost_testkit::wait::until_within;
use signpost_tls::PortSecurity;
use tokio::io::{DuplexStream, duplex};
use tokio::sync::mpsc;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

use crate::SECOND;

/// What a pipe of this network holds before its writer waits.
pub(crate) const PIPE_BYTES: usize = 1024;

/// Opens connections on the network in memory.
#[derive(Clone)]
pub(crate) struct Net(mpsc::UnboundedSender<DuplexStream>);

impl Net {
    pub(crate) fn new() -> (Self, Arrivals) {
        let (net, arrivals) = mpsc::unbounded_channel();
        (Self(net), Arrivals(arrivals))
    }

    pub(crate) fn connect(&self) -> DuplexStream {
        let (near, far) = duplex(PIPE_BYTES);
        self.0.send(far).expect("somebody listens");
        near
    }

    pub(crate) fn client(&self) -> Client {
        Client::new(self.client_options())
    }

    pub(crate) fn client_options(&self) -> ClientOptions {
        let net = self.clone();
        ClientOptions {
            dial: Arc::new(move |_address| {
                let stream = net.connect();
                Box::pin(async move { Ok((Box::new(stream) as Box<_>, peer())) })
            }),
            ..ClientOptions::default()
        }
    }
}

/// Answers by a function, counts requests, and remembers how connections have ended.
pub(crate) struct Recording {
    answer: Box<dyn Handler>,
    /// The load balancer whose PROXY headers are trusted.
    pub(crate) proxy: Option<IpAddr>,
    begun: AtomicUsize,
    ended: Mutex<Vec<Ended>>,
}

impl Handler for Recording {
    fn trusts_proxy(&self, proxy: SocketAddr) -> bool {
        self.proxy == Some(proxy.ip())
    }

    fn request(&self, connection: &Connection, request: RemotingCommand) -> Reply {
        self.begun.fetch_add(1, Ordering::SeqCst);
        self.answer.request(connection, request)
    }

    fn ended(&self, _connection: &Connection, ended: &Ended) {
        self.ended.lock().push(ended.clone());
    }
}

pub(crate) fn answering(
    answer: impl Fn(&Connection, RemotingCommand) -> Reply + Send + Sync + 'static,
) -> Recording {
    Recording { answer: Box::new(answer), proxy: None, begun: 0.into(), ended: Mutex::default() }
}

impl Recording {
    /// Starts a server on a network in memory.
    pub(crate) fn start(self) -> Running<Net> {
        self.start_with(|_| {})
    }

    pub(crate) fn start_with(self, change: impl FnOnce(&mut ServerLimits)) -> Running<Net> {
        let ((net, arrivals), mut limits) = (Net::new(), ServerLimits::default());
        change(&mut limits);
        self.serve(arrivals, limits, net)
    }

    pub(crate) async fn start_on_tcp(self, security: PortSecurity) -> Running<String> {
        let (listener, address) = signpost_testkit::listen().await;
        self.serve(SecuredListener::new(listener, security), ServerLimits::default(), address)
    }

    fn serve<At>(self, listener: impl Listener, limits: ServerLimits, at: At) -> Running<At> {
        let (handler, stop) = (Arc::new(self), CancellationToken::new());
        let done = tokio::spawn(serve(listener, handler.clone(), limits, stop.clone()));
        Running { at, stop, handler, done }
    }
}

/// A server; `stop` shuts it down, `done` ends when it has drained.
pub(crate) struct Running<At> {
    /// Its network in memory, or its TCP address.
    pub(crate) at: At,
    pub(crate) stop: CancellationToken,
    handler: Arc<Recording>,
    done: JoinHandle<()>,
}

impl<At> Running<At> {
    /// Shuts the server down, and waits until it has drained.
    pub(crate) async fn shut_down(&mut self) {
        self.stop.cancel();
        (&mut self.done).await.unwrap();
    }

    pub(crate) fn begun(&self) -> usize {
        self.handler.begun.load(Ordering::SeqCst)
    }

    /// Why its connections have ended since this was last asked.
    pub(crate) fn take_reasons(&self) -> Vec<CloseReason> {
        self.handler.ended.lock().drain(..).map(|ended| ended.reason).collect()
    }

    /// Waits until a connection has ended.
    pub(crate) async fn next_end(&self) -> Ended {
        let look = async || self.handler.ended.lock().pop().ok_or("all are open");
        until_within(10 * SECOND, "a connection ends", look).await
    }
}

impl Running<Net> {
    /// A new connection to the server.
    pub(crate) fn connect(&self) -> Wire {
        Wire::new(self.at.connect())
    }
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
