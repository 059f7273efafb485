//! Access control is switched on and off while brokers register and clients read. Meanwhile the leader is killed, and
//! the replicas get new certificates. No registration is lost, no read fails, and no connection breaks. After the index
//! at which the rules are enforced, no write of a stranger (a caller without a credential) is applied.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use signpost_client::types::{AccessMode, Registration};
use signpost_client::{LeaseKeeper, Options, ReadMode};
use signpost_remoting::{Client as RemotingClient, response};
use signpost_testkit::wait::{PATIENCE, until, until_seen};
use signpost_tls::TlsClient;
use tokio::net::TcpStream;
use tokio::time::{Instant, sleep};

use super::{administered, set_mode};
use crate::support::brokers::{CLUSTER, keep_as, listed, register, registration};
use crate::support::calls::ask;
use crate::support::cluster::{Cluster, Settings};
use crate::support::load::Load;
use crate::support::scripted::ScriptedBroker;
use crate::support::security::Certificates;

/// The pause between two calls of one caller. Several callers share the machine with three replicas.
const PAUSE: Duration = Duration::from_millis(20);
/// The lease of a broker that must renew it several times while this test runs.
const LEASE: Duration = Duration::from_secs(6);
/// How many calls of a stranger each mode lasts.
const CALLS: u64 = 20;

#[tokio::test]
async fn modes_change_under_load_and_only_strangers_notice() {
    let (certificates, cluster, ops) = administered(Settings::default()).await;
    let (keeper, signing) = brokers(&cluster, &certificates).await;
    let signed = ScriptedBroker::start("signed", &cluster.name_servers()).await;
    let registrations = registering(&cluster, &signing, &signed);
    cluster.until_routed("signed", true).await;
    let reads = reading(&cluster, ["leased", "signed"]);
    let strangers = strangers(&cluster);

    let (leader, _) = cluster.leader().await;
    let survivors = cluster.others(leader).into_iter().map(|id| cluster.remoting(id));
    let tls = certificates.anonymous();
    let mut connected = Vec::new();
    for at in survivors {
        let connection = signing.connection(&at.to_string(), Instant::now() + PATIENCE).await;
        let certificate = shown_certificate(&tls, at).await.expect("a certificate");
        connected.push((at, connection.expect("it is there"), certificate));
    }
    for id in cluster.ids() {
        certificates.renew(&format!("replica {id}")).await;
    }

    strangers.until_more(CALLS).await;
    let observed = set_mode(&ops, AccessMode::Observe, false).await;
    cluster.until_applied(observed.expect("nothing speaks against it")).await;
    strangers.until_more(CALLS).await;
    let refusals = ops.refusals().await.expect("a list").value.refusals;
    let callers = refusals.iter().map(|calls| (calls.credential.as_deref(), &*calls.call));
    let callers: Vec<_> = callers.collect();
    assert_eq!(callers, [(None, "PUT /v1/brokers/{cluster}/{name}/{id}")], "{refusals:?}");
    let why = set_mode(&ops, AccessMode::Enforced, false).await.expect_err("some calls would fail");
    assert!(why.contains("signpost access refusals"), "{why}");

    cluster.kill(leader);
    let enforce = || set_mode(&ops, AccessMode::Enforced, true);
    let enforced = until("the rules are enforced", enforce).await;
    strangers.until_more(CALLS).await;
    for line in ["access refusals", "access dismiss"] {
        let shown = cluster.as_admin(cluster.up()[0], line).await;
        shown.exits(1, &[&format!("replica {leader} did not send its list")]);
    }
    // This replica was down when the mode changed.
    cluster.start_replica(leader).await;
    let late = cluster.client_at(leader, Options::default());
    let refused = register(&late, "stranger-late", &[], (1, 1)).await;
    assert_eq!(refused.expect_err("a stranger").status(), Some(401));
    strangers.until_more(CALLS).await;
    let opened = until("it is open", || set_mode(&ops, AccessMode::Open, false)).await;
    cluster.until_applied(opened).await;
    strangers.until_more(CALLS).await;

    for (at, connection, former) in connected {
        let shown = || shown_certificate(&tls, at);
        until_seen("the new certificate is shown", shown, |now| *now != former).await;
        assert!(!connection.is_closed(), "{at}: a connection was closed");
    }
    reads.stop().await;
    let refused = registrations.stop().await.into_iter().flatten().collect::<Vec<_>>();
    assert!(refused.is_empty(), "a broker was refused: {refused:?}");
    let lease = keeper.status().borrow().clone();
    assert_eq!(lease.registrations, 1, "its lease has never ended: {lease:?}");
    assert!(lease.renewals > 0, "{lease:?}");

    let answers = strangers.stop().await;
    let denied = answers.iter().filter(|status| **status == Some(401)).count() as u64;
    assert!(denied >= CALLS, "strangers were refused {denied} times: {answers:?}");
    let brokers = listed(&cluster.client()).await;
    let of_strangers = brokers.iter().filter(|broker| broker.name.starts_with("stranger"));
    let epochs: Vec<u64> = of_strangers.map(|broker| broker.epoch).collect();
    let applied = epochs.iter().filter(|epoch| (enforced..opened).contains(epoch));
    assert_eq!(applied.count(), 0, "from {enforced} to {opened}: {epochs:?}");
    let is_before = |epoch: &u64| *epoch < enforced;
    assert!(epochs.iter().any(is_before) && !epochs.iter().all(is_before), "{epochs:?}");
}

/// One credential with two proofs: a certificate, with which a broker keeps a lease over HTTP, and a signing key, with
/// which the returned client signs.
async fn brokers(cluster: &Cluster, certificates: &Certificates) -> (LeaseKeeper, RemotingClient) {
    let dir = certificates.issue("broker leased").await;
    let add = format!("add brokers --role broker --brokers {CLUSTER}/* --mint signing-key");
    let file = cluster.mint("signing-key", &add).await;
    cluster.access("rotate brokers --certificate-name leased.broker.signpost").await.ok();
    let lease_ttl_ms = Some(LEASE.as_millis() as u64);
    let registration = Registration { lease_ttl_ms, ..registration("leased", &["leased"]) };
    let client = cluster.encrypted_client(&dir);
    (keep_as(client, "leased", registration).await, certificates.signing_client(&file))
}

/// Registers a broker with all name servers, again and again. Returns the refusals.
fn registering(
    cluster: &Cluster,
    client: &RemotingClient,
    broker: &ScriptedBroker,
) -> Load<Option<String>> {
    let tools = (client.clone(), cluster.name_servers(), broker.described(0).registration());
    // A missing answer does not count as a refusal: a real broker would try again.
    Load::with(tools, 3, |(client, servers, registration), server, _| async move {
        let answer = ask(&client, servers[server as usize], registration).await;
        sleep(PAUSE).await;
        let refusal = answer.ok().filter(|answer| answer.code == response::NO_PERMISSION);
        refusal.and_then(|answer| answer.remark)
    })
}

/// Reads the routes of these topics again and again. Each read must find its route.
fn reading(cluster: &Cluster, topics: [&'static str; 2]) -> Load<()> {
    let client = cluster.client().with_timeout(PATIENCE);
    Load::with(client, topics.len() as u64, move |client, topic, _| async move {
        let topic = topics[topic as usize];
        let route = client.route(topic, ReadMode::Linearizable).await.expect("a read");
        assert!(route.value.is_some(), "{topic} has lost its broker");
        sleep(PAUSE).await;
    })
}

/// Registers one new broker after another, without any proof. Returns the statuses of failures.
fn strangers(cluster: &Cluster) -> Load<Option<u16>> {
    Load::with(cluster.client(), 1, |client, _, turn| async move {
        let registered = register(&client, &format!("stranger-{turn}"), &[], (1, 1)).await;
        sleep(PAUSE).await;
        registered.err().and_then(|error| error.status())
    })
}

/// The certificate that a new connection to this server is shown.
async fn shown_certificate(tls: &TlsClient, server: SocketAddr) -> io::Result<Vec<u8>> {
    let stream = tls.connect(TcpStream::connect(server).await?, &server.to_string()).await?;
    let chain = stream.get_ref().1.peer_certificates().unwrap_or_default();
    chain.first().map(|own| own.to_vec()).ok_or_else(|| io::Error::other("it has none"))
}
