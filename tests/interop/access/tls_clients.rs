//! Java clients of both versions on a port that speaks TLS alone. `mqadmin` stands for all of them: it connects as
//! producers and consumers do, and also writes to name servers, so that one sees who it is taken for.

use std::path::Path;

use super::{start, tls};
use crate::support::brokers::register;
use crate::support::cluster::{Cluster, Settings};
use crate::support::security::Certificates;
use crate::support::stock::Version;
use crate::support::stock::mqadmin::Mqadmin;

/// What a client may do with its certificates.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum May {
    Nothing,
    Read,
    Write,
}

#[tokio::test]
async fn clients_are_known_by_the_certificates_that_they_show() {
    let settings = Settings::default().option("remoting-tls", "tls");
    let Some((cluster, certificates)) = start(settings).await else { return };
    register(&cluster.client(), "broker-a", &["orders"], (1, 1)).await.expect("a route");
    let own = certificates.issue("client admin").await;
    let add = "add admin --role admin --certificate-name admin.client.signpost";
    cluster.access(add).await.ok();
    cluster.access("mode enforced --force").await.ok();
    // Somebody else's authority has issued a certificate for the same name.
    let foreign = Certificates::create().await;
    foreign.issue("client admin").await;

    let trusted = certificates.authority().join("ca.crt");
    for (name, options, may) in [
        ("tls-alone", tls(), May::Read),
        ("verified", showing(&own, &trusted), May::Write),
        ("foreign", showing(&foreign.dir("client admin"), &trusted), May::Read),
        // Java clients go on in plain text then.
        ("missing", showing(&own.join("none"), &trusted), May::Nothing),
    ] {
        let [four, five] = [Version::Four, Version::Five].map(|version| {
            let called = format!("{name}-{}", version.number());
            call(&cluster, version, called, &options, may)
        });
        tokio::join!(four, five);
    }
}

/// Properties of a client that shows the certificate in this directory, and verifies the server's.
fn showing(dir: &Path, trusted: &Path) -> Vec<String> {
    let property = |(name, value): (&str, String)| format!("-Dtls.{name}={value}");
    let properties = [
        ("enable", "true".to_owned()),
        ("test.mode.enable", "false".to_owned()),
        ("client.certPath", dir.join("tls.crt").display().to_string()),
        ("client.keyPath", dir.join("tls.key").display().to_string()),
        ("client.authServer", "true".to_owned()),
        ("client.trustCertPath", trusted.display().to_string()),
    ];
    properties.map(property).into()
}

/// Has a client with these options read a route and write a value under its name, and looks at the tables.
async fn call(cluster: &Cluster, version: Version, name: String, options: &[String], may: May) {
    let mut client = Mqadmin::start(cluster, version, &name, options).await;
    let read = client.try_call(&["topicRoute", "-t", "orders"]).await;
    assert_eq!(read.out.contains("broker-a"), may != May::Nothing, "{name}: {read:?}");
    let write = client.try_call(&["updateKvConfig", "-s", "tls", "-k", &name, "-v", "new"]).await;
    let is_written = cluster.value("tls", &name).await.is_some();
    assert_eq!(is_written, may == May::Write, "{name}: {write:?}");
    let told = match may {
        May::Write => return,
        May::Read => "nothing has proved who asks for it",
        May::Nothing => "this port speaks TLS alone",
    };
    let told = ["access denied by Signpost: ", told];
    assert!(told.iter().all(|part| write.err.contains(part)), "{name}: {write:?}");
}
