//! Replicas bootstrap a cluster with the arguments and variables of the compose file, the manifests and the chart.

use std::fs;
use std::process::Command;

use signpost_testkit::needs::{Need, skipped};
use yaml_rust2::Yaml;

use super::pods::{Engine, list, object, objects, of_compose, of_kubernetes, text};
use super::{path, read};
use crate::support::http;
use crate::support::patient::{until, until_seen};
use crate::support::program::{Ended, signpost};
use crate::support::security::Certificates;
use crate::support::settings::CALM;

/// Runs `signpost` as if inside a container. Returns what it has printed, if it has succeeded.
async fn try_exec(engine: &Engine, id: u64, line: &str) -> Result<String, Ended> {
    let mut variables = engine.variables(id);
    // Inside a container this is the default.
    variables.insert("SIGNPOST_NAMESRV".to_owned(), engine.addresses(id).http.to_string());
    let variables: Vec<_> = variables.iter().map(|(name, value)| (&**name, &**value)).collect();
    signpost(&engine.local(id, line), &variables).await.result()
}

/// Repeats [`try_exec`] until it succeeds.
async fn exec(engine: &Engine, id: u64, line: &str) -> String {
    until(&format!("`signpost {line}` succeeds"), || try_exec(engine, id, line)).await
}

/// Repeats a membership change in container 3 until `wished` accepts the members. A call that fails on a busy machine
/// may have been applied all the same, so its exit code does not count.
async fn change(engine: &Engine, options: &str, words: &str, wished: impl Fn(&str) -> bool) {
    until(&format!("`cluster {words}` is done"), || async {
        let changed = try_exec(engine, 3, &format!("cluster {options} {words}")).await;
        let members = exec(engine, 3, &format!("cluster {options} members -o json")).await;
        if wished(&members) { Ok(()) } else { Err((changed, members)) }
    })
    .await;
}

/// Waits until this container has a quorum, and knows these voters.
async fn until_voters(engine: &Engine, id: u64, options: &str, expected: [u64; 3]) {
    exec(engine, id, "health quorum").await;
    until(&format!("the voters are {expected:?}"), || async {
        let members = exec(engine, id, &format!("cluster {options} members -o json")).await;
        let members: Vec<serde_json::Value> = serde_json::from_str(&members).expect("JSON");
        let voters = members.iter().filter(|member| member["role"] == "voter");
        let voters: Vec<u64> = voters.filter_map(|member| member["id"].as_u64()).collect();
        if voters == expected { Ok(()) } else { Err(voters) }
    })
    .await;
}

#[tokio::test]
async fn the_compose_file_starts_a_cluster_that_the_images_check_finds_healthy() {
    let mut engine = Engine::new().await;
    engine.apply(of_compose(&objects(&read("deploy/container/compose.yaml"))[0]));
    let image = read("deploy/container/Containerfile");
    let check = image.lines().find(|line| line.starts_with("HEALTHCHECK ")).expect("a check");
    let words: Vec<String> =
        serde_json::from_str(check.split_once(" CMD ").expect("a command").1).expect("JSON");
    for id in 1..=3 {
        assert_eq!(exec(&engine, id, &words[1..].join(" ")).await.lines().next(), Some("ready"));
        until_voters(&engine, id, "", [1, 2, 3]).await;
    }
}

#[tokio::test]
async fn the_manifests_start_a_cluster_that_passes_their_probes() {
    let objects = objects(&read("deploy/kubernetes/signpost.yaml"));
    let set = &object(&objects, "StatefulSet", |_| true)["spec"];
    // If either setting were missing, the first pod would wait for peers that wait for it.
    assert_eq!(text(&set["podManagementPolicy"]), "Parallel");
    let peers = object(&objects, "Service", |it| it["metadata"]["name"] == set["serviceName"]);
    assert_eq!(peers["spec"]["publishNotReadyAddresses"].as_bool(), Some(true));

    // The pods leave their addresses at the defaults.
    let container = &set["template"]["spec"]["containers"][0];
    let help = signpost("namesrv --help", &[]).await.ok();
    for port in list(&container["ports"]) {
        let (_, option) = help.split_once(&format!("--{}-addr <", text(&port["name"]))).unwrap();
        let default = option.split_once("0.0.0.0:").and_then(|(_, rest)| rest.split(']').next());
        assert_eq!(default.and_then(|port| port.parse().ok()), port["containerPort"].as_i64());
    }

    let mut engine = Engine::new().await;
    engine.apply(of_kubernetes(&objects));
    for id in 1..=3 {
        pass_probes(&engine, id, container).await;
        until_voters(&engine, id, "", [1, 2, 3]).await;
    }
}

/// The steps of deploy/CONTAINERS.md.
#[tokio::test]
async fn with_the_chart_and_tls_alone_a_lost_volume_is_replaced() {
    if skipped(&[Need::Helm]) {
        return;
    }
    let mut engine = Engine::new().await;
    let (certificates, secret) = (Certificates::create().await, engine.volume("keys"));
    for id in 1..=5 {
        let owner = format!("replica {id}");
        if id > 3 {
            certificates.issue(&owner).await;
        }
        let [certificate, key] = ["crt", "key"].map(|ending| format!("{id}.{ending}"));
        let files = [("tls.crt", &*certificate), ("tls.key", &*key)];
        for (from, to) in files.into_iter().chain(["ca.crt", "secrets.key"].map(|it| (it, it))) {
            fs::copy(certificates.dir(&owner).join(from), secret.join(to)).expect(from);
        }
    }
    let chart = |values: &str| {
        let tls = "tlsSecret=keys,options.peer-tls=tls,options.http-tls=tls";
        let mut render = Command::new(path("deploy/kubernetes/render"));
        render.args(CALM.map(|(name, value)| format!("--set=options.{name}={value}")));
        let rendered = render.args(["--set", tls, "--set", values]).output().expect("it runs");
        assert!(rendered.status.success(), "{rendered:?}");
        objects(&String::from_utf8_lossy(&rendered.stdout))
    };
    let admin = "--tls-ca /etc/signpost/tls/ca.crt --token-file /var/lib/signpost/admin-token";
    let first = chart("replicas=3");
    let template =
        |objects: &[Yaml]| object(objects, "StatefulSet", |_| true)["spec"]["template"].clone();
    engine.apply(of_kubernetes(&first));
    for id in 1..=3 {
        pass_probes(&engine, id, &template(&first)["spec"]["containers"][0]).await;
    }

    engine.take(2).kill();
    fs::remove_dir_all(engine.volume("data-signpost-2")).expect("lost");
    engine.apply(of_kubernetes(&first));
    assert_eq!(engine.take(2).ended().await.code(), Some(3));

    change(&engine, admin, "remove 2", |members| !members.contains(r#""id":2,"#)).await;
    let more = chart("join=true,replicas=5");
    engine.apply(of_kubernetes(&more));
    for id in [4, 5] {
        let add = format!("add {id} {}", engine.addresses(id).peer);
        change(&engine, admin, &add, |members| members.contains(&format!(r#""id":{id},"#))).await;
        let promote = format!("promote {id}");
        change(&engine, admin, &promote, |members| !members.contains("learner")).await;
    }
    change(&engine, admin, "remove 1", |members| !members.contains(r#""id":1,"#)).await;
    let last = chart("join=true,firstReplica=3,replicas=3");
    assert!([more, last.clone()].iter().all(|it| template(it) == template(&first)), "pods restart");
    engine.apply(of_kubernetes(&last));
    until_voters(&engine, 4, admin, [3, 4, 5]).await;
    // Whenever a pod starts again, it gets the new list of peers.
    engine.take(3).kill();
    engine.apply(of_kubernetes(&last));
    until_voters(&engine, 3, admin, [3, 4, 5]).await;
}

async fn pass_probes(engine: &Engine, id: u64, container: &Yaml) {
    for probe in ["startupProbe", "readinessProbe", "livenessProbe"] {
        let get = &container[probe]["httpGet"];
        assert_eq!(text(&get["port"]), "http");
        let (what, path) = (format!("pod {id} passes its {probe}"), text(&get["path"]));
        let ask = || http::get(engine.addresses(id).http, &path);
        until_seen(&what, ask, |answer| answer.status == 200).await;
    }
}
