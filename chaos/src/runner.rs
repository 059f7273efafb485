//! Makes one run: starts a cluster, lets the phases of the run happen, and gathers the evidence.

use std::process::Stdio;
use std::sync::Arc;

use signpost_local::Error;
use signpost_raft::store::journal::read_journal;
use tokio::process::Command;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use crate::access::proofs::ClientProof;
use crate::checks::findings::Violation;
use crate::cluster::Cluster;
use crate::faults::kind::FaultKind;
use crate::faults::testbed::Testbed;
use crate::network::NetworkKind;
use crate::request::RunRequest;
use crate::run::{Live, Run};
use crate::watch::Watch;
use crate::workload::Replicas;
use crate::workload::client::ClientSettings;
use crate::workload::names::OWN_PREFIX;
use crate::{phases, stored};

/// Makes a run. `live` gets a value as soon as there is something to be seen.
///
/// # Errors
/// When the run could not be made. What it finds is no error.
pub async fn run(
    request: RunRequest,
    live: &watch::Sender<Option<Live>>,
    stop: CancellationToken,
) -> Result<Run, Error> {
    let (kinds, left_out) = possible_faults(&request).await?;
    let mut run = Run::begin(request.scenario.clone(), request.seed);
    let small_disks = request.inside && kinds.contains(&FaultKind::DiskFull);
    let cluster = Arc::new(Cluster::prepare(&request, small_disks).await?);
    let made = async {
        cluster.start().await?;
        let testbed = testbed(&cluster, &request, live)?;
        phases::play(&testbed, &kinds, &stop, &mut run).await?;
        Ok::<_, Error>(testbed)
    };
    let made = made.await;
    // First of all: processes that run keep writing to the directory.
    cluster.stop().await;
    let testbed = made?;
    (run.operations, run.forgotten) = testbed.clients.recorder.take();
    let topic = testbed.clients.names.sent_topic();
    for name in cluster.brokers.keys() {
        run.stored.insert(name.clone(), stored::ids(&cluster.local, name, &topic).await?);
    }
    read_journals(&cluster, &mut run);
    run.network = cluster.network.name().to_owned();
    run.left_out = left_out;
    run.faults = testbed.records();
    run.lifetimes = testbed.stock.lifetimes();
    run.log_checks = testbed.log_checks();
    run.seen = testbed.watch.take();
    Ok(run)
}

fn testbed(
    cluster: &Arc<Cluster>,
    RunRequest { scenario, seed, .. }: &RunRequest,
    live: &watch::Sender<Option<Live>>,
) -> Result<Arc<Testbed>, Error> {
    let members = Arc::clone(cluster);
    let replicas: Replicas = Arc::new(move || members.http_addresses());
    let proof = match scenario.enforces_access(*seed) {
        true => ClientProof::Own,
        false => ClientProof::Nothing,
    };
    let prefix = OWN_PREFIX.to_owned();
    let clients = ClientSettings::new(scenario, replicas, prefix, proof);
    let (recorder, watch) = (clients.recorder.clone(), Watch::new(&clients));
    let testbed = Arc::new(Testbed::new(cluster, watch.clone(), clients, scenario)?);
    live.send_replace(Some(Live { recorder, watch, testbed: Some(Arc::clone(&testbed)) }));
    Ok(testbed)
}

/// The kinds of faults that this machine allows, and the others with the reason.
async fn possible_faults(
    RunRequest { scenario, seed, inside, .. }: &RunRequest,
) -> Result<(Vec<FaultKind>, Vec<(FaultKind, String)>), Error> {
    let mut kinds = scenario.kinds().map_err(Error::new)?;
    let mut left_out = Vec::new();
    let mut leave_out = |kind: FaultKind, why: &str| {
        if kinds.contains(&kind) {
            kinds.retain(|one| *one != kind);
            left_out.push((kind, why.to_owned()));
        }
    };
    let has_proxies = !*inside || scenario.network == NetworkKind::Proxies;
    if has_proxies {
        let why = "needs namespaces, for a small file system of each replica's own";
        leave_out(FaultKind::DiskFull, why);
    } else {
        let why = "needs proxies between the replicas (network = \"proxies\"), which can wait";
        leave_out(FaultKind::FarLinks, why);
    }
    let mut probe = Command::new("unshare");
    probe.args(["-T", "--fork", "--kill-child", "--monotonic", "60", "true"]);
    probe.stdout(Stdio::null()).stderr(Stdio::null());
    if !probe.status().await.is_ok_and(|status| status.success()) {
        let why = "needs time namespaces (unshare -T), which this machine does not allow";
        leave_out(FaultKind::ClockJump, why);
    }
    if scenario.brokers == 0 {
        leave_out(FaultKind::BrokerChurn, "there are no embedded brokers");
    }
    if scenario.stock_brokers == 0 {
        leave_out(FaultKind::StockBrokerCrash, "there are no stock brokers");
        leave_out(FaultKind::BalancerRestart, "there are no stock brokers");
    }
    if !scenario.enforces_access(*seed) {
        leave_out(FaultKind::AccessMode, "access control is open in this run");
    }
    Ok((kinds, left_out))
}

/// Reads what each replica applied. A journal that cannot be read is a violation.
fn read_journals(cluster: &Cluster, run: &mut Run) {
    for node in cluster.local.ids() {
        let path = cluster.journal(node);
        if !path.exists() {
            continue;
        }
        match read_journal(&path) {
            Ok(records) => {
                run.journals.insert(node, records);
            }
            Err(error) => {
                let text = format!("replica {node}'s journal: {error}");
                run.violations.push(Violation::new("journal", text));
            }
        }
    }
}
