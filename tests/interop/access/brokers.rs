//! Stock brokers prove who they are: 5.5.0 by a signing key, 4.9.7, which cannot sign, by a client certificate. With the
//! same proofs, other brokers cannot take their places. Access control goes from `open` to `enforced` and back, and the
//! leader dies meanwhile. No route ever lacks a broker, and no send of a stock producer fails.

use std::path::Path;
use std::time::Duration;

use signpost_client::ReadMode;
use signpost_client::types::RefusedCalls;
use signpost_remoting::{Client, ClientOptions, ExtFields, RemotingCommand, request, response};
use signpost_testkit::wait::until;

use super::clients::{TOPIC, Traffic, signed_reads_pass_where_anonymous_ones_do_not};
use super::{start, tls};
use crate::routes::{Watch, of, shown};
use crate::support::calls::{ask, done};
use crate::support::cluster::{Cluster, Settings};
use crate::support::security::signing_key;
use crate::support::stock::broker::Broker;
use crate::support::stock::{CLUSTER, Version};

/// Brokers register every ten seconds.
const SHOWN_WITHIN: Duration = Duration::from_secs(15);

#[tokio::test]
async fn brokers_register_under_their_own_names_and_no_other() {
    let Some((mut cluster, certificates)) = start(Settings::default()).await else { return };
    let key = cluster.path("five.key");
    let mint = format!("--mint signing-key --out {}", key.display());
    let advice = certificates.issue("broker four").await;
    for (name, proof) in [("five", &*mint), ("four", "--certificate-name four.broker.signpost")] {
        let add = format!("add {name} --role broker --brokers {CLUSTER}/{name} {proof}");
        cluster.access(&add).await.ok();
    }

    let with_certificate = java_options(&advice, &certificates.dir("broker four"));
    let five = Broker::prepare(&mut cluster, Version::Five, "five", 0);
    let mut five = five.with_settings(signing(&key), tls());
    let four = Broker::prepare(&mut cluster, Version::Four, "four", 0);
    let mut four = four.with_settings(Vec::new(), with_certificate.clone());
    tokio::join!(five.run(), four.run());
    let servers = cluster.name_servers();
    for broker in [&five, &four] {
        shown(&servers, &broker.name, &of([broker]), SHOWN_WITHIN).await;
    }
    for broker in [&five, &four] {
        broker.create_topic(TOPIC, 2).await;
    }
    let both = of([&five, &four]);
    shown(&servers, TOPIC, &both, SHOWN_WITHIN).await;
    let watch = Watch::start(&servers, TOPIC, &both);
    let traffic = Traffic::start(&cluster).await;

    cluster.access("mode observe").await.ok();
    // A new topic makes a broker register at once.
    for broker in [&five, &four] {
        broker.create_topic("observed", 1).await;
    }
    shown(&servers, "observed", &both, SHOWN_WITHIN).await;
    assert_eq!(refused(&cluster).await, [], "they prove who they are in all that they do");
    cluster.access("mode enforced").await.ok();
    let leader = cluster.kill_leader().await;
    cluster.leader().await;

    // Each with the proof of the other one's name.
    let as_four = Broker::prepare(&mut cluster, Version::Five, "false-four", 0);
    let mut as_four = as_four.with_settings(signing(&key), tls());
    let as_five = Broker::prepare(&mut cluster, Version::Four, "false-five", 0);
    let mut as_five = as_five.with_settings(Vec::new(), with_certificate);
    (as_four.name, as_five.name) = ("four".to_owned(), "five".to_owned());
    tokio::join!(as_four.run(), as_five.run());
    cluster.start_replica(leader).await;
    for (credential, claimed) in [("five", "four"), ("four", "five")] {
        until(&format!("{credential} is refused as {claimed}"), || async {
            let refused = refused(&cluster).await;
            let is_it = |calls: &RefusedCalls| {
                calls.credential.as_deref() == Some(credential)
                    && calls.call.contains("REGISTER_BROKER")
                    && calls.why.contains(&format!("{CLUSTER}/{claimed}"))
            };
            if refused.iter().any(is_it) { Ok(()) } else { Err(refused) }
        })
        .await;
    }
    as_four.kill();
    as_five.kill();
    let (stranger, key) = (Client::new(ClientOptions::default()), "written-by-a-stranger");
    let write = || RemotingCommand::request(request::PUT_KV_CONFIG).with_ext(kv_header(key));
    for server in &servers {
        // The replica that has just started may not be ready to say it yet.
        until("a stranger's write is refused", || async {
            let code = ask(&stranger, *server, write()).await?.code;
            assert_ne!(code, response::SUCCESS);
            if code == response::NO_PERMISSION { Ok(()) } else { Err(format!("code {code}")) }
        })
        .await;
    }
    let written =
        async || cluster.client().kv("n", key, ReadMode::Linearizable).await.expect("read").value;
    assert_eq!(written().await, None);

    cluster.access("mode open").await.ok();
    until("a stranger may write again", || done(&stranger, servers[0], write())).await;
    assert!(written().await.is_some());
    traffic.end().await;
    watch.stop().await;
    signed_reads_pass_where_anonymous_ones_do_not(&cluster).await;
}

fn kv_header(key: &str) -> ExtFields {
    [("namespace", "n"), ("key", key), ("value", "v")].into_iter().collect()
}

/// The settings with which a broker of 5.3 and later signs what it sends.
fn signing(key: &Path) -> Vec<(&'static str, String)> {
    let key = serde_json::to_string(&signing_key(key)).expect("JSON");
    let provider =
        "org.apache.rocketmq.auth.authentication.provider.LocalAuthenticationMetadataProvider";
    vec![
        ("innerClientAuthenticationCredentials", key),
        // Without this a broker that has such credentials does not start.
        ("authenticationMetadataProvider", provider.to_owned()),
    ]
}

/// The properties that `signpost certs broker` tells its user to set.
fn java_options(advice: &str, dir: &Path) -> Vec<String> {
    let properties = advice.split_whitespace().filter(|word| word.starts_with("-D"));
    let dir = dir.display().to_string();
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
