//! Reads pods and containers from their YAML, and runs them.
//!
//! The containers run as processes on loopback. What a container has for itself is replaced: its host name and ports by
//! ports of loopback, and its volumes by directories.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use signpost_local::plan::ReplicaPlan;
use signpost_local::process;
use yaml_rust2::{Yaml, YamlLoader};

use crate::support::cluster::{Cluster, Settings};
use crate::support::process::Process;

/// What a container is started with.
#[derive(Debug, Clone)]
pub(super) struct Container {
    /// The name under which others find it.
    host: String,
    args: Vec<String>,
    variables: BTreeMap<String, String>,
    /// The names of its volumes, by the paths at which they are mounted.
    volumes: BTreeMap<String, String>,
}

pub(super) fn objects(yaml: &str) -> Vec<Yaml> {
    YamlLoader::load_from_str(yaml).expect("YAML")
}

/// The first object of this kind that `accept` takes.
pub(super) fn object<'a>(
    objects: &'a [Yaml],
    kind: &str,
    accept: impl Fn(&Yaml) -> bool,
) -> &'a Yaml {
    let found = objects.iter().find(|it| it["kind"].as_str() == Some(kind) && accept(it));
    found.unwrap_or_else(|| panic!("there is no such {kind}"))
}

pub(super) fn text(value: &Yaml) -> String {
    value.as_str().unwrap_or_else(|| panic!("{value:?} is no text")).to_owned()
}

pub(super) fn list(value: &Yaml) -> impl Iterator<Item = &Yaml> {
    value.as_vec().into_iter().flatten()
}

fn texts_by_key(value: &Yaml) -> BTreeMap<String, String> {
    value.as_hash().expect("a map").iter().map(|(key, value)| (text(key), text(value))).collect()
}

/// The pods that Kubernetes makes of these objects, by their numbers.
pub(super) fn of_kubernetes(objects: &[Yaml]) -> BTreeMap<u64, Container> {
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
pub(super) fn of_compose(file: &Yaml) -> BTreeMap<u64, Container> {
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

/// Stands in for a container engine: runs containers as processes on this machine.
pub(super) struct Engine {
    running: BTreeMap<u64, Process>,
    containers: BTreeMap<u64, Container>,
    addresses: BTreeMap<String, ReplicaPlan>,
    /// A cluster without replicas, for its directory and its ports.
    place: Cluster,
}

impl Engine {
    pub(super) async fn new() -> Self {
        let (running, containers, addresses) = Default::default();
        let place = Cluster::prepare(Settings { replicas: 0, ..Settings::default() }).await;
        Self { running, containers, addresses, place }
    }

    /// Starts those of these containers that do not run, and ends all that are not among them.
    pub(super) fn apply(&mut self, containers: BTreeMap<u64, Container>) {
        self.running.retain(|id, _| containers.contains_key(id));
        for container in containers.values() {
            let free = || ReplicaPlan::new(self.place.port(), self.place.port(), self.place.port());
            self.addresses.entry(container.host.clone()).or_insert_with(free);
        }
        self.containers = containers;
        for (id, container) in &self.containers {
            if !self.running.contains_key(id) {
                let args: Vec<_> = container.args.iter().map(|arg| self.local(*id, arg)).collect();
                let program = Path::new(env!("CARGO_BIN_EXE_signpost"));
                let mut command = process::signpost(program, &[], &args);
                command.envs(self.variables(*id));
                let log = self.place.path(&format!("{id}.log"));
                self.running.insert(*id, Process::start(&container.host, command, &log));
            }
        }
    }

    /// Hands out a container's process. The next [`apply`](Self::apply) starts another one.
    pub(super) fn take(&mut self, id: u64) -> Process {
        self.running.remove(&id).expect("it was started")
    }

    pub(super) fn volume(&self, name: &str) -> PathBuf {
        self.place.directory(name)
    }

    pub(super) fn addresses(&self, id: u64) -> &ReplicaPlan {
        &self.addresses[&self.containers[&id].host]
    }

    pub(super) fn variables(&self, id: u64) -> BTreeMap<String, String> {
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

    /// Replaces the peers' addresses and the volumes' paths in a container's argument or variable by local ones.
    pub(super) fn local(&self, id: u64, text: &str) -> String {
        let mut text = text.to_owned();
        for (host, plan) in &self.addresses {
            text = text.replace(&format!("{host}:7876"), &plan.peer.to_string());
        }
        for (path, volume) in &self.containers[&id].volumes {
            text = text.replace(path, &self.volume(volume).display().to_string());
        }
        let is_outside = |value: &str| !Path::new(value).starts_with(self.place.path(""));
        let mut paths = text.split([' ', '=']).filter(|value| value.starts_with('/'));
        assert!(!paths.any(is_outside), "{text} names a path that is on no volume");
        text
    }
}
