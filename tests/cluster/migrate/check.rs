//! Each step that the check asks for brings it nearer to its success.

use std::fs;

use serde_json::{Value, json};

use super::{ORDER, Old, PATIENT, migrate, patient};
use crate::support::brokers::register;
use crate::support::cluster::{Cluster, Settings};
use crate::support::security::Certificates;

/// Leases that outlast the test.
fn settings() -> Settings {
    Settings::default().option("lease-ttl", "1h")
}

/// Each difference in a line.
fn differences(report: &Value) -> Vec<String> {
    let line = |one: &Value| {
        let words = ["finding", "kind", "name", "part"].map(|field| one[field].as_str().unwrap());
        words.join(" ").trim().to_owned()
    };
    report["differences"].as_array().unwrap().iter().map(line).collect()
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
    // The second has never heard of this broker.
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
    let ended = cluster.signpost(&format!("migrate check --from {stock} {PATIENT}")).await;
    ended.says(&[
        "the stock name servers disagree",
        &format!("The replica {} was not compared", cluster.remoting(down)),
        &format!("NAMESRV_ADDR='{}'", cluster.namesrv_addr()),
    ]);
    ended.ok();

    // What harms nobody on the way in is in the way of those who return to the second.
    let (code, report) = migrate(&cluster, &format!("check --to {stock}")).await;
    assert_eq!((code, differences(&report)), (1, expected.map(str::to_owned)[1..].to_vec()));
    register(&two.client, "b", &["orders"], (1, 1)).await.unwrap();
    let (code, report) = migrate(&cluster, &format!("check --to {stock}")).await;
    assert_eq!((code, &report["ready"], differences(&report)), (0, &json!(true), Vec::new()));

    two.process.kill();
    let ended = cluster.signpost(&format!("migrate check --from {stock} {PATIENT}")).await;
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
    let own = cluster.remoting(1);
    for (words, code, said) in [
        ("check".to_owned(), 64, "either --from"),
        (format!("check --from {own} --to {own}"), 64, "either --from"),
        ("check --from old1".to_owned(), 64, "--from old1: expected host:port"),
        ("check --to ;".to_owned(), 64, "--to names no name server"),
        (format!("check --from localhost:{}", own.port()), 64, "Signpost's own replicas"),
        ("kv-back".to_owned(), 64, "either --to"),
    ] {
        cluster.signpost(&format!("migrate {words} {PATIENT}")).await.exits(code, &[said]);
    }
}

#[tokio::test]
async fn both_sides_may_speak_tls_alone_and_ours_may_refuse_strangers() {
    let certificates = Certificates::create().await;
    let settings = settings().certified(&certificates).option("remoting-tls", "tls");
    let mut cluster = Cluster::start(Settings { replicas: 1, ..settings }).await;
    let tls = format!("--tls-dir {} --remoting-tls tls", certificates.dir("replica 1").display());
    let old = Old::start(&mut cluster, "old", &tls).await;
    for client in [&old.client, &cluster.client_with(patient())] {
        register(client, "a", &["orders"], (1, 1)).await.unwrap();
    }
    cluster.command(1, "finish-upgrade").await.unwrap();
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
    let (code, report) = migrate(&cluster, &signed).await;
    assert_eq!(code, 0, "{report}");
}
