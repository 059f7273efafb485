//! A cluster that speaks plain text gets certificates, replica by replica, and in the end speaks only TLS. Meanwhile
//! brokers register and clients read.

use std::time::Duration;

use signpost_client::{Client, ReadMode};
use signpost_testkit::wait::{PATIENCE, until_true};
use tokio::time::sleep;

use crate::support::brokers::{listed, register};
use crate::support::calls::{client, done};
use crate::support::cluster::{Cluster, Settings};
use crate::support::load::Load;
use crate::support::program::signpost;
use crate::support::scripted::ScriptedBroker;
use crate::support::security::Certificates;

const PAUSE: Duration = Duration::from_millis(10);
/// For each port of a replica, the option that says whether it serves TLS, plain text or both.
const PORTS: [&str; 3] = ["peer-tls", "http-tls", "remoting-tls"];

#[tokio::test]
async fn a_replica_calls_brokers_over_tls_although_its_own_port_for_them_is_plain() {
    let certificates = Certificates::create().await;
    let settings = Settings::single().certified(&certificates).option("remoting-tls", "plain");
    let mut cluster = Cluster::start(settings).await;
    let urls = cluster.namesrv().replace("http:", "https:");
    let dir = certificates.issue("broker a").await.display().to_string();
    let options = [("tls-dir", &*dir), ("listen-tls", "tls"), ("namesrv", &*urls)];
    let _broker = cluster.broker_with("a", &options).await;
    let created = cluster.signpost("topic create orders --timeout 30s").await.ok();
    assert!(!created.contains("TLS"), "the broker has refused plain text: {created}");
}

#[tokio::test]
async fn a_cluster_goes_from_plain_text_to_tls_alone_replica_by_replica() {
    let settings = Settings::default();
    let (certificates, cluster) = tokio::join!(Certificates::create(), Cluster::start(settings));
    let dir = certificates.issue("client reader").await;

    let load = registering_and_reading(cluster.client().with_timeout(PATIENCE), 1);
    let [first, second, last] = cluster.ids()[..] else { panic!("there are three") };
    for id in [first, second] {
        give_certificate(&cluster, &certificates, id).await;
    }
    // A replica that speaks only plain text joins two that prefer TLS.
    cluster.restart(last).await;
    give_certificate(&cluster, &certificates, last).await;
    load.until_more(10).await;
    load.stop().await;

    let encrypted = cluster.encrypted_client(&dir).with_timeout(PATIENCE);
    let load = registering_and_reading(encrypted.clone(), 2);
    for id in [first, second, last] {
        for port in PORTS {
            cluster.give_option(id, port, "tls");
        }
        cluster.restart(id).await;
    }
    load.until_more(10).await;
    load.stop().await;

    // Now a write in plain text is refused, and the answer says why.
    let refused = register(&cluster.client(), "plain", &[], (1, 1)).await.expect_err("plain text");
    assert_eq!(refused.status(), Some(403), "{refused}");
    assert!(refused.to_string().contains("TLS"), "{refused}");
    let broker = ScriptedBroker::start("plain", &[]).await;
    for id in cluster.ids() {
        let registration = broker.described(0).registration();
        let refusal = done(&client(), cluster.remoting(id), registration).await.unwrap_err();
        assert!(refusal.starts_with("code 16: ") && refusal.contains("TLS"), "{refusal}");
        // Probes and stock clients that look for name servers know no TLS.
        for path in ["/livez", "/readyz", "/metrics", "/rocketmq/nsaddr"] {
            cluster.get(id, path).await.ok();
        }
    }
    let brokers = listed(&encrypted).await;
    assert!(brokers.iter().all(|broker| broker.name != "plain"), "{brokers:?}");
    let replicas = cluster.namesrv().replace("http:", "https:");
    let line = format!("cluster status --namesrv {replicas} --tls-dir {}", dir.display());
    signpost(&line, &[]).await.ok();
}

#[tokio::test]
async fn replicas_with_different_authorities_say_so() {
    let cluster = Cluster::prepare(Settings::default().allow("TLS with").allow_refusals()).await;
    let authorities = [Certificates::create().await, Certificates::create().await];
    for (id, authority) in (1..).zip(&authorities) {
        cluster.give_option(id, "tls-dir", authority.dir(&format!("replica {id}")).display());
        cluster.give_option(id, "peer-tls", "tls");
        cluster.launch(id);
    }
    cluster.take(1).says("its certificate is not from a trusted authority").await;
}

#[tokio::test]
async fn a_member_without_tls_says_why_the_others_do_not_answer() {
    let settings = Settings::default().allow(" WARN ");
    let (certificates, cluster) = tokio::join!(Certificates::create(), Cluster::start(settings));
    for id in [1, 2] {
        cluster.give_option(id, "peer-tls", "tls");
        give_certificate(&cluster, &certificates, id).await;
    }
    let is_it = |line: &str| line.contains("does not answer") && line.contains("--peer-tls");
    until_true("replica 3 names the option", || cluster.log(3).lines().any(is_it)).await;
}

/// Restarts the replica with a certificate. It then serves both TLS and plain text.
async fn give_certificate(cluster: &Cluster, certificates: &Certificates, id: u64) {
    cluster.give_option(id, "tls-dir", certificates.dir(&format!("replica {id}")).display());
    cluster.restart(id).await;
}

/// Registers a broker again and again, each time with another topic, and reads its route.
fn registering_and_reading(client: Client, incarnation: u64) -> Load<()> {
    Load::with(client, 1, move |client, _, turn| async move {
        let topic = format!("topic-{}", turn % 2);
        let claim = (incarnation, turn + 1);
        register(&client, "broker", &[&topic], claim).await.expect("a write");
        let route = client.route(&topic, ReadMode::Linearizable).await.expect("a read");
        assert!(route.value.is_some(), "{topic} has no route");
        sleep(PAUSE).await;
    })
}
