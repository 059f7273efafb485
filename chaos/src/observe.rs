//! A run against an existing cluster: clients and checks, but no faults. It writes under names of its own, and removes all
//! of them again.
//!
//! What the replicas applied cannot be read from outside, so the checks that replay it are not made, and the run says so.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use hyper::Method;
use signpost_client::types::{BrokerEntry, OBSERVER_PREFIX};
use signpost_client::{BrokerIdentity, CallError, Client, Options, ReadMode};
use signpost_local::http::{Answer, ReplicaDialer, Request};
use signpost_local::{Error, retry};
use tokio::sync::oneshot;
use tokio::time::{interval, sleep};
use tokio_util::sync::CancellationToken;

use crate::access::AccessChoice;
use crate::checks::findings::Violation;
use crate::claims::NotMade;
use crate::run::Run;
use crate::scenario::Scenario;
use crate::watch::Watch;
use crate::workload::settings::{ClientSettings, Names, Replica};
use crate::workload::workers::Workers;

/// Too few brokers to trip the mass-expiry brake if this process dies and they all fall silent at once.
const CLIENTS_MAX: u64 = 4;
/// A client makes no more calls than a busy operator's tools would.
const PAUSE_MS_MIN: u64 = 100;
/// This is long enough that no lease ends because this process was slow.
const LEASE_TTL: Duration = Duration::from_secs(30);
/// How long a replica may take to tell its status.
const STATUS_TIMEOUT: Duration = Duration::from_secs(3);
/// How long removing the run's brokers, topics and keys may take.
const CLEAN_TIMEOUT: Duration = Duration::from_secs(60);
/// The same before the run, when there is usually nothing to remove.
const FIRST_CLEAN_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a write may still arrive after it was given up.
const LATE_WRITES: Duration = Duration::from_secs(2);

/// What is to be observed, and how.
#[derive(Clone)]
pub struct ObserveRequest {
    /// Where its replicas serve HTTP: `http://host:port`, `https://host:port`, or `host:port`.
    pub urls: Vec<String>,
    /// How the replicas are reached. If access control is enforced, it must have an administrator's credential.
    pub dialer: ReplicaDialer,
    /// For how long, and how many clients.
    pub scenario: Scenario,
    /// Determines the clients' choices, and the prefix of the names that they use.
    pub seed: u64,
}

/// A scenario without anything that a cluster in use should not see.
fn gentle(scenario: &Scenario) -> Scenario {
    Scenario {
        name: "observe".to_owned(),
        about: "a cluster that was there already: nothing is broken on purpose".to_owned(),
        clients: scenario.clients.min(CLIENTS_MAX),
        pause_ms: scenario.pause_ms.max(PAUSE_MS_MIN),
        lease_ttl_ms: LEASE_TTL.as_millis() as u64,
        silences_per_mille: 0,
        faults: vec!["none".to_owned()],
        brokers: 0,
        producers: 0,
        fleet_brokers: 0,
        fleet_topics: 0,
        soak: false,
        access: AccessChoice::Open,
        ..scenario.clone()
    }
}

/// Observes until time is up or it is stopped; then cleans up.
///
/// # Errors
/// When a replica cannot be reached or refuses writes, or they are not of one cluster. What it finds is no error.
pub async fn observe(
    request: ObserveRequest,
    live: oneshot::Sender<Watch>,
    stop: CancellationToken,
) -> Result<Run, Error> {
    let dialer = request.dialer;
    let named = find(&request.urls, &dialer).await?;
    let prefix = format!("{OBSERVER_PREFIX}{:x}", request.seed);
    // A run whose writes are all refused would judge nothing. So a key is deleted that does not exist.
    let deletion = Request::new(Method::DELETE, format!("/v1/kv/{prefix}/none"), None);
    for (node, address) in &named {
        let answer = dialer.caller().send(address, &deletion, STATUS_TIMEOUT).await;
        // Any other failure is left for the run to record.
        if let Ok(Answer { status: 401 | 403, .. }) = answer {
            return Err(Error::new(format!(
                "replica {node}: access control refuses the writes of this run: give --token-file or --tls-dir of a \
                 credential with the role admin; the file admin-token of a replica is valid only at that replica"
            )));
        }
    }
    let scenario = Scenario { replicas: named.len() as u64, ..gentle(&request.scenario) };
    let mut run = Run::begin(scenario, request.seed);
    let clients = ClientSettings::new(&run.scenario, Arc::new(move || named.clone()), &prefix);
    let clients = ClientSettings { dialer, ..clients };
    // The checks assume that the run's names are unused, but an earlier run with this seed may have been killed.
    let doubt = |why| Violation::new("cleaning", why);
    run.doubts.extend(clean(&clients, FIRST_CLEAN_TIMEOUT).await.err().map(doubt));
    let recorder = &clients.recorder;
    let (watch, looking) = Watch::start(&clients);
    let _ = live.send(watch.clone());

    let workers = Workers::start(&run.scenario, run.seed, &clients);
    run.struck.0 = recorder.now();
    let end = run.struck.0 + run.scenario.duration();
    let mut ticks = interval(Duration::from_millis(200));
    while recorder.now() < end && !stop.is_cancelled() && !recorder.is_full() {
        ticks.tick().await;
    }
    run.struck.1 = recorder.now();
    workers.finish().await;
    drop(looking);
    run.ended = recorder.now();
    run.seen = watch.take();
    run.network = format!("a running cluster: {}", request.urls.join(","));
    run.not_made = not_made();
    // The history is taken first, because cleaning is no part of it.
    run.evidence.operations = recorder.take();
    sleep(LATE_WRITES).await;
    run.doubts.extend(clean(&clients, CLEAN_TIMEOUT).await.err().map(doubt));
    Ok(run)
}

fn not_made() -> NotMade {
    let replay = "needs a replay of what the replicas applied, and their journals cannot be read from outside";
    [
        ("agreement", replay),
        ("answers", replay),
        ("outcomes", replay),
        ("durability", replay),
        ("late", "how the cluster scans, and whether its brake holds, is not known"),
        ("convergence", "nothing was broken, so there was nothing to recover from"),
        ("sends", "nothing was sent: brokers in use get no messages"),
        ("calm", "nothing was done to it"),
        ("logs", "nothing was done to it"),
        ("access", "who may do what there is not known"),
    ]
    .map(|(check, why)| (check, why.to_owned()))
    .into()
}

/// Finds out which replica is where.
async fn find(urls: &[String], dialer: &ReplicaDialer) -> Result<Vec<Replica>, Error> {
    let (mut named, mut cluster) = (BTreeMap::new(), None);
    let scheme = if dialer.dial.is_encrypted() { "https://" } else { "http://" };
    for url in urls {
        let refuse = |why: &str| Error::new(format!("{url}: {why}"));
        let host = url.trim_prefix(scheme).trim_end_matches('/');
        if host.contains("://") || host.contains('/') {
            return Err(refuse(&format!(
                "give {scheme}host:port, where a replica serves HTTP; https goes with --tls-ca or --tls-dir, and http without them"
            )));
        }
        let said =
            dialer.caller().status(host, STATUS_TIMEOUT).await.map_err(|why| refuse(&why))?;
        if said.cluster.is_none() || *cluster.get_or_insert(said.cluster.clone()) != said.cluster {
            return Err(refuse("it belongs to no cluster, or to another one than those before it"));
        }
        if named.insert(said.node_id, host.to_owned()).is_some() {
            return Err(refuse(&format!("it is replica {}, named twice", said.node_id)));
        }
    }
    if named.is_empty() {
        return Err(Error::new("name at least one replica"));
    }
    Ok(named.into_iter().collect())
}

/// Removes everything that has the run's names. The error says what could not be removed.
async fn clean(clients: &ClientSettings, limit: Duration) -> Result<(), String> {
    let ClientSettings { http, dialer, names, .. } = clients;
    let hosts = http().into_iter().map(|(_, host)| host);
    let client = Client::with_dialer(hosts, Options::default(), Arc::clone(&dialer.dial));
    let (client, prefix) = (client.map_err(|error| error.to_string())?, &names.prefix);
    client.set_token(dialer.token.clone());
    let attempt = || async {
        match remove_all(&client, names).await {
            Ok(found) if found.is_empty() => Ok(()),
            Ok(found) => Err(format!("these could not be taken away again: {found:?}")),
            Err(why) => Err(format!("whether anything named {prefix} is left is not known: {why}")),
        }
    };
    retry(limit, LATE_WRITES, attempt).await
}

/// Asks to remove everything that has the run's names, and returns what that was. The next call shows whether it is
/// gone.
async fn remove_all(client: &Client, names: &Names) -> Result<Vec<String>, CallError> {
    let is_own = |name: &String| name.starts_with(&format!("{}-", names.prefix));
    let mut found = Vec::new();
    let brokers = client.brokers(ReadMode::Linearizable).await?.value.brokers;
    for BrokerEntry { cluster, name, id, .. } in brokers.into_iter().filter(|b| is_own(&b.name)) {
        found.push(name.clone());
        let _ = client.unregister(&BrokerIdentity { cluster, name, id }, None, None).await;
    }
    let topics = client.topics(ReadMode::Linearizable).await?.value.topics;
    for topic in topics.into_iter().filter(is_own) {
        let _ = client.delete_topic(&topic).await;
        found.push(topic);
    }
    let namespace = &names.namespace;
    let keys = client.kv_namespace(namespace, ReadMode::Linearizable).await?.value;
    for key in keys.into_iter().flat_map(|namespace| namespace.values.into_keys()) {
        let _ = client.delete_kv(namespace, &key, None).await;
        found.push(key);
    }
    Ok(found)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cluster_in_use_sees_few_and_steady_brokers() {
        let storms = Scenario::built_in("storms").expect("there is one").expect("it can be read");
        let gentle = gentle(&storms);
        assert_eq!((gentle.clients, gentle.silences_per_mille, gentle.producers), (4, 0, 0));
        assert_eq!(gentle.kinds(), Ok(Vec::new()));
        gentle.check().expect("it makes sense");
    }

    #[tokio::test]
    async fn what_is_no_replica_is_refused_by_name() {
        // A port that is bound and does not listen refuses, and nobody else can get it.
        let closed = tokio::net::TcpSocket::new_v4().expect("a socket");
        closed.bind(([127, 0, 0, 1], 0).into()).expect("a port");
        let (at, dialer) = (closed.local_addr().expect("bound"), ReplicaDialer::default());
        for url in &[format!("https://{at}"), format!("http://{at}"), format!("{at}/v1")] {
            let refused =
                find(std::slice::from_ref(url), &dialer).await.expect_err("nobody is there");
            assert!(refused.to_string().starts_with(url), "{refused}");
        }
        assert!(find(&[], &dialer).await.is_err());
    }
}
