//! Which servers a client accepts.

use std::time::SystemTime;

use signpost_testkit::assert_contains;
use signpost_tls::{AcceptedStream, ServerCheck, TlsClient, replica_name};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use crate::{ADDRESS, DAY, TestAuthority, answer, connection, meet};

#[tokio::test]
async fn each_check_accepts_its_own_servers() {
    let (authority, foreign) = (TestAuthority::new(), TestAuthority::new());
    let now = SystemTime::now();
    let replica = replica_name(3);
    for (server, by_host, by_name) in [
        (authority.keys(&["server.example"]), true, false),
        (authority.keys(&[&replica]), false, true),
        (authority.keys(&["other.example"]), false, false),
        (foreign.keys(&["server.example"]), false, false),
        (foreign.keys(&[&replica]), false, false),
        (authority.keys_for(&["server.example"], now - 2 * DAY..now - DAY), false, false),
        (authority.keys_for(&[&replica], now + DAY..now + 2 * DAY), false, false),
    ] {
        let checks = [ServerCheck::Host, ServerCheck::Replica, ServerCheck::Nothing];
        for (check, accepts) in checks.into_iter().zip([by_host, by_name, true]) {
            let (greeted, _) = meet(&server, authority.trust(), check).await;
            assert_eq!(greeted.is_ok(), accepts, "{server:?}, {check:?}: {greeted:?}");
            if let Err(error) = greeted {
                assert_contains(&error, &[ADDRESS]);
            }
        }
    }
}

#[tokio::test]
async fn a_certificate_outside_its_dates_is_refused_with_that_reason() {
    let (authority, now) = (TestAuthority::new(), SystemTime::now());
    let (past, future) = (now - 2 * DAY..now - DAY, now + DAY..now + 2 * DAY);
    for (valid, reason) in [(past, "expired"), (future, "not valid yet")] {
        let server = authority.keys_for(&["server.example"], valid.clone());
        assert_eq!(server.begins().expect("a certificate") > now, valid.start > now);
        let (greeted, _) = meet(&server, authority.trust(), ServerCheck::Host).await;
        assert_contains(&greeted.expect_err(reason), &[reason]);
    }
}

#[tokio::test]
async fn a_server_of_plain_text_is_told_from_one_that_is_not_trusted() {
    let (authority, foreign) = (TestAuthority::new(), TestAuthority::new());
    let client = TlsClient::new(authority.trust(), ServerCheck::Host);
    let alert = &[0x15, 0x03, 0x01, 0x00, 0x02, 0x02, 0x28][..];
    for refusal in [&b""[..], alert, b"HTTP/1.1 400 Bad Request\r\n\r\n"] {
        let (near, mut far) = connection();
        let server = async move {
            assert_eq!(far.read_u8().await.expect("a handshake"), 0x16);
            far.write_all(refusal).await.expect("written");
        };
        let (connected, ()) = tokio::join!(client.connect_if_served(near, ADDRESS), server);
        std::assert_matches!(connected, Ok(None), "{}: {connected:?}", refusal.escape_ascii());
    }
    let (near, far) = connection();
    let accepted = AcceptedStream::new(far, Some(foreign.keys(&["server.example"])));
    let (_, connected) = tokio::join!(answer(accepted), client.connect_if_served(near, ADDRESS));
    connected.expect_err("it speaks TLS, and must not be spoken to in plain text");
}
