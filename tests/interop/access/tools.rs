//! `mqadmin` signs with whatever stands in its `tools.yml`.

use std::fs;
use std::path::Path;

use super::{start, tls};
use crate::support::brokers::register;
use crate::support::cluster::{Cluster, Settings};
use crate::support::stock::Version;
use crate::support::stock::mqadmin::Mqadmin;

/// Its key as RocketMQ ships it. Everybody knows it.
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
    let number = version.number();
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
        let written = cluster.value("mqadmin", number).await;
        match told {
            None => assert_eq!(written.as_deref(), Some(key[1]), "{number}: {said:?}"),
            Some(why) => {
                assert_ne!(written.as_deref(), Some(key[1]), "{number} has written with {key:?}");
                let is_told = ["CODE: 16", "access denied by Signpost: ", why];
                assert!(is_told.iter().all(|part| said.err.contains(part)), "{number}: {said:?}");
            }
        }
    }
}

fn write_key(file: &Path, [access_key, secret_key]: [&str; 2]) {
    let text = format!("accessKey: {access_key}\nsecretKey: {secret_key}\n");
    fs::write(file, text).expect("written");
}
