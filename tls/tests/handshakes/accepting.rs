//! What a server makes of its connections: plain text or TLS, and who is at the other end.

use std::io::ErrorKind;
use std::time::{Duration, SystemTime};

use signpost_tls::issue::Authority;
use signpost_tls::{AcceptedStream, ServerCheck, TlsClient, replica_name};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, copy, split};
use tokio::time::Instant;

use crate::{DAY, TestAuthority, answer, connection, greet, meet};

#[tokio::test]
async fn a_client_has_the_names_that_the_authority_has_certified() {
    let (authority, foreign) = (TestAuthority::new(), TestAuthority::new());
    let server = authority.keys(&["server.example"]);
    let now = SystemTime::now();
    for (client, names) in [
        (authority.keys(&["Broker-A.example"]), &["broker-a.example"][..]),
        (authority.trust(), &[]),
        (foreign.keys(&["broker-a.example"]), &[]),
        (authority.keys_for(&["broker-a.example"], now - 2 * DAY..now - DAY), &[]),
        (authority.keys_for(&["broker-a.example"], now + DAY..now + 2 * DAY), &[]),
    ] {
        let (greeted, known) = meet(&server, client.clone(), ServerCheck::Nothing).await;
        greeted.expect("whoever has no name is anonymous, not refused");
        assert_eq!(known, names, "{client:?}");
    }
}

#[tokio::test]
async fn a_port_for_replicas_refuses_everybody_else() {
    let (authority, foreign) = (TestAuthority::new(), TestAuthority::new());
    let (unlisted, issued) = Authority::create("another name", DAY).expect("an authority");
    let server = authority.keys(&[&replica_name(1)]);
    for (client, refusal) in [
        (authority.keys(&[&replica_name(2)]), None),
        (authority.keys(&["broker-a.example"]), Some("not that of a replica")),
        (foreign.keys(&[&replica_name(2)]), Some("not trusted")),
        (authority.trust(), Some("no certificate")),
        (TestAuthority::of(unlisted, &issued.certificate).keys(&["a"]), Some("no certificate")),
    ] {
        let (near, far) = connection();
        let accepted = AcceptedStream::from_replica(far, server.clone());
        let client = TlsClient::new(client, ServerCheck::Nothing);
        let (answered, greeted) = tokio::join!(answer(accepted), greet(&client, near));
        assert_eq!([answered.is_ok(), greeted.is_ok()], [refusal.is_none(); 2], "{answered:?}");
        if let (Err(error), Some(why)) = (answered, refusal) {
            assert_eq!(error.kind(), ErrorKind::PermissionDenied);
            assert!(error.to_string().contains(why), "{error}");
        }
    }
    let (mut near, far) = connection();
    near.write_all(b"hello").await.expect("written");
    let error = answer(AcceptedStream::from_replica(far, server.clone())).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::PermissionDenied, "{error}");
    // A peer that only checks whether the port is open is not refused.
    let (near, far) = connection();
    drop(near);
    let error = answer(AcceptedStream::from_replica(far, server)).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::UnexpectedEof, "{error}");
}

#[tokio::test(start_paused = true)]
async fn half_a_handshake_is_not_waited_for() {
    let authority = TestAuthority::new();
    let (mut near, far) = connection();
    near.write_all(&[0x16, 0x03, 0x01, 0x00, 0xFF, 0x01]).await.expect("written");
    let begun = Instant::now();
    let mut accepted = AcceptedStream::new(far, Some(authority.keys(&["server.example"])));
    let error = answer(&mut accepted).await.expect_err("half a handshake");
    assert_eq!(error.kind(), ErrorKind::TimedOut, "{error}");
    assert_eq!(begun.elapsed(), Duration::from_secs(10));
    assert_eq!(answer(accepted).await.expect_err("it has ended").kind(), ErrorKind::NotConnected);
}

#[tokio::test]
async fn a_handshake_that_is_cut_at_any_byte_is_an_error() {
    let authority = TestAuthority::new();
    let server = authority.keys(&["server.example"]);
    let client = TlsClient::new(authority.keys(&["client.example"]), ServerCheck::Host);
    let mut passed = 0;
    loop {
        let (near, from_client) = connection();
        let (to_server, arriving) = connection();
        // Of what the client sends, only this many bytes arrive.
        let way = async move {
            let (client_reader, mut client_writer) = split(from_client);
            let (mut server_reader, mut server_writer) = split(to_server);
            let there = async {
                // Errors are ignored, because the server may have closed its end already.
                let _ = copy(&mut client_reader.take(passed), &mut server_writer).await;
                let _ = server_writer.shutdown().await;
            };
            let (_, ()) = tokio::join!(copy(&mut server_reader, &mut client_writer), there);
        };
        let accepted = AcceptedStream::new(arriving, Some(server.clone()));
        let ((), answered, greeted) = tokio::join!(way, answer(accepted), greet(&client, near));
        if answered.is_ok() {
            greeted.expect("the server has answered");
            break;
        }
        greeted.expect_err("the server has not answered");
        passed += 1;
    }
    assert!(passed > 500, "two certificates are longer than {passed} bytes");
}
