//! Replicas bootstrap a cluster with the arguments and variables of the compose file, the manifests and the chart.
//!
//! The containers run as processes on loopback. What a container has for itself is replaced: its host name and ports by
//! ports of loopback, and its volumes by directories.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use signpost_local::plan::ReplicaPlan;
use signpost_local::ports::Ports;
use signpost_local::process;
use signpost_testkit::needs::{Need, skipped};
use tempfile::TempDir;
use yaml_rust2::{Yaml, YamlLoader};

use super::{path, read};
use crate::support::cluster::{MachineGuard, share_machine};
use crate::support::http;
use crate::support::patient::until;
use crate::support::process::Process;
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

/// The same until it succeeds.
async fn exec(engine: &Engine, id: u64, line: &str) -> String {
    until(&format!("`signpost {line}` succeeds"), || try_exec(engine, id, line)).await
}

/// Changes the members from container 3, until its list of them is as wished. A call that has failed on a busy machine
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
    // Without either, the first pod would wait for peers that wait for it.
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
        until(&format!("pod {id} passes its {probe}"), || async {
            let answer = http::get(engine.addresses(id).http, &text(&get["path"])).await?;
            if answer.status == 200 { Ok(()) } else { Err(answer.text()) }
        })
        .await;
    }
}

/// What a container is started with.
#[derive(Debug, Clone)]
struct Container {
    /// The name under which others find it.
    host: String,
    args: Vec<String>,
    variables: BTreeMap<String, String>,
    /// The names of its volumes, by the paths at which they are mounted.
    volumes: BTreeMap<String, String>,
}

fn objects(yaml: &str) -> Vec<Yaml> {
    YamlLoader::load_from_str(yaml).expect("YAML")
}

/// The first object of this kind that `accept` takes.
fn object<'a>(objects: &'a [Yaml], kind: &str, accept: impl Fn(&Yaml) -> bool) -> &'a Yaml {
    let found = objects.iter().find(|it| it["kind"].as_str() == Some(kind) && accept(it));
    found.unwrap_or_else(|| panic!("there is no such {kind}"))
}

fn text(value: &Yaml) -> String {
    value.as_str().unwrap_or_else(|| panic!("{value:?} is no text")).to_owned()
}

fn list(value: &Yaml) -> impl Iterator<Item = &Yaml> {
    value.as_vec().into_iter().flatten()
}

fn texts_by_key(value: &Yaml) -> BTreeMap<String, String> {
    value.as_hash().expect("a map").iter().map(|(key, value)| (text(key), text(value))).collect()
}

/// The pods that Kubernetes makes of these objects, by their numbers.
fn of_kubernetes(objects: &[Yaml]) -> BTreeMap<u64, Container> {
    let set = object(objects, "StatefulSet", |_| true);
    let (name, namespace) = (text(&set["metadata"]["name"]), text(&set["metadata"]["namespace"]));
    let (spec, pod) = (&set["spec"], &set["spec"]["template"]["spec"]);
    let container = &pod["containers"][0];
    let first = spec["ordinals"]["start"].as_i64().unwrap_or(0).unsigned_abs();
    let count = spec["replicas"].as_i64().expect("a number").unsigned_abs();
    let pod_of = |index: u64| {
        let mut variables = BTreeMap::new();
        for source in list(&container["envFrom"]) {
            let is_it = |map: &Yaml| map["metadata"]["name"] == source["configMapRef"]["name"];
            variables.extend(texts_by_key(&object(objects, "ConfigMap", is_it)["data"]));
        }
        for variable in list(&container["env"]) {
            let field = text(&variable["valueFrom"]["fieldRef"]["fieldPath"]);
            assert_eq!(field, "metadata.labels['apps.kubernetes.io/pod-index']");
            variables.insert(text(&variable["name"]), index.to_string());
        }
        let expanded = |arg: &Yaml| {
            let replace = |arg: String, (name, value): (&String, &String)| {
                arg.replace(&format!("$({name})"), value)
            };
            variables.iter().fold(text(arg), replace)
        };
        let mounted = |mount: &Yaml| {
            let is_claim = |claim: &Yaml| claim["metadata"]["name"] == mount["name"];
            let volume = match list(&pod["volumes"]).find(|it| it["name"] == mount["name"]) {
                Some(volume) => text(&volume["secret"]["secretName"]),
                None if list(&spec["volumeClaimTemplates"]).any(is_claim) => {
                    format!("{}-{name}-{index}", text(&mount["name"]))
                }
                None => panic!("there is no volume for {mount:?}"),
            };
            (text(&mount["mountPath"]), volume)
        };
        let service = text(&spec["serviceName"]);
        Container {
            host: format!("{name}-{index}.{service}.{namespace}.svc.cluster.local"),
            args: list(&container["args"]).map(expanded).collect(),
            volumes: list(&container["volumeMounts"]).map(mounted).collect(),
            variables: variables.clone(),
        }
    };
    (first..first + count).map(|index| (index, pod_of(index))).collect()
}

/// The containers of a compose file, numbered from 1.
fn of_compose(file: &Yaml) -> BTreeMap<u64, Container> {
    let container = |(name, service): (&Yaml, &Yaml)| {
        let field = |key: &str| {
            if service[key].is_badvalue() { &service["<<"][key] } else { &service[key] }
        };
        let mounted = |mount: &Yaml| {
            let mount = text(mount);
            let (volume, path) = mount.split_once(':').expect("VOLUME:PATH");
            (path.to_owned(), volume.to_owned())
        };
        Container {
            host: text(name),
            args: list(field("command")).map(text).collect(),
            variables: texts_by_key(field("environment")),
            volumes: list(field("volumes")).map(mounted).collect(),
        }
    };
    (1..).zip(file["services"].as_hash().expect("services").iter().map(container)).collect()
}

/// This machine, in the place of a container engine.
struct Engine {
    running: BTreeMap<u64, Process>,
    containers: BTreeMap<u64, Container>,
    addresses: BTreeMap<String, ReplicaPlan>,
    dir: TempDir,
    ports: Ports,
    _machine: MachineGuard,
}

impl Engine {
    async fn new() -> Self {
        Self {
            running: BTreeMap::new(),
            containers: BTreeMap::new(),
            addresses: BTreeMap::new(),
            dir: tempfile::tempdir().expect("a directory"),
            ports: Ports::default(),
            _machine: share_machine().await,
        }
    }

    /// Starts those of these containers that do not run, and ends all that are not among them.
    fn apply(&mut self, containers: BTreeMap<u64, Container>) {
        self.running.retain(|id, _| containers.contains_key(id));
        for container in containers.values() {
            let free = || ReplicaPlan::on_loopback(&mut self.ports).expect("ports");
            self.addresses.entry(container.host.clone()).or_insert_with(free);
        }
        self.containers = containers;
        for (id, container) in &self.containers {
            if !self.running.contains_key(id) {
                let args: Vec<_> = container.args.iter().map(|arg| self.local(*id, arg)).collect();
                let program = Path::new(env!("CARGO_BIN_EXE_signpost"));
                let mut command = process::signpost(program, &[], &args);
                command.envs(self.variables(*id));
                let log = self.dir.path().join(format!("{id}.log"));
                self.running.insert(*id, Process::start(&container.host, command, &log));
            }
        }
    }

    /// Hands out a container's process. The next [`apply`](Self::apply) starts another one.
    fn take(&mut self, id: u64) -> Process {
        self.running.remove(&id).expect("it was started")
    }

    fn volume(&self, name: &str) -> PathBuf {
        let path = self.dir.path().join(name);
        fs::create_dir_all(&path).expect("a directory");
        path
    }

    fn addresses(&self, id: u64) -> &ReplicaPlan {
        &self.addresses[&self.containers[&id].host]
    }

    fn variables(&self, id: u64) -> BTreeMap<String, String> {
        let given = self.containers[&id].variables.iter();
        let mut variables: BTreeMap<_, _> =
            given.map(|(name, value)| (name.clone(), self.local(id, value))).collect();
        for peer in variables["SIGNPOST_PEERS"].split(',') {
            assert!(peer.contains("=127.0.0.1:"), "no container listens at {peer}");
        }
        let ReplicaPlan { http, remoting, peer, .. } = self.addresses(id);
        for (name, address) in [("HTTP", http), ("REMOTING", remoting), ("PEER", peer)] {
            variables.insert(format!("SIGNPOST_{name}_ADDR"), address.to_string());
        }
        variables
    }

    /// What stands for the peers' addresses and the paths in this text of a container.
    fn local(&self, id: u64, text: &str) -> String {
        let mut text = text.to_owned();
        for (host, plan) in &self.addresses {
            text = text.replace(&format!("{host}:7876"), &plan.peer.to_string());
        }
        for (path, volume) in &self.containers[&id].volumes {
            text = text.replace(path, &self.volume(volume).display().to_string());
        }
        let is_outside = |value: &str| !Path::new(value).starts_with(self.dir.path());
        let mut paths = text.split([' ', '=']).filter(|value| value.starts_with('/'));
        assert!(!paths.any(is_outside), "{text} names a path that is on no volume");
        text
    }
}
