//! `signpost chaos --observe` on a cluster that is closed.

use std::fs;

use super::{OPS, administered};
use crate::support::brokers::listed;
use crate::support::cluster::Settings;
use crate::support::program::signpost;

const NOT_ENOUGH_IS_KNOWN: i32 = 2;

#[tokio::test]
async fn an_administrator_observes_over_tls_and_others_are_told_what_they_lack() {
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
