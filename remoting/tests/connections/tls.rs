//! Accepted sockets, and ports that speak TLS.

use std::sync::Arc;

use signpost_remoting::connection::{CloseReason, InvokeError};
use signpost_remoting::server::Listener;
use signpost_remoting::{
    Client, ClientOptions, Connection, DialTls, RemotingCommand, Reply, SigningKey, response,
};
use signpost_testkit::assert_contains;
use signpost_testkit::certificates::TestAuthority;
use signpost_testkit::requests::frames;
use signpost_tls::{PortSecurity, ServerCheck, TlsClient, TlsKeys, TlsStream};
use socket2::SockRef;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

use crate::SECOND;
use crate::net::{Running, answering, request};

#[tokio::test]
async fn accepted_connections_have_keepalive() {
    let (mut listener, address) = signpost_testkit::listen().await;
    let (_near, accepted) =
        tokio::join!(TcpStream::connect(address), Listener::accept(&mut listener));
    let (stream, _peer) = accepted.unwrap();
    let socket = SockRef::from(&stream);
    assert!(socket.keepalive().unwrap() && socket.tcp_nodelay().unwrap());
}

/// Answers with what it knows of a connection: its origin, whether it is encrypted, and the client's names. A request
/// with a body is answered with a body of 4 MiB, and a signed one with its access key.
fn who_is_there(connection: &Connection, request: RemotingCommand) -> Reply {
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

fn key() -> SigningKey {
    SigningKey::new("signpost-example", "not-a-real-secret")
}

async fn start(security: PortSecurity) -> Running<String> {
    let mut handler = answering(who_is_there);
    handler.proxy = Some([127, 0, 0, 1].into());
    handler.start_on_tcp(security).await
}

fn tls_client(tls: &TlsClient, when: DialTls) -> Client {
    Client::new(ClientOptions::default().with_tls(tls.clone(), when))
}

impl Running<String> {
    /// The answer to a request, or what went wrong.
    async fn asked_by(&self, client: &Client) -> Result<RemotingCommand, InvokeError> {
        client.invoke(&self.at, request(105, 0), 10 * SECOND).await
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
        let plain_client = Client::new(ClientOptions::default());
        let answer = server.asked_by(&plain_client).await.expect("also a refusal is an answer");
        match in_plain {
            Some(expected) => assert_eq!(answer.body, expected),
            None => {
                assert_eq!((answer.code, &answer.body[..]), (response::NO_PERMISSION, &b""[..]));
                assert!(answer.remark.expect("a reason").contains("TLS alone"));
            }
        }
        drop(plain_client);
        assert_eq!(server.next_end().await.last_answer_code, Some(answer.code));
        let answer = server.asked_by(&tls_client(&tls, DialTls::Always)).await;
        assert_eq!(answer.ok().map(|answer| answer.body), always.map(Into::into));
        let answer = server.asked_by(&tls_client(&tls, DialTls::WhereServed)).await;
        assert_eq!(answer.expect("served").body, where_served);
    }
}

#[tokio::test]
async fn a_client_signs_its_requests_as_long_as_it_has_a_key() {
    let server = start(PortSecurity::Plain).await;
    let unsigned = Client::new(ClientOptions::default());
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
        let error = server.asked_by(&tls_client(&tls, when)).await.expect_err("not trusted");
        assert_contains(&error, &["not sent", "certificate"]);
    }
}

/// Starts a server, and sends it a request with this body over a TLS connection that begins with `header` in plain text.
/// Returns the server, the connection, and a buffer for the rest of the answer's frame.
async fn begin(
    security: fn(TlsKeys) -> PortSecurity,
    header: &[u8],
    body: &'static str,
) -> (Running<String>, TlsStream<TcpStream>, Vec<u8>) {
    let authority = TestAuthority::new();
    let server = start(security(authority.keys(&["127.0.0.1"]))).await;
    let tls = TlsClient::new(authority.trust(), ServerCheck::Host);
    let mut stream = TcpStream::connect(&server.at).await.unwrap();
    stream.write_all(header).await.unwrap();
    let mut stream = tls.connect(stream, &server.at).await.expect("served");
    stream.write_all(&frames(&[request(105, 0).with_body(body)])).await.unwrap();
    stream.flush().await.unwrap();
    let length = stream.read_u32().await.expect("an answer");
    (server, stream, vec![0; length as usize])
}

#[tokio::test]
async fn a_load_balancer_that_passes_tls_through_names_the_client() {
    let header = b"PROXY TCP4 10.1.1.1 10.1.1.2 40000 9876\r\n";
    let (_server, mut stream, mut answer) = begin(PortSecurity::TlsOnly, header, "").await;
    stream.read_exact(&mut answer).await.expect("the answer");
    assert!(answer.ends_with(b"10.1.1.1 true []"), "{}", answer.escape_ascii());

    // Plain text may follow the header too, although the port has keys.
    let server = start(PortSecurity::Both(TestAuthority::new().keys(&["127.0.0.1"]))).await;
    let mut stream = TcpStream::connect(&server.at).await.unwrap();
    stream.write_all(&[&header[..], &frames(&[request(105, 0)])[..]].concat()).await.unwrap();
    let mut answer = vec![0; stream.read_u32().await.expect("an answer") as usize];
    stream.read_exact(&mut answer).await.expect("the answer");
    assert!(answer.ends_with(b"10.1.1.1 false []"), "{}", answer.escape_ascii());
}

/// What TLS has taken and not sent yet must not get lost when the server stops.
#[tokio::test]
async fn a_shutdown_sends_all_of_an_encrypted_answer() {
    let (mut server, mut stream, mut answer) = begin(PortSecurity::TlsOnly, b"", "much").await;
    server.stop.cancel();
    stream.read_exact(&mut answer).await.expect("it is sent to its end");
    assert!(answer.ends_with(&[7; 1000]));
    server.shut_down().await;
    assert_eq!(server.take_reasons(), [CloseReason::Drained]);
}

/// A broker whose process ends does not send TLS's `close_notify` alert.
#[tokio::test]
async fn a_client_whose_process_ends_has_closed_the_connection() {
    let (server, mut stream, mut answer) = begin(PortSecurity::Both, b"", "").await;
    stream.read_exact(&mut answer).await.expect("the answer");
    drop(stream);
    assert_eq!(server.next_end().await.reason, CloseReason::ByPeer);
}
