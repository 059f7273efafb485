//! Sends to a pair of brokers that both sync each message, beside sends to one broker. All are processes of their own.

use std::net::SocketAddr;
use std::path::Path;
use std::time::{Duration, Instant};

use signpost_client::{Client, Options as ClientOptions};
use signpost_local::cluster::LocalCluster;
use signpost_local::plan::{self, ReplicaPlan};
use signpost_local::ports::Ports;
use signpost_local::usage;
use signpost_testkit::report;
use signpost_testkit::wait::until;

use crate::sends::sends;
use crate::stage::Peer;
use crate::{Options, Result};

const CLIENTS: usize = 16;

/// Rate and processor time of synchronously replicated sends.
pub(crate) async fn with_copies(options: &Options) -> Result<()> {
    let (directory, mut ports) = (options.directory()?, Ports::default());
    let program = Path::new(env!("CARGO_BIN_EXE_signpost"));
    let cluster =
        LocalCluster::new(program, directory.path(), plan::options([("cluster-id", "bench")]))?;
    cluster.plan_replica(1, ReplicaPlan::on_loopback(&mut ports)?);
    cluster.start_replicas().await?;
    let names = cluster.client(ClientOptions::default())?;
    let token = std::fs::read_to_string(cluster.data_dir(1).join("admin-token"))?;
    names.set_token(Some(token.trim().into()));
    until("the upgrade is finished", || names.finish_upgrade()).await;

    let mut start = |process: &str, is_member: bool| -> Result<SocketAddr> {
        let (address, mut more) = (ports.take()?, plan::on_any_disk());
        more.extend(plan::options([("segment-size", "1GiB")]));
        if is_member {
            more.extend(plan::options([("name", "pair"), ("ha-listen", "127.0.0.1:0")]));
            more.extend(plan::options([("replicate", "sync"), ("min-in-sync", "2")]));
        }
        cluster.start_broker(process, address, more)?;
        Ok(address)
    };
    let (single, master) = (start("single", false)?, start("master", true)?);
    until("the pair has a master", || has_master(&names)).await;
    start("slave", true)?;

    let body = options.body();
    let mut lanes = Vec::new();
    for (address, processes) in [(master, &["master", "slave"][..]), (single, &["single"])] {
        let peers = Peer::several(CLIENTS, address);
        until("a send is accepted", || peers[0].send(0, 0, &body)).await;
        let pids: Option<Vec<u32>> = processes.iter().map(|name| cluster.pid(*name)).collect();
        lanes.push((peers, pids.ok_or("a broker has ended")?));
    }
    report::title(&format!(
        "replicated-sends: {CLIENTS} clients, bodies of {} bytes, a pair with --replicate sync beside one broker",
        options.body
    ));
    let names =
        ["sends/s, pair", "µs of CPU a send, both", "sends/s, one", "µs of CPU a send, one"];
    let mut rounds = report::Rounds::new(&names);
    for _ in 0..options.rounds {
        let mut row = Vec::new();
        for (peers, pids) in &lanes {
            let (began, before) = (Instant::now(), cpu_time(pids)?);
            let rate = sends(peers, &body, options.lane()).await?;
            let cores = (cpu_time(pids)? - before).as_secs_f64() / began.elapsed().as_secs_f64();
            row.extend([rate, cores * 1e6 / rate]);
        }
        rounds.add(row);
    }
    rounds.show_medians();
    report::at_least("rate, the pair's ÷ one broker's", rounds.ratio(0, 2), 0.4);
    report::at_most("CPU time, the pair's ÷ one broker's", rounds.ratio(1, 3), 2.2);
    cluster.stop_all().await;
    Ok(())
}

fn cpu_time(pids: &[u32]) -> Result<Duration> {
    pids.iter().map(|pid| Ok(usage::cpu_time(*pid)?)).sum()
}

async fn has_master(names: &Client) -> Result<()> {
    let groups = names.groups().await?.value.groups;
    Ok(groups.first().and_then(|group| group.master).map(drop).ok_or("the pair has no master")?)
}
