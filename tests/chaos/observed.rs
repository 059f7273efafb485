//! `--observe`: a cluster that was there already is worked on and judged, and keeps nothing of it.

use std::error::Error;
use std::path::PathBuf;
use std::time::Duration;

use signpost_chaos::judge::judge;
use signpost_chaos::observe::{ObserveRequest, observe};
use signpost_chaos::scenario::Scenario;
use signpost_chaos::verdict::Verdict;
use signpost_local::cluster::LocalCluster;
use signpost_local::http;
use signpost_local::plan::ReplicaPlan;
use signpost_local::ports::Ports;
use tokio::sync::oneshot;
use tokio_util::sync::CancellationToken;

const DURATION_S: u64 = 5;
const OPERATIONS_MIN: usize = 50;

/// Observes a cluster of its own; answers what is wrong.
#[tokio::main(flavor = "multi_thread", worker_threads = 2)]
pub(crate) async fn nothing_is_left_behind(program: PathBuf) -> Result<(), Box<dyn Error>> {
    let (dir, mut ports) = (tempfile::tempdir()?, Ports::default());
    let options = [("cluster-id".to_owned(), "test".to_owned())];
    let cluster = LocalCluster::new(&program, dir.path(), options.into())?;
    for id in 1..=3 {
        cluster.plan_replica(id, ReplicaPlan::on_loopback(&mut ports)?);
    }
    cluster.start_replicas().await?;
    let judged = work_and_look(&cluster).await;
    cluster.stop_all().await;
    Ok(judged?)
}

async fn work_and_look(cluster: &LocalCluster) -> Result<(), String> {
    let namesrv = cluster.namesrv();
    let urls: Vec<String> = namesrv.split(',').map(str::to_owned).collect();
    let scenario = Scenario { duration_s: DURATION_S, ..Scenario::default() };
    let first = urls[0].trim_start_matches("http://").to_owned();
    let (live, _seen) = oneshot::channel();
    let request = ObserveRequest { urls, dialer: Default::default(), scenario, seed: 1 };
    let observed = observe(request, live, CancellationToken::new()).await;
    let run = observed.map_err(|error| error.to_string())?;
    let judgement = judge(&run);
    if judgement.verdict != Verdict::Pass {
        return Err(format!("{:?} {:?}", judgement.violations, judgement.doubts));
    }
    let operations = run.evidence.operations.len();
    if operations < OPERATIONS_MIN {
        return Err(format!("{operations} operations of at least {OPERATIONS_MIN}"));
    }
    for claim in &judgement.claims {
        let judged: u64 = claim.judged.values().sum();
        let told = match claim.number.as_str() {
            // Those that need a journal, or a fault.
            "4" | "5" | "8" | "10" | "–" => claim.not_made.is_some(),
            _ => claim.not_made.is_none() && judged > 0,
        };
        if !told {
            return Err(format!("claim {}: {claim:?}", claim.number));
        }
    }
    for path in ["/v1/brokers", "/v1/topics", "/v1/clusters"] {
        let body = http::get(&first, path, Duration::from_secs(5)).await?.text();
        if body.contains("chaos-observe") {
            return Err(format!("{path} still has {body}"));
        }
    }
    println!("observed: {operations} operations, nothing left behind");
    Ok(())
}
