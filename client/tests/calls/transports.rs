//! A client over real TCP, and over TLS.

use std::sync::Arc;

use signpost_client::tls::{ServerCheck, TlsClient};
use signpost_client::types::TopicConfig;
use signpost_client::{Client, Options, ReadMode, TlsDialer};
use signpost_testkit::certificates::TestAuthority;
use signpost_testkit::name_cluster::{FakeCluster, Scripted};

use crate::{broker, cluster_with_route, registration};

#[tokio::test]
async fn over_real_tcp() {
    let fake = cluster_with_route(1);
    let (address, _) = fake.listen(None).await;
    let client = Client::new([format!("http://{address}")], Options::default()).unwrap();
    let mut registration = registration(1);
    registration.topics.extend((0..5000).map(|n| (format!("topic-{n}"), TopicConfig::default())));
    client.register(&broker(), &registration, false).await.expect("a body of many frames");
    assert_eq!(fake.state().tables.topics().len(), 5000);
    assert!(client.route("t", ReadMode::Linearizable).await.unwrap().value.is_some());
}

#[tokio::test]
async fn over_tls_a_client_shows_its_certificate_and_token_to_trusted_replicas_alone() {
    let (authority, fake) = (TestAuthority::new(), FakeCluster::new(1));
    fake.script(0, [Scripted { body: r#"{"ok":true}"#.into(), ..Scripted::problem(200, "") }]);
    let (address, peer) = fake.listen(Some(authority.keys(&["127.0.0.1"]))).await;

    let client = |keys| {
        let dialer = TlsDialer::new(TlsClient::new(keys, ServerCheck::Host));
        let replica = [format!("https://{address}")];
        let client = Client::with_dialer(replica, Options::default(), Arc::new(dialer)).unwrap();
        client.set_token(Some("the-token".into()));
        client
    };
    let trusted = client(authority.keys(&["ci.client.signpost"]));
    assert!(trusted.ready(false).await.expect("trusted").value.ok);
    assert_eq!(peer.borrow().names(), ["ci.client.signpost"]);
    assert_eq!(fake.state().log[0].token.as_deref(), Some("Bearer the-token"));

    let stranger = client(TestAuthority::new().keys(&["ci.client.signpost"]));
    let error = stranger.ready(false).await.expect_err("an unknown authority");
    assert!(error.is_definite() && error.to_string().contains("TLS with"), "{error}");
    assert_eq!(fake.state().log.len(), 1, "nothing was sent to a replica that is not trusted");
}
