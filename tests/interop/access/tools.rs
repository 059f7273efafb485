//! `mqadmin` signs with the key in its `tools.yml`, and shows the certificate that its JVM is given.

use std::fs;
use std::path::Path;

use super::{start, tls};
use crate::support::brokers::register;
use crate::support::cluster::{Cluster, Settings};
use crate::support::security::Certificates;
use crate::support::stock::Version;
use crate::support::stock::mqadmin::Mqadmin;

/// The key in the `tools.yml` that RocketMQ ships. Everybody knows it.
const SHIPPED: [&str; 2] = ["rocketmq2", "12345678"];
/// An administrator's key from before there was access control.
const OWN: [&str; 2] = ["operator", "not-a-real-secret"];

#[tokio::test]
async fn mqadmin_does_what_its_key_allows_and_says_why_it_does_no_more() {
    let Some((cluster, _certificates)) = start(Settings::default()).await else { return };
    register(&cluster.client(), "broker-a", &["orders"], (1, 1)).await.expect("a route");
    let file = cluster.path("tools.yml");
    write_key(&file, SHIPPED);
    let import = format!("add operator --role admin --import {}", file.display());
    let refused = cluster.access(&import).await;
    assert_ne!(refused.code, 0, "{refused:?}");
    refused.says(&["everybody knows it"]);
    write_key(&file, OWN);
    cluster.access(&import).await.ok();
    cluster.access("mode enforced --force").await.ok();
    tokio::join!(use_keys(&cluster, Version::Four), use_keys(&cluster, Version::Five));
}

async fn use_keys(cluster: &Cluster, version: Version) {
    let number = &*version.to_string();
    let mut tool = Mqadmin::start(cluster, version, number, &tls()).await;
    let tools_yml = cluster.path(number).join("conf/tools.yml");
    for (key, may_read, told) in [
        (SHIPPED, true, Some("no credential has the AccessKey")),
        (OWN, true, None),
        ([OWN[0], "another-secret"], false, Some("another SecretKey")),
    ] {
        write_key(&tools_yml, key);
        let asked = tool.try_call(&["topicRoute", "-t", "orders"]).await;
        assert_eq!(asked.out.contains("broker-a"), may_read, "{number}, {key:?}: {asked:?}");

        let write = ["updateKvConfig", "-s", "mqadmin", "-k", number, "-v", key[1]];
        let said = tool.try_call(&write).await;
        let is_written = cluster.value("mqadmin", number).await.as_deref() == Some(key[1]);
        assert_eq!(is_written, told.is_none(), "{number}, {key:?}: {said:?}");
        if let Some(why) = told {
            let is_told = ["CODE: 16", "access denied by Signpost: ", why];
            assert!(is_told.iter().all(|part| said.err.contains(part)), "{number}: {said:?}");
        }
    }
}

fn write_key(file: &Path, [access_key, secret_key]: [&str; 2]) {
    let text = format!("accessKey: {access_key}\nsecretKey: {secret_key}\n");
    fs::write(file, text).expect("written");
}

/// What a client may do with its certificates.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum May {
    Nothing,
    Read,
    Write,
}

/// Java clients of both versions on a port that speaks only TLS. `mqadmin` stands for all of them: it connects as
/// producers and consumers do, and it also writes to name servers, which shows how it was identified.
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
        // If its certificate files are missing, a Java client falls back to plain text.
        ("missing", showing(&own.join("none"), &trusted), May::Nothing),
    ] {
        let of = |version| call(&cluster, version, name, &options, may);
        tokio::join!(of(Version::Four), of(Version::Five));
    }
}

/// Properties of a client that shows the certificate in this directory, and verifies the server's.
fn showing(dir: &Path, trusted: &Path) -> Vec<String> {
    vec![
        "-Dtls.enable=true".to_owned(),
        "-Dtls.test.mode.enable=false".to_owned(),
        format!("-Dtls.client.certPath={}/tls.crt", dir.display()),
        format!("-Dtls.client.keyPath={}/tls.key", dir.display()),
        "-Dtls.client.authServer=true".to_owned(),
        format!("-Dtls.client.trustCertPath={}", trusted.display()),
    ]
}

/// Has a client with these options read a route and write a value under its name, and looks at the tables.
async fn call(cluster: &Cluster, version: Version, name: &str, options: &[String], may: May) {
    let name = format!("{name}-{version}");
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
