//! `signpost chaos --observe` on a cluster that is closed.

use std::fs;

use signpost_client::ReadMode;

use super::{OPS, administered};
use crate::support::cluster::Settings;
use crate::support::program::signpost;

const NOT_ENOUGH_IS_KNOWN: i32 = 2;

#[tokio::test]
async fn an_administrator_observes_over_tls_and_others_are_told_what_they_lack() {
    let (certificates, cluster, ops) = administered(Settings::default().allow_refusals()).await;
    let token = cluster.path("observer-token");
    cluster.access(&format!("add observer --role admin --out {}", token.display())).await.ok();
    cluster.access("mode enforced --force").await.ok();
    cluster.converged().await;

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
        assert!(
            [&report, &ended.stdout, &ended.stderr]
                .iter()
                .all(|text| !text.contains(secret.trim()))
        );
        ended.ok();
    }
    let left = ops.brokers(ReadMode::Linearizable).await.expect("a list").value.brokers;
    assert_eq!(left, [], "the runs have taken their brokers away");
}
