//! `signpost chaos --observe` on a cluster that is closed.

use std::fs;

use signpost_client::ReadMode;

use super::{OPS, administered};
use crate::support::cluster::Settings;
use crate::support::program::signpost;

#[tokio::test]
async fn an_administrator_observes_over_tls_and_others_are_told_what_they_lack() {
    let (certificates, cluster, ops) = administered(Settings::default().allow_refusals()).await;
    let token = cluster.path("observer-token");
    cluster.access(&format!("add observer --role admin --out {}", token.display())).await.ok();
    cluster.access("mode enforced --force").await.ok();
    cluster.settled().await;

    let urls: Vec<String> =
        cluster.ids().into_iter().map(|id| format!("https://{}", cluster.http(id))).collect();
    let (urls, report) = (urls.join(","), cluster.path("report.html"));
    let observe = async |options: &str| {
        let report = report.display();
        signpost(&format!("chaos --observe {urls} --duration 4s --report {report} {options}"), &[])
            .await
    };
    let trusting = format!("--tls-ca {}", certificates.authority().join("ca.crt").display());
    observe("").await.exits(64, &["--tls-ca"]);
    observe(&trusting).await.exits(1, &["--token-file", "admin"]);

    observe(&format!("--tls-dir {}", certificates.dir(OPS).display())).await.ok();
    observe(&format!("{trusting} --token-file {}", token.display())).await.ok();
    let (secret, report) = (fs::read_to_string(token), fs::read_to_string(report));
    assert!(!report.expect("a report").contains(secret.expect("a token").trim()));
    let left = ops.brokers(ReadMode::Linearizable).await.expect("a list").value.brokers;
    assert_eq!(left, [], "the runs have taken their brokers away");
}
