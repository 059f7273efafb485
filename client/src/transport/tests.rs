//! A client over TLS.

use std::sync::Arc;

use signpost_testkit::certificates::TestAuthority;
use signpost_tls::{AcceptedStream, ServerCheck, TlsKeys};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpListener;
use tokio::sync::mpsc;

use super::*;
use crate::{Client, Options};

const ANSWER: &[u8] =
    b"HTTP/1.1 200 OK\r\nsignpost-index: 1\r\ncontent-length: 11\r\n\r\n{\"ok\":true}";

/// A replica that is always ready. It answers one request on each connection, and passes on what the connection has
/// proved.
async fn replica(keys: TlsKeys) -> (String, mpsc::UnboundedReceiver<(Vec<String>, String)>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let (seen, requests) = mpsc::unbounded_channel();
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            let mut stream = AcceptedStream::new(stream, Some(keys.clone()));
            let mut request = vec![0; 4096];
            // A client that does not trust this replica ends the handshake.
            let Ok(length) = stream.read(&mut request).await else { continue };
            request.truncate(length);
            let request = String::from_utf8(request).unwrap();
            seen.send((stream.peer().names().to_vec(), request)).unwrap();
            stream.write_all(ANSWER).await.unwrap();
            stream.flush().await.unwrap();
        }
    });
    (address, requests)
}

#[tokio::test]
async fn over_tls_a_client_shows_its_certificate_and_token_to_trusted_replicas_alone() {
    let authority = TestAuthority::new();
    let (address, mut requests) = replica(authority.keys(&["127.0.0.1"])).await;

    let client = |keys| {
        let dialer = TlsDialer::new(TlsClient::new(keys, ServerCheck::Host));
        let replica = [format!("https://{address}")];
        let client = Client::with_dialer(replica, Options::default(), Arc::new(dialer)).unwrap();
        client.set_token(Some("the-token".into()));
        client
    };
    let trusted = client(authority.keys(&["ci.client.signpost"]));
    assert!(trusted.ready(false).await.expect("trusted").value.ok);
    let (names, request) = requests.recv().await.unwrap();
    assert_eq!(names, ["ci.client.signpost"]);
    assert!(request.contains("authorization: Bearer the-token\r\n"), "{request}");

    let stranger = client(TestAuthority::new().keys(&["ci.client.signpost"]));
    let error = stranger.ready(false).await.expect_err("an unknown authority");
    assert!(error.is_definite() && error.to_string().contains("TLS with"), "{error}");
    assert!(requests.try_recv().is_err(), "nothing was sent to a replica that is not trusted");
}
