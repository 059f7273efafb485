//! What credentials allow, checked on every replica.

use std::fs;
use std::path::Path;
use std::time::Duration;

use hyper::Method;
use serde_json::{Value, json};
use signpost_client::types::{AccessMode, Refusals, Secret};
use signpost_client::{Options, ReadMode};
use signpost_local::http;
use signpost_local::http::Request;
use signpost_testkit::wait::{PATIENCE, until_seen};
use tokio::time::sleep;

use super::{OPS, administered, set_mode};
use crate::support::brokers::{CLUSTER, listed, register};
use crate::support::calls::done;
use crate::support::cluster::{Cluster, Settings};
use crate::support::load::Load;
use crate::support::program::signpost;
use crate::support::scripted::ScriptedBroker;
use crate::support::security::signing_key;

/// `nobody` has no token. Each other caller has the token of a credential with that role.
const CALLERS: [&str; 4] = ["nobody", "reader", "broker", "admin"];

#[tokio::test]
async fn what_is_listed_while_observing_is_refused_when_enforced_and_nothing_else() {
    let (_certificates, cluster, ops) = administered(Settings::default()).await;
    for (name, more) in [("reader", ""), ("broker", "--brokers C/own"), ("admin", "")] {
        cluster.mint(name, &format!("add {name} --role {name} {more}")).await;
    }

    set_mode(&ops, AccessMode::Observe, false).await.expect("nothing speaks against it");
    cluster.converged().await;
    let (mut listed, mut refused) = (Vec::new(), Vec::new());
    let mut before = 0;
    for (caller, call, request) in requests(&cluster, "observe") {
        assert!(answer(&cluster, &request).await < 300, "{caller} may still do everything: {call}");
        let now = count(&ops.refusals().await.expect("a list").value);
        listed.push((caller, call, now > before));
        before = now;
    }
    assert_eq!(count(&ops.forget_refusals().await.expect("forgotten").value), before);

    set_mode(&ops, AccessMode::Enforced, false).await.expect("the list is empty");
    let mut tables = digest(&cluster).await;
    for (caller, call, request) in requests(&cluster, "enforce") {
        let status = answer(&cluster, &request).await;
        let expected = if caller == "nobody" { 401 } else { 403 };
        assert!(status < 300 || status == expected, "{caller}: {call}: {status}");
        refused.push((caller, call, status == expected));
        let now = digest(&cluster).await;
        assert!(status < 300 || now == tables, "{caller}: {call} was refused, and done");
        tables = now;
    }
    assert_eq!(listed, refused);
    let number = refused.iter().filter(|(.., is_refused)| *is_refused).count();
    assert_eq!(number, 3 + 3 + 2, "of those who are no administrators: {refused:?}");
}

/// Each call of each caller, as a request. `value` is written, so that it changes the tables.
fn requests(cluster: &Cluster, value: &str) -> Vec<(&'static str, &'static str, Request)> {
    let broker = |name: &str| {
        let topics = json!({ value: {} });
        Some(json!({ "address": format!("{name}.test:10911"), "topics": topics }))
    };
    let calls: [(Method, &str, Option<Value>); 4] = [
        (Method::GET, "/v1/brokers", None),
        (Method::PUT, "/v1/brokers/C/own/0", broker("own")),
        (Method::PUT, "/v1/brokers/C/other/0", broker("other")),
        (Method::PUT, "/v1/kv/namespace/key", Some(json!({ "value": value }))),
    ];
    let mut requests = Vec::new();
    for caller in CALLERS {
        let token = fs::read_to_string(cluster.path(caller)).ok();
        let token = token.map(|token| token.trim().to_owned());
        for (method, path, body) in calls.clone() {
            let request = Request::new(method, path, body);
            requests.push((caller, path, Request { token: token.clone(), ..request }));
        }
    }
    requests
}

/// The status of the answer to this request. The path selects the replica, so that several replicas are asked.
async fn answer(cluster: &Cluster, request: &Request) -> u16 {
    let replica = cluster.http(1 + request.path.len() as u64 % 3);
    http::send(replica, request, PATIENCE).await.expect("an answer").status
}

fn count(refusals: &Refusals) -> u64 {
    assert!(refusals.missing_members.is_empty(), "{refusals:?}");
    refusals.refusals.iter().map(|calls| calls.count).sum()
}

/// The digest of the tables that all replicas have.
async fn digest(cluster: &Cluster) -> String {
    cluster.converged().await;
    cluster.status(1).await.expect("a status").digest
}

#[tokio::test]
async fn a_revoked_proof_proves_nothing_from_its_index_on() {
    let (certificates, cluster, ops) = administered(Settings::default()).await;
    let token = cluster.mint("token", "add writer --role admin").await;
    let add = format!("add signer --role broker --brokers {CLUSTER}/* --mint signing-key");
    let old = cluster.mint("old", &add).await;
    let new = cluster.mint("new", "rotate signer --mint signing-key").await;
    set_mode(&ops, AccessMode::Enforced, false).await.expect("nothing speaks against it");

    let writes = writing(&cluster, &token);
    writes.until_more(30).await;
    for replica in ["0", "1", "2"] {
        let read = || ops.kv("writer", replica, ReadMode::Linearizable);
        until_seen("each replica has taken a write", read, |read| read.value.is_some()).await;
    }
    let revoked = ops.remove_credential("writer").await.expect("revoked").value.index;
    writes.until_more(30).await;
    let mut written = [0; 3];
    for (replica, index) in writes.stop().await {
        match index {
            Ok(index) => {
                assert!(index < revoked, "replica {replica}: {index} is not below {revoked}");
                written[replica as usize] += 1;
            }
            Err(status) => assert!(is_refusal(status), "replica {replica}: {status:?}"),
        }
    }
    assert!(written.iter().all(|count| *count > 0), "{written:?}");

    // Replicas know this registration by its hash when it comes again.
    let broker = ScriptedBroker::start("signed", &cluster.name_servers()).await;
    let registration = broker.described(0).registration();
    let [signed_by_old, signed_by_new] = [&old, &new].map(|key| certificates.signing_client(key));
    for server in cluster.name_servers().repeat(3) {
        done(&signed_by_old, server, registration.clone()).await.expect("its key holds");
    }
    let label = format!("key:{}", signing_key(&old).access_key);
    ops.remove_proof("signer", &label).await.expect("revoked");
    for server in cluster.name_servers() {
        let refusal = done(&signed_by_old, server, registration.clone()).await.unwrap_err();
        assert!(refusal.starts_with("code 16: access denied by Signpost: "), "{refusal}");
    }
    for server in cluster.name_servers() {
        done(&signed_by_new, server, registration.clone()).await.expect("the new key holds");
    }
}

/// Writes with this token at each replica, over connections that stay open. Returns replicas, counted from 0, with the
/// indices of writes or the statuses of refusals.
fn writing(cluster: &Cluster, token: &Path) -> Load<(u64, Result<u64, Option<u16>>)> {
    let token = fs::read_to_string(token).expect("a token was made");
    let clients = cluster.ids().into_iter().map(|id| {
        let client = cluster.client_at(id, Options::default());
        client.set_token(Some(Secret::from(token.trim())));
        client
    });
    Load::with(Vec::from_iter(clients), 3, |clients, replica, turn| async move {
        let (key, value) = (replica.to_string(), turn.to_string());
        let written = clients[replica as usize].put_kv("writer", &key, &value, None).await;
        sleep(Duration::from_millis(5)).await;
        (replica, written.map(|written| written.value.index).map_err(|error| error.status()))
    })
}

#[tokio::test]
async fn a_running_command_reports_a_revoked_token_and_takes_the_next_one_from_its_file() {
    let (_certificates, cluster, ops) = administered(Settings::default().allow_refusals()).await;
    let token = cluster.mint("token", "add former --role reader").await;
    cluster.access("mode enforced --anonymous-reads off --force").await.ok();
    register(&ops, "broker-a", &["orders"], (1, 1)).await.expect("registered");
    let line = format!("route orders --watch --token-file {}", token.display());
    let mut watching = cluster.spawn("route", &line);
    watching.says("broker-a").await;

    ops.remove_credential("former").await.expect("revoked");
    register(&ops, "broker-b", &["orders"], (1, 1)).await.expect("the waiting read ends");
    watching.says("routes are denied").await;
    register(&ops, "broker-c", &["orders"], (1, 1)).await.expect("registered");
    fs::rename(cluster.mint("next", "add next --role reader").await, token).expect("replaced");
    watching.says("broker-c").await;
}

#[tokio::test]
async fn enforcing_right_after_observing_locks_no_broker_out() {
    let (_certificates, mut cluster, _) =
        administered(Settings::ttl(Duration::from_secs(24))).await;
    let _anonymous = cluster.registered_broker("broker-a").await;
    cluster.access("mode observe").await.ok();
    cluster.access("mode enforced").await.exits(1, &["not enforced"]);
    cluster.access("dismiss").await.ok();
    cluster.access("mode enforced").await.exits(1, &["not enforced"]);
}

#[tokio::test]
async fn nobody_can_lock_himself_out() {
    let (_certificates, cluster, ops) = administered(Settings::default()).await;
    let down = cluster.follower().await;
    register(&cluster.client(), "early", &[], (1, 1)).await.expect("everybody may");
    cluster.access("mode enforced").await.exits(1, &["mode observe` first"]);
    cluster.access("mode observe").await.ok();
    cluster.kill(down);
    let refused = cluster.access("mode enforced").await;
    refused.exits(1, &[&format!("replica {down} does not say"), "--force"]);
    cluster.access("mode enforced --force").await.ok();
    cluster.start_replica(down).await;

    // The last administrator revokes himself.
    ops.remove_credential("ops").await.expect("he may");
    let refused = ops.remove_credential("ops").await.expect_err("he is nobody now");
    assert!(is_refusal(refused.status()), "{refused}");
    let refused = register(&cluster.client(), "broker", &[], (1, 1)).await.expect_err("a stranger");
    assert!(is_refusal(refused.status()), "{refused}");
    // Whoever can read the disk of a replica is an administrator.
    cluster.access("mode open").await.ok();
    cluster.converged().await;
    register(&cluster.client(), "broker", &[], (1, 1)).await.expect("everybody may");
}

/// Whether this status refuses a caller who has no proof, or a revoked one. Both statuses count, because a replica may
/// not have applied the revocation yet.
fn is_refusal(status: Option<u16>) -> bool {
    matches!(status, Some(401 | 403))
}

/// `signpost chaos --observe` works while access control is enforced.
#[tokio::test]
async fn an_administrator_observes_over_tls_and_others_are_told_what_they_lack() {
    const NOT_ENOUGH_IS_KNOWN: i32 = 2;
    let (certificates, cluster, ops) = administered(Settings::default().allow_refusals()).await;
    let token = cluster.mint("observer-token", "add observer --role admin").await;
    cluster.access("mode enforced --force").await.ok();
    cluster.converged().await;

    let (urls, report) =
        (cluster.namesrv().replace("http:", "https:"), cluster.path("report.html"));
    let observe = async |options: &str| {
        let report = report.display();
        signpost(&format!("chaos --observe {urls} --duration 4s --report {report} {options}"), &[])
            .await
    };
    let trusting = format!("--tls-ca {}", certificates.authority().join("ca.crt").display());
    observe("").await.exits(64, &["--tls-ca"]);
    observe(&trusting).await.exits(1, &["--token-file", "admin"]);

    let secret = fs::read_to_string(&token).expect("a token");
    for proof in [
        format!("--tls-dir {}", certificates.dir(OPS).display()),
        format!("{trusting} --token-file {}", token.display()),
    ] {
        let mut ended = observe(&proof).await;
        if ended.code == NOT_ENOUGH_IS_KNOWN {
            // The machine may have stalled for most of so short a run.
            ended = observe(&proof).await;
        }
        let report = fs::read_to_string(&report).expect("a report");
        assert!(!format!("{report}{}{}", ended.stdout, ended.stderr).contains(secret.trim()));
        ended.ok();
    }
    assert_eq!(listed(&ops).await, [], "the runs have taken their brokers away");
}
