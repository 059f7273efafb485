//! A producer and a consumer where brokers speak TLS alone, and reading routes needs a credential.

use std::fs;
use std::sync::Arc;

use signpost_mq::{Client, Message, Options, SigningKey};
use signpost_testkit::wait::until;

use super::settings;
use crate::support::cluster::Cluster;
use crate::support::consumers::program;
use crate::support::security::{Certificates, signing_key};

#[tokio::test]
async fn tls_works_with_a_token_and_with_a_signing_key() {
    let certificates = Certificates::create().await;
    let mut cluster = Cluster::start(settings().certified(&certificates)).await;
    cluster.command(1, "finish-upgrade").await.expect("credentials need it");
    let urls = cluster.namesrv().replace("http:", "https:");
    let dir = certificates.issue("broker a").await.display().to_string();
    let options = [("tls-dir", &*dir), ("listen-tls", "tls"), ("namesrv", &*urls)];
    let (_broker, address) = cluster.broker_with("a", &options).await;
    let tls = Some(certificates.anonymous());
    let anonymous = Options { name_tls: tls.clone(), broker_tls: tls, ..program::patient() };
    let mq = Client::connect(&urls, anonymous.clone()).await.expect("connected");
    program::create(&mq, "orders", 1, 1).await;

    let plain = Options { broker_tls: None, ..anonymous.clone() };
    let plain = Client::connect(&urls, plain).await.expect("connected");
    let refused = plain.consumer("plain").subscribe("orders", "*").start().await;
    assert!(refused.expect_err("plain text").to_string().contains(&address.to_string()));

    let add = "add a --role broker --brokers */a --certificate-name a.broker.signpost";
    cluster.access(add).await.ok();
    let token = cluster.mint("token", "add by-token --role reader").await;
    let key = cluster.mint("key", "add by-key --role reader --mint signing-key").await;
    cluster.access("mode enforced --anonymous-reads off --force").await.ok();
    let token = Some(fs::read_to_string(token).expect("a token").trim().into());
    let key = signing_key(&key);
    let signing_key = Some(Arc::new(SigningKey::new(key.access_key, key.secret_key.reveal())));
    for (addresses, options) in [
        (urls, Options { token, ..anonymous.clone() }),
        (cluster.namesrv_addr(), Options { signing_key, ..anonymous.clone() }),
    ] {
        until("strangers are refused", || async {
            Client::connect(&addresses, anonymous.clone()).await.err().ok_or("connected")
        })
        .await;
        let mq = until("it connects", || Client::connect(&addresses, options.clone())).await;
        let message = Message::new("orders", addresses.clone());
        program::producer(&mq).send(&message).await.expect("sent");
        let mut consumer = program::member(&mq, "secured", "orders").await;
        program::gets(&mut consumer, &[&addresses]).await;
        consumer.close().await.expect("closed");
    }
}
