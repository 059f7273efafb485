//! Ports that speak TLS: what is served in plain text all the same, and whom a certificate proves.

use signpost_testkit::certificates::TestAuthority;
use signpost_tls::{PortSecurity, ServerCheck, TlsClient, TlsKeys, TlsStream};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;

use crate::fixture::{TestApi, token_of};
use crate::serving::{Served, hear_all, send, serving_api};

/// A write that takes no body, and whose effect anybody can read in the routes.
const UNREGISTER: &str = "DELETE /v1/brokers/C/broker-a/0";

async fn connect(served: &Served, keys: TlsKeys) -> TlsStream<TcpStream> {
    let tls = TlsClient::new(keys, ServerCheck::Host);
    tls.connect(served.dial().await, &served.address).await.expect("a handshake")
}

/// Sends a request, such as `GET /livez`, and returns all of its answer.
async fn ask(mut stream: impl AsyncRead + AsyncWrite + Unpin, request: &str, more: &str) -> String {
    let head = format!("{request} HTTP/1.1\r\nhost: x\r\nconnection: close\r\n{more}\r\n");
    send(&mut stream, &head).await;
    hear_all(&mut stream).await
}

#[tokio::test]
async fn a_port_that_needs_tls_does_nothing_in_plain_text() {
    let authority = TestAuthority::new();
    let security = PortSecurity::TlsOnly(authority.keys(&["127.0.0.1"]));
    let served = serving_api(TestApi::with_broker(&["T"]).await, security).await;
    let proposed = served.api.log.proposed().len();
    for request in ["GET /livez", "GET /readyz", "GET /metrics", "GET /rocketmq/nsaddr"] {
        let answer = ask(served.dial().await, request, "").await;
        assert!(answer.starts_with("HTTP/1.1 200"), "{request}: {answer}");
    }
    for request in ["GET /v1/routes/T", "GET /v1/topics", UNREGISTER, "GET /", "GET /livez/"] {
        let answer = ask(served.dial().await, request, "").await;
        assert!(answer.starts_with("HTTP/1.1 403"), "{request}: {answer}");
        assert!(answer.contains("use https://"), "{request}: {answer}");
    }
    assert_eq!(served.api.log.proposed().len(), proposed);
    assert_eq!(served.api.get("/v1/routes/T").await.status, 200);
    let encrypted = connect(&served, authority.trust()).await;
    let answer = ask(encrypted, UNREGISTER, "").await;
    assert!(answer.starts_with("HTTP/1.1 200"), "{answer}");
    assert_eq!(served.api.get("/v1/routes/T").await.status, 404);
    served.end().await;
}

#[tokio::test]
async fn a_certificate_or_a_token_proves_who_calls() {
    let authority = TestAuthority::new();
    let api = TestApi::enforced().await;
    let certificate = r#"{"certificate":"reader.example"}"#;
    api.operate(&format!("POST /v1/access/credentials/reader/proofs {certificate}")).await;
    let served = serving_api(api, PortSecurity::Both(authority.keys(&["127.0.0.1"]))).await;
    let bearer = |name: &str| format!("authorization: Bearer {}\r\n", token_of(name));
    let reader = || connect(&served, authority.keys(&["reader.example"]));
    let stranger = || connect(&served, authority.keys(&["stranger.example"]));
    for (answer, status) in [
        (ask(reader().await, "GET /v1/topics", "").await, 200),
        (ask(reader().await, "GET /v1/routes/T", "").await, 200),
        (ask(reader().await, "GET /v1/topics", &bearer("nobody")).await, 200),
        (ask(reader().await, "DELETE /v1/kv/N/K", "").await, 403),
        (ask(reader().await, "DELETE /v1/kv/N/K", &bearer("admin")).await, 200),
        (ask(stranger().await, "GET /v1/topics", "").await, 401),
        (ask(connect(&served, authority.trust()).await, "GET /v1/topics", "").await, 401),
        (ask(served.dial().await, "GET /v1/topics", "").await, 401),
        (ask(served.dial().await, "GET /v1/topics", &bearer("reader")).await, 200),
    ] {
        assert!(answer.starts_with(&format!("HTTP/1.1 {status}")), "{status}: {answer}");
    }
    served.end().await;
}
