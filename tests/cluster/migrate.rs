//! `signpost migrate` on real processes. Replicas that are each a cluster of their own play the stock name servers: like
//! those, they know nothing of each other. The interop suite has the real ones.

mod kv;

use std::fs;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use serde_json::{Value, json};
use signpost_client::{Client, Options, ReadMode};
use signpost_remoting::{RemotingCommand, Reply, request, response};
use signpost_testkit::group_broker::GroupBroker;
use signpost_testkit::requests::answer_with;
use signpost_testkit::wait::{PATIENCE, until};

use crate::support::brokers::register;
use crate::support::calls::client;
use crate::support::cluster::{Cluster, Settings};
use crate::support::process::Process;
use crate::support::security::Certificates;

const ORDER: &str = "ORDER_TOPIC_CONFIG";

/// Stands in for one of the stock name servers from which an installation migrates.
struct Old {
    address: SocketAddr,
    client: Client,
    process: Process,
}

impl Old {
    /// Starts it with further options, and waits until it serves.
    async fn start(cluster: &mut Cluster, name: &str, options: &str) -> Self {
        let [address, http, peer] = [(); 3].map(|()| cluster.port());
        let line = format!(
            "namesrv --node-id 1 --cluster-id {name} --data-dir {} --peers 1={peer} --peer-addr {peer} \
             --http-addr {http} --remoting-addr {address} --lease-ttl 1h {options}",
            cluster.path(name).display()
        );
        let process = Process::signpost(name, &line, &cluster.path(&format!("{name}.log")));
        let client = Client::new([http.to_string()], patient()).expect("an address");
        until("it leads", || client.clusters(ReadMode::Linearizable)).await;
        until("it serves stock programs", || tokio::net::TcpStream::connect(address)).await;
        Self { address, client, process }
    }
}

fn patient() -> Options {
    Options { call_timeout: PATIENCE, attempt_timeout: PATIENCE, ..Options::default() }
}

/// The exit code and the answer of `signpost migrate … -o json`.
async fn migrate(cluster: &Cluster, words: &str) -> (i32, Value) {
    let ended = cluster.migrate(&format!("{words} -o json")).await;
    let answer = serde_json::from_str(&ended.stdout).unwrap_or_else(|_| panic!("{ended:?}"));
    (ended.code, answer)
}

/// Leases that outlast the test.
fn settings() -> Settings {
    Settings::default().option("lease-ttl", "1h")
}

/// One line of text for each difference in the report.
fn differences(report: &Value) -> Vec<String> {
    let line = |one: &Value| {
        let words = ["finding", "kind", "name", "part"].map(|field| one[field].as_str().unwrap());
        words.join(" ").trim().to_owned()
    };
    report["differences"].as_array().unwrap().iter().map(line).collect()
}

#[tokio::test]
async fn the_way_back_warns_of_groups_and_drains() {
    let mut cluster = Cluster::upgraded(settings().allow("broker group")).await;
    let old = Old::start(&mut cluster, "one", "").await;
    let check = format!("check --to {}", old.address);
    let warning = "Signpost is the controller of broker groups";
    cluster.signpost("groups").await.exits(0, &["no groups"]);
    assert!(!cluster.migrate(&check).await.stdout.contains(warning));

    GroupBroker::new("a", 1, &cluster.name_servers()).await.join(PATIENCE).await;
    register(&cluster.client_with(patient()), "b", &["orders"], (1, 1)).await.unwrap();
    cluster.signpost("drain b --for 2h --reason disk --force").await.ok();
    cluster.migrate(&check).await.says(&[warning, "\nSome brokers are drained"]);
}

#[tokio::test]
async fn clients_may_move_when_nothing_is_missing_and_back_when_nothing_is_missing_there() {
    let mut cluster = Cluster::start(settings()).await;
    let one = Old::start(&mut cluster, "one", "").await;
    let mut two = Old::start(&mut cluster, "two", "").await;
    let ours = cluster.client_with(patient());
    for client in [&one.client, &two.client, &ours] {
        register(client, "a", &["orders"], (1, 1)).await.unwrap();
    }
    for old in [&one, &two] {
        old.client.put_kv("own", "k", "v", None).await.unwrap();
    }
    // The second name server has never heard of this broker.
    register(&one.client, "b", &["orders"], (1, 1)).await.unwrap();
    let file = cluster.path("kvConfig.json");
    fs::write(&file, r#"{"configTable":{"own":{"k":"v"}}}"#).unwrap();
    let stock = format!("{};{} --namespaces-of {}", one.address, two.address, file.display());

    let (code, report) = migrate(&cluster, &format!("check --from {stock}")).await;
    let expected =
        ["missing kv own key k", "missing broker b id 0", "missing route orders broker b"];
    assert_eq!((code, differences(&report)), (1, expected.map(str::to_owned).to_vec()));
    assert_eq!(report["counts"]["broker"], json!({"blocking": 1, "harmless": 0, "amongStock": 1}));
    assert_eq!(report["counts"]["kv"]["amongStock"], 0);
    assert_eq!(report["namespaces"], json!([ORDER, "own"]));

    assert_eq!(migrate(&cluster, &format!("kv {}", file.display())).await.0, 0);
    register(&ours, "b", &["orders"], (1, 1)).await.unwrap();
    let (leader, [down, _]) = cluster.roles().await;
    cluster.kill(down);
    let ended = cluster.migrate(&format!("check --from {stock}")).await;
    let left_out = format!("The replica {} was not compared", cluster.remoting(down));
    let advice = format!("NAMESRV_ADDR='{}'", cluster.namesrv_addr());
    ended.exits(0, &["the stock name servers disagree", &left_out, "may be moved to", &advice]);

    // The second name server still lacks broker b. That is harmless for `--from`, but blocks the way back.
    let (code, report) = migrate(&cluster, &format!("check --to {stock}")).await;
    assert_eq!((code, differences(&report)), (1, expected.map(str::to_owned)[1..].to_vec()));
    register(&two.client, "b", &["orders"], (1, 1)).await.unwrap();
    let (code, report) = migrate(&cluster, &format!("check --to {stock}")).await;
    assert_eq!((code, &report["ready"], differences(&report)), (0, &json!(true), Vec::new()));

    two.process.kill();
    let ended = cluster.migrate(&format!("check --from {stock}")).await;
    ended.exits(1, &["cannot connect", &format!("Get an answer from {}", two.address), "may NOT"]);

    // The last replica still answers stock clients, but nobody is to be moved to it.
    cluster.kill(leader);
    let ended =
        cluster.signpost(&format!("migrate check --from {} --timeout 1s", one.address)).await;
    assert_eq!((ended.code, &*ended.stdout), (1, ""), "{ended:?}");
}

#[tokio::test]
async fn wrong_addresses_are_named() {
    let cluster = Cluster::start(Settings { replicas: 1, ..settings() }).await;
    let (own, client) = (cluster.remoting(1), client());
    let (proxy, _port) = answer_with(move |_, asked| {
        let client = client.clone();
        Reply::later(async move { client.invoke(&own.to_string(), asked, PATIENCE).await.unwrap() })
    })
    .await;
    for (words, code, said) in [
        ("check".to_owned(), 64, "either --from"),
        (format!("check --from {own} --to {own}"), 64, "either --from"),
        ("check --from old1".to_owned(), 64, "--from old1: expected host:port"),
        ("check --to ;".to_owned(), 64, "--to names no name server"),
        (format!("check --from localhost:{}", own.port()), 64, "Signpost's own replicas"),
        (format!("kv-back --to {own}"), 64, "Signpost's own replicas"),
        (format!("check --from {proxy}"), 64, "Signpost's own replicas"),
        ("kv-back".to_owned(), 64, "either --to"),
    ] {
        cluster.migrate(&words).await.exits(code, &[said]);
    }
}

#[tokio::test]
async fn both_sides_may_speak_tls_alone_and_ours_may_refuse_strangers() {
    let certificates = Certificates::create().await;
    let settings = settings().certified(&certificates).option("remoting-tls", "tls");
    let mut cluster = Cluster::upgraded(Settings { replicas: 1, ..settings }).await;
    let tls = format!("--tls-dir {} --remoting-tls tls", certificates.dir("replica 1").display());
    let old = Old::start(&mut cluster, "old", &tls).await;
    for client in [&old.client, &cluster.client_with(patient())] {
        register(client, "a", &["orders"], (1, 1)).await.unwrap();
    }
    let key = cluster.mint("tools.yml", "add reader --role reader --mint signing-key").await;
    cluster.access("mode enforced --anonymous-reads off --force").await.ok();

    let check = format!(
        "check --from {} --stock-tls --namesrv https://{} --tls-ca {} --token-file {}",
        old.address,
        cluster.http(1),
        certificates.authority().join("ca.crt").display(),
        cluster.token_file(1).display()
    );
    let (code, report) = migrate(&cluster, &check).await;
    assert!(code == 1 && report["next"].to_string().contains("--signing-key-file"), "{report}");
    let signed = format!("{check} --signing-key-file {}", key.display());
    cluster.migrate(&signed).await.ok();
}

/// A scripted server's answer to a request, given how many routes it was asked for before. `None`: a replica answers.
type Script = fn(&RemotingCommand, usize) -> Option<RemotingCommand>;

/// Checks against a server that answers what a replica answers, except where its script has another answer. Returns the
/// exit code, the report, and how many routes the server was asked for.
async fn check(cluster: &Cluster, script: Script) -> (i32, Value, usize) {
    let (replica, client) = (cluster.remoting(1).to_string(), client());
    let routes_asked = Arc::new(AtomicUsize::new(0));
    let counted = Arc::clone(&routes_asked);
    let (mirror, _port) = answer_with(move |_, asked| {
        let is_route = asked.code == request::GET_ROUTEINFO_BY_TOPIC;
        let before = counted.fetch_add(usize::from(is_route), Ordering::Relaxed);
        if let Some(answer) = script(&asked, before) {
            return Reply::Now(answer);
        }
        // The replica's settings would give it away.
        if asked.code == request::GET_NAMESRV_CONFIG {
            return Reply::Now(
                RemotingCommand::response(response::SUCCESS).with_body("clusterTest=false"),
            );
        }
        let (client, replica) = (client.clone(), replica.clone());
        Reply::later(async move { client.invoke(&replica, asked, PATIENCE).await.unwrap() })
    })
    .await;
    let (code, report) = migrate(cluster, &format!("check --from {mirror}")).await;
    (code, report, routes_asked.load(Ordering::Relaxed))
}

fn other_route() -> RemotingCommand {
    let route = r#"{"queueDatas":[{"brokerName":"a","perm":4}]}"#;
    RemotingCommand::response(response::SUCCESS).with_body(route)
}

#[tokio::test]
async fn only_lasting_differences_count_and_an_unfinished_comparison_fails() {
    const TOPICS: usize = 1000;
    let cluster = Cluster::start(Settings::single().option("lease-ttl", "1h")).await;
    let topics: Vec<String> = (0..TOPICS).map(|n| format!("t-{n}")).collect();
    let topics: Vec<&str> = topics.iter().map(String::as_str).collect();
    register(&cluster.client_with(patient()), "a", &topics, (1, 1)).await.unwrap();

    let passing = check(&cluster, |asked, before| {
        if asked.code == request::GET_KVLIST_BY_NAMESPACE {
            let other_key = format!(r#"{{"table":{{"{before}":"only at this look"}}}}"#);
            return Some(RemotingCommand::response(response::SUCCESS).with_body(other_key));
        }
        (asked.ext.contains("topic") && before < 100).then(other_route)
    });
    let lasting =
        check(&cluster, |asked, _| asked.ext.get("topic")?.ends_with('7').then(other_route));
    let ending = check(&cluster, |_, before| {
        (before >= 100).then(|| RemotingCommand::error(response::SYSTEM_ERROR, "going down"))
    });
    let unlisted = check(&cluster, |asked, _| {
        let is_list = asked.code == request::GET_ALL_TOPIC_LIST_FROM_NAMESERVER;
        is_list.then(|| RemotingCommand::error(response::SYSTEM_ERROR, "disable"))
    });
    let (passing, lasting, ending, unlisted) = tokio::join!(passing, lasting, ending, unlisted);

    let (code, report, asked) = passing;
    assert_eq!((code, &report["differences"], asked), (0, &json!([]), TOPICS + 100), "{report}");

    let (code, report, _) = lasting;
    assert_eq!((code, &report["counts"]["route"]["blocking"]), (1, &json!(TOPICS / 10)));
    assert_eq!(report["differences"].as_array().unwrap().len(), 10);

    let (code, report, asked) = ending;
    assert!(code == 1 && report["servers"][0].to_string().contains("going down"), "{report}");
    assert!(asked < TOPICS, "it was asked {asked} times");

    let (code, report, _) = unlisted;
    assert!(code == 1 && report.to_string().contains("enableAllTopicList"), "{report}");
}
