//! Stock brokers prove who they are: 5.5.1 by a signing key, 4.9.7, which cannot sign, by a client certificate. With the
//! same proofs, other brokers cannot take their places. Access control goes from `open` to `enforced` and back, and the
//! leader dies meanwhile. No route ever lacks a broker, and no send of a stock producer fails.

use std::path::Path;
use std::time::Duration;

use signpost_client::types::{PENDING_TOPICS, RefusedCalls, SigningKey};
use signpost_remoting::{request, response};
use signpost_testkit::requests::{self, command};
use signpost_testkit::wait::{until, until_seen};

use super::{start, tls};
use crate::routes::{Watch, of, shown};
use crate::support::calls::{ask, client, done};
use crate::support::cluster::{Cluster, Settings};
use crate::support::security::{Certificates, signing_key};
use crate::support::stock::broker::Broker;
use crate::support::stock::clients::{Clients, PairOptions};
use crate::support::stock::{CLUSTER, Version};

const TOPIC: &str = "orders";
/// Brokers register every ten seconds, and the first attempts of a cold JVM may time out.
const SHOWN_WITHIN: Duration = Duration::from_secs(35);

#[tokio::test]
async fn brokers_register_under_their_own_names_and_no_other() {
    let Some((mut cluster, certificates)) = start(Settings::default()).await else { return };
    let add = |name, proof| format!("add {name} --role broker --brokers {CLUSTER}/{name} {proof}");
    let key = cluster.mint("five.key", &add("five", "--mint signing-key")).await;
    cluster.access(&add("four", "--certificate-name four.broker.signpost")).await.ok();

    let with_certificate = java_options(&certificates, "broker four").await;
    let mut five = signing(Broker::prepare(&mut cluster, Version::Five, "five", 0), &key);
    let four = Broker::prepare(&mut cluster, Version::Four, "four", 0);
    let mut four = four.with_java_options(with_certificate.clone());
    tokio::join!(five.run(), four.run());
    let servers = cluster.name_servers();
    for broker in [&five, &four] {
        shown(&servers, &broker.name, &of([broker]), SHOWN_WITHIN).await;
        broker.create_topic(TOPIC, 2).await;
    }
    let both = of([&five, &four]);
    shown(&servers, TOPIC, &both, SHOWN_WITHIN).await;
    let watch = Watch::start(&servers, TOPIC, &both);
    // A client that has no route yet tries one name server only, so no replica may die before the first sends.
    let mut traffic = sending(&cluster, ["new", "old"], None).await;
    for clients in &mut traffic {
        clients.start_load(20, 1).await;
    }

    cluster.access("mode observe").await.ok();
    // A new topic makes a broker register at once.
    for broker in [&five, &four] {
        broker.create_topic("observed", 1).await;
    }
    shown(&servers, "observed", &both, SHOWN_WITHIN).await;
    assert_eq!(refused(&cluster).await, [], "they prove who they are in all that they do");
    // Replicas reach both over TLS, although `five` does not trust their authority.
    let token = cluster.mint("ops.token", "add ops --role admin").await;
    cluster.converged().await;
    let line = format!("topic delete observed --timeout 30s --token-file {}", token.display());
    let deleted = cluster.signpost(&line).await.ok();
    let pending = || async { Ok::<_, ()>(cluster.value(PENDING_TOPICS, "observed").await) };
    until_seen(&format!("both confirm {deleted:?}"), pending, Option::is_none).await;
    cluster.access("mode enforced").await.ok();
    let leader = cluster.kill_leader().await;
    cluster.leader().await;

    // Two more brokers each claim one name, with the proof of the other name.
    let mut as_four = signing(Broker::prepare(&mut cluster, Version::Five, "false-four", 0), &key);
    let as_five = Broker::prepare(&mut cluster, Version::Four, "false-five", 0);
    let mut as_five = as_five.with_java_options(with_certificate);
    (as_four.name, as_five.name) = ("four".to_owned(), "five".to_owned());
    tokio::join!(as_four.run(), as_five.run());
    cluster.start_replica(leader).await;
    for (credential, claimed) in [("five", "four"), ("four", "five")] {
        let is_it = |calls: &RefusedCalls| {
            calls.credential.as_deref() == Some(credential)
                && calls.call.contains("REGISTER_BROKER")
                && calls.why.contains(&format!("{CLUSTER}/{claimed}"))
        };
        let what = format!("{credential} is refused as {claimed}");
        let list = async || Ok::<_, ()>(refused(&cluster).await);
        until_seen(&what, list, |refused| refused.iter().any(is_it)).await;
    }
    as_four.kill();
    as_five.kill();
    let (stranger, key) = (client(), "written-by-a-stranger");
    let fields = [("namespace", "n"), ("key", key), ("value", "v")];
    let write = || command(request::PUT_KV_CONFIG, &fields);
    for server in &servers {
        // The replica that has just started may not be ready to say it yet.
        until("a stranger's write is refused", || async {
            let code = ask(&stranger, *server, write()).await?.code;
            assert_ne!(code, response::SUCCESS);
            if code == response::NO_PERMISSION { Ok(()) } else { Err(format!("code {code}")) }
        })
        .await;
    }
    assert_eq!(cluster.value("n", key).await, None);

    cluster.access("mode open").await.ok();
    until("a stranger may write again", || done(&stranger, servers[0], write())).await;
    assert!(cluster.value("n", key).await.is_some());
    for mut clients in traffic {
        clients.order(&["halt"]).await;
        has_sent_and_received(&clients).await;
    }
    watch.stop().await;
    signed_reads_pass_where_anonymous_ones_do_not(&cluster).await;
}

/// Makes a broker of 5.3 and later sign what it sends, over TLS.
fn signing(broker: Broker, key: &Path) -> Broker {
    let key = serde_json::to_string(&signing_key(key)).expect("JSON");
    let provider =
        "org.apache.rocketmq.auth.authentication.provider.LocalAuthenticationMetadataProvider";
    let broker = broker.with_java_options(tls()).with("innerClientAuthenticationCredentials", key);
    // Without this a broker that has such credentials does not start.
    broker.with("authenticationMetadataProvider", provider)
}

/// Issues a certificate, and returns the properties that `signpost certs broker` tells its user to set.
async fn java_options(certificates: &Certificates, owner: &str) -> Vec<String> {
    let advice = certificates.issue_to(owner, &certificates.dir(owner)).await;
    let properties = advice.split_whitespace().filter(|word| word.starts_with("-D"));
    let dir = certificates.dir(owner).display().to_string();
    let properties: Vec<String> =
        properties.map(|property| property.replace("DIRECTORY", &dir)).collect();
    assert!(properties.iter().any(|property| property.contains("tls.client.certPath")), "{advice}");
    properties
}

/// The calls that all replicas have refused, or would refuse.
async fn refused(cluster: &Cluster) -> Vec<RefusedCalls> {
    let refusals = cluster.admin(cluster.up()[0]).refusals().await.expect("a list");
    refusals.value.refusals
}

/// Producers and consumers of both versions, which have sent their first messages.
async fn sending(
    cluster: &Cluster,
    [new, old]: [&str; 2],
    key: Option<&SigningKey>,
) -> [Clients; 2] {
    let start = async |version, name| {
        let name_servers = cluster.namesrv_addr();
        let options = PairOptions { key, ..PairOptions::new(&name_servers, TOPIC, name) };
        let mut clients = Clients::start_pair(version, options, &cluster.directory(name)).await;
        clients.order(&["send", "4", name]).await;
        clients
    };
    tokio::join!(start(Version::Five, new), start(Version::Four, old)).into()
}

/// Forbids anonymous reads. Clients that sign still find their routes.
async fn signed_reads_pass_where_anonymous_ones_do_not(cluster: &Cluster) {
    let key = cluster.mint("reader.key", "add reader --role reader --mint signing-key").await;
    cluster.access("mode enforced --anonymous-reads off --force").await.ok();
    let anonymous = client();
    for server in cluster.name_servers() {
        let lookup = || ask(&anonymous, server, requests::route(TOPIC));
        until_seen("it is refused", lookup, |answer| answer.code == response::NO_PERMISSION).await;
    }
    for clients in sending(cluster, ["new-signing", "old-signing"], Some(&signing_key(&key))).await
    {
        has_sent_and_received(&clients).await;
    }
}

async fn has_sent_and_received(clients: &Clients) {
    let heard = clients.heard();
    assert!(heard.failed.is_empty() && !heard.sent.is_empty(), "{:#?}", heard.failed);
    clients.receive_all_of(&[clients]).await;
}
