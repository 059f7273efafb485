//! Accepted sockets, and ports that speak TLS.

use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::BytesMut;
use signpost_testkit::certificates::TestAuthority;
use signpost_testkit::wait::until;
use signpost_tls::{PortSecurity, ServerCheck, TlsClient, TlsStream};
use socket2::SockRef;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

use super::{Listener, SecuredListener, ServerLimits, serve};
use crate::client::DialTls;
use crate::connection::{CloseReason, Connection, Ended, Handler, Reply};
use crate::{Client, ClientOptions, FrameCodec, RemotingCommand, SigningKey, response};

const PATIENCE: Duration = Duration::from_secs(10);

#[tokio::test]
async fn accepted_connections_have_keepalive() {
    let mut listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let (_near, accepted) =
        tokio::join!(TcpStream::connect(address), Listener::accept(&mut listener));
    let (stream, _peer) = accepted.unwrap();
    let socket = SockRef::from(&stream);
    assert!(socket.keepalive().unwrap() && socket.tcp_nodelay().unwrap());
}

/// Answers with what it knows of a connection: its origin, whether it is encrypted, and the client's names. A request
/// with a body is answered with a body of 4 MiB, and a signed one with its access key.
#[derive(Clone, Default)]
struct WhoIsThere {
    ended: Arc<Mutex<Vec<CloseReason>>>,
}

impl Handler for WhoIsThere {
    fn trusts_proxy(&self, _peer: SocketAddr) -> bool {
        true
    }

    fn request(&self, connection: &Connection, request: RemotingCommand) -> Reply {
        let (origin, tls) = (connection.origin().ip(), connection.tls());
        let body = if !request.body.is_empty() {
            vec![7; 4 << 20]
        } else if key().has_signed(&request) {
            key().access_key().into()
        } else {
            format!("{origin} {} {:?}", tls.is_encrypted(), tls.names()).into_bytes()
        };
        Reply::Now(RemotingCommand::response(response::SUCCESS).with_body(body))
    }

    fn ended(&self, _connection: &Connection, ended: &Ended) {
        self.ended.lock().unwrap().push(ended.reason.clone());
    }
}

fn key() -> SigningKey {
    SigningKey::new("signpost-example", "not-a-real-secret")
}

struct Server {
    address: String,
    handler: WhoIsThere,
    stop: CancellationToken,
    done: JoinHandle<()>,
}

async fn start(security: PortSecurity) -> Server {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let (handler, stop) = (WhoIsThere::default(), CancellationToken::new());
    let listener = SecuredListener::new(listener, security);
    let serving = serve(listener, Arc::new(handler.clone()), ServerLimits::default(), stop.clone());
    Server { address, handler, stop, done: tokio::spawn(serving) }
}

fn client(tls: Option<(&TlsClient, DialTls)>) -> Client {
    let options = ClientOptions::default();
    Client::new(match tls {
        None => options,
        Some((tls, when)) => options.with_tls(tls.clone(), when),
    })
}

impl Server {
    /// The answer to a request, or what went wrong.
    async fn asked_by(&self, client: &Client) -> Result<RemotingCommand, String> {
        let answer = client.invoke(&self.address, RemotingCommand::request(105), PATIENCE).await;
        answer.map_err(|error| error.to_string())
    }
}

#[tokio::test]
async fn a_port_speaks_what_it_is_told_to() {
    let authority = TestAuthority::new();
    let keys = authority.keys(&["127.0.0.1"]);
    let tls = TlsClient::new(authority.keys(&["broker-a.example"]), ServerCheck::Host);
    let plain = "127.0.0.1 false []";
    let encrypted = r#"127.0.0.1 true ["broker-a.example"]"#;
    for (security, in_plain, always, where_served) in [
        (PortSecurity::Plain, Some(plain), None, plain),
        (PortSecurity::Both(keys.clone()), Some(plain), Some(encrypted), encrypted),
        (PortSecurity::TlsOnly(keys), None, Some(encrypted), encrypted),
    ] {
        let server = start(security).await;
        let answer = server.asked_by(&client(None)).await.expect("also a refusal is an answer");
        match in_plain {
            Some(expected) => assert_eq!(answer.body, expected),
            None => {
                assert_eq!((answer.code, &answer.body[..]), (response::NO_PERMISSION, &b""[..]));
                assert!(answer.remark.expect("a reason").contains("TLS alone"));
            }
        }
        let answer = server.asked_by(&client(Some((&tls, DialTls::Always)))).await;
        assert_eq!(answer.ok().map(|answer| answer.body), always.map(Into::into));
        let answer = server.asked_by(&client(Some((&tls, DialTls::WhereServed)))).await;
        assert_eq!(answer.expect("served").body, where_served);
    }
}

#[tokio::test]
async fn a_client_signs_its_requests_as_long_as_it_has_a_key() {
    let server = start(PortSecurity::Plain).await;
    let unsigned = client(None);
    let signing = unsigned.signing_with(Some(Arc::new(key())));
    for (client, expected) in [
        (&signing, "signpost-example"),
        (&unsigned, "127.0.0.1 false []"),
        (&signing.signing_with(None), "127.0.0.1 false []"),
    ] {
        assert_eq!(server.asked_by(client).await.expect("an answer").body, expected);
    }
}

#[tokio::test]
async fn a_server_that_is_not_trusted_gets_no_request() {
    let (authority, foreign) = (TestAuthority::new(), TestAuthority::new());
    let server = start(PortSecurity::Both(foreign.keys(&["127.0.0.1"]))).await;
    let tls = TlsClient::new(authority.trust(), ServerCheck::Host);
    for when in [DialTls::Always, DialTls::WhereServed] {
        let error = server.asked_by(&client(Some((&tls, when)))).await.expect_err("not trusted");
        assert!(error.contains("not sent") && error.contains("certificate"), "{error}");
    }
}

/// Sends a request with this body over a TLS connection of its own, which begins with these bytes in plain text.
/// Returns the connection and the length of the answer's frame.
async fn begin(
    server: &Server,
    authority: &TestAuthority,
    header: &[u8],
    body: &'static str,
) -> (TlsStream<TcpStream>, usize) {
    let tls = TlsClient::new(authority.trust(), ServerCheck::Host);
    let mut stream = TcpStream::connect(&server.address).await.unwrap();
    stream.write_all(header).await.unwrap();
    let mut stream = tls.connect(stream, &server.address).await.expect("served");
    let request = RemotingCommand::request(105).with_body(body);
    let mut frame = BytesMut::new();
    FrameCodec::default().encode_into(&request, &mut frame).unwrap();
    stream.write_all(&frame).await.unwrap();
    stream.flush().await.unwrap();
    let length = stream.read_u32().await.expect("an answer");
    (stream, length as usize)
}

#[tokio::test]
async fn a_load_balancer_that_passes_tls_through_names_the_client() {
    let authority = TestAuthority::new();
    let server = start(PortSecurity::TlsOnly(authority.keys(&["127.0.0.1"]))).await;
    let header = b"PROXY TCP4 10.1.1.1 10.1.1.2 40000 9876\r\n";
    let (mut stream, length) = begin(&server, &authority, header, "").await;
    let mut answer = vec![0; length];
    stream.read_exact(&mut answer).await.expect("the answer");
    assert!(answer.ends_with(b"10.1.1.1 true []"), "{}", answer.escape_ascii());
}

/// What TLS has taken and not sent yet must not get lost when the server stops.
#[tokio::test]
async fn a_shutdown_sends_all_of_an_encrypted_answer() {
    let authority = TestAuthority::new();
    let server = start(PortSecurity::TlsOnly(authority.keys(&["127.0.0.1"]))).await;
    let (mut stream, length) = begin(&server, &authority, b"", "much").await;
    server.stop.cancel();
    let mut answer = vec![0; length];
    stream.read_exact(&mut answer).await.expect("it is sent to its end");
    assert!(answer.ends_with(&[7; 1000]));
    server.done.await.unwrap();
    assert_eq!(*server.handler.ended.lock().unwrap(), [CloseReason::Drained]);
}

/// The process of a broker that ends does not send the last message that TLS asks for.
#[tokio::test]
async fn a_client_whose_process_ends_has_closed_the_connection() {
    let authority = TestAuthority::new();
    let server = start(PortSecurity::Both(authority.keys(&["127.0.0.1"]))).await;
    let (mut stream, length) = begin(&server, &authority, b"", "").await;
    stream.read_exact(&mut vec![0; length]).await.expect("the answer");
    drop(stream);
    let reason = until("it is noticed", async || {
        server.handler.ended.lock().unwrap().pop().ok_or("it is open")
    });
    assert_eq!(reason.await, CloseReason::ByPeer);
}
