//! A replica with a fake log that serves RocketMQ's protocol, and a client that checks what every answer
//! must be.

use std::sync::Arc;
use std::time::Duration;

use axum::body::{Body, to_bytes};
use axum::http::Request;
use futures_util::{SinkExt, StreamExt};
use serde_json::Value;
use signpost_namesrv::config::NodeConfig;
use signpost_namesrv::fake_log::{FakeLog, master, registration, stock_master};
use signpost_namesrv::gateway::listener as remoting;
use signpost_namesrv::http::{AdminToken, router};
use signpost_namesrv::routes::command::{BrokerKey, Register, RouteCommand, RouteOutcome};
use signpost_namesrv::service::NameService;
use signpost_remoting::{FrameCodec, RemotingCommand};
pub(crate) use signpost_testkit::requests::{command as request, route as look_up};
use tokio::net::TcpStream;
use tokio::task::JoinHandle;
use tokio::time::timeout;
use tokio_util::codec::Framed;
use tokio_util::sync::CancellationToken;

/// Nothing here takes this long.
pub(crate) const DEADLINE: Duration = Duration::from_secs(20);

/// RocketMQ's version 4.9.8. Versions from 4.9.4 on are answered in standard JSON.
pub(crate) const NEW: i32 = 409;
/// RocketMQ's version 4.5.2, which is also what Go clients say.
pub(crate) const OLD: i32 = 317;

/// A replica that leads its cluster.
pub(crate) struct Replica {
    pub(crate) log: Arc<FakeLog>,
    pub(crate) service: Arc<NameService>,
    pub(crate) address: String,
    /// The server's task. It ends when the replica is removed.
    pub(crate) task: JoinHandle<()>,
}

impl Replica {
    pub(crate) async fn start() -> Self {
        Self::start_with(|_| ()).await
    }

    /// A replica that knows master `a` with these topics.
    pub(crate) async fn with_master(topics: &[&str]) -> Self {
        let replica = Self::start().await;
        replica.master("a", topics);
        replica
    }

    pub(crate) async fn start_with(change: impl FnOnce(&mut NodeConfig)) -> Self {
        let (log, service) = FakeLog::lead(1, change);
        let (listener, address) = signpost_testkit::listen().await;
        let never = CancellationToken::new();
        let task = tokio::spawn(remoting::serve_on(Arc::clone(&service), listener, never));
        Self { log, service, address, task }
    }

    /// Puts a registration into the log.
    pub(crate) fn register(&self, register: Register) {
        self.apply(RouteCommand::Register(register));
    }

    /// Puts a master with these topics into the log.
    pub(crate) fn master(&self, name: &str, topics: &[&str]) {
        self.register(registration(name, 1, topics));
    }

    /// Like [`Self::master`], but in cluster `D`.
    pub(crate) fn master_elsewhere(&self, name: &str, topics: &[&str]) {
        let key = BrokerKey { cluster: "D".into(), ..master(name) };
        self.register(Register { key, ..registration(name, 1, topics) });
    }

    pub(crate) fn apply(&self, command: RouteCommand) {
        let applied = self.log.apply(command);
        assert!(!matches!(applied.outcome, RouteOutcome::Refused(_)), "{applied:?}");
    }

    pub(crate) async fn dial(&self) -> Peer {
        Peer::over(TcpStream::connect(&self.address).await.expect("it listens"))
    }

    /// One request on a connection of its own.
    pub(crate) async fn ask(&self, request: RemotingCommand) -> RemotingCommand {
        self.dial().await.ask(request).await
    }

    /// The route of a topic that exists.
    pub(crate) async fn route(&self, topic: &str) -> Value {
        json(&self.ask(look_up(topic)).await)
    }

    /// The answer of the same replica over HTTP.
    pub(crate) async fn http(&self, uri: &str) -> (u16, String) {
        let token = AdminToken::new("an-admin-token-for-tests").expect("long enough");
        let router = router(Arc::clone(&self.service), token);
        let request = Request::get(uri).body(Body::empty()).expect("a well-formed request");
        let response = router.call(request).await;
        let status = response.status().as_u16();
        let body = to_bytes(response.into_body(), usize::MAX).await.expect("in memory");
        (status, String::from_utf8(body.to_vec()).expect("text"))
    }
}

/// A connection to the replica.
pub(crate) struct Peer {
    pub(crate) frames: Framed<TcpStream, FrameCodec>,
    opaque: i32,
}

impl Peer {
    pub(crate) fn over(stream: TcpStream) -> Self {
        stream.set_nodelay(true).expect("an open socket");
        Self { frames: Framed::new(stream, FrameCodec::default()), opaque: 0 }
    }

    /// Sends a request under the next id.
    pub(crate) async fn send(&mut self, mut request: RemotingCommand) {
        self.opaque += 1;
        request.opaque = self.opaque;
        self.frames.send(request).await.expect("the connection is open");
    }

    /// The next answer. `None` means that the replica has closed the connection.
    pub(crate) async fn hear(&mut self) -> Option<RemotingCommand> {
        let next = timeout(DEADLINE, self.frames.next()).await.expect("an answer or an end");
        next.and_then(Result::ok)
    }

    pub(crate) async fn ask(&mut self, request: RemotingCommand) -> RemotingCommand {
        let header = request.header;
        self.send(request).await;
        let answer = self.hear().await.expect("an answer");
        assert!(answer.is_response() && !answer.is_oneway(), "{answer:?}");
        assert_eq!((answer.opaque, answer.header), (self.opaque, header), "{answer:?}");
        if answer.code != 0 {
            let remark = answer.remark.as_deref().unwrap_or_default();
            assert!(!remark.is_empty(), "an error says why: {answer:?}");
        }
        answer
    }
}

pub(crate) fn stock_broker(name: &str, id: u64, address: &str, topics: &[&str]) -> Register {
    let (key, address) = (BrokerKey { id, ..master(name) }, address.to_owned());
    Register { key, address, ..stock_master(name, topics) }
}

/// A body that is standard JSON.
pub(crate) fn json(answer: &RemotingCommand) -> Value {
    assert_eq!(answer.code, 0, "{answer:?}");
    serde_json::from_slice(&answer.body).unwrap_or_else(|error| panic!("{error}: {answer:?}"))
}

/// The remark of an error, which must have this code.
#[track_caller]
pub(crate) fn remark(answer: RemotingCommand, code: i32) -> String {
    assert_eq!(answer.code, code, "{answer:?}");
    answer.remark.expect("a remark")
}

pub(crate) fn text(answer: &RemotingCommand) -> &str {
    std::str::from_utf8(&answer.body).expect("UTF-8")
}

/// What the answer says of its freshness.
pub(crate) fn consistency(answer: &RemotingCommand) -> Option<&str> {
    answer.ext.get("signpostConsistency")
}
