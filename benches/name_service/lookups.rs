//! Route lookups by RocketMQ's protocol (`GET_ROUTEINFO_BY_TOPIC`). In every lane, caller and server share the
//! machine.

use std::path::PathBuf;

use clap::Args;
use signpost_client::types::{AccessRole, NewProof, PutCredential, SigningKey as NewKey};
use signpost_remoting::{RemotingCommand, SigningKey};
use signpost_testkit::{report, requests};

use crate::cluster::{self, BesideArgs};
use crate::etcd::{Etcd, EtcdConnection, message};
use crate::fixture::{self, BROKERS, TOPICS};
use crate::load::{
    ClientConnection as _, Compared, Lane, RoundsArgs, compare, connect, open_callers,
};
use crate::registrations::{Registrant, all_at_once};
use crate::server::{self, Job};
use crate::support::security::Certificates;
use crate::{Result, frames};

#[derive(Debug, Args)]
pub(crate) struct LookupsArgs {
    #[command(flatten)]
    rounds: RoundsArgs,
    /// etcd's program
    #[arg(long, default_value = "etcd")]
    etcd: PathBuf,
    #[command(flatten)]
    beside: BesideArgs,
}

/// Local lookups beside an echo of the same sizes, a stock name server, and other builds.
pub(crate) async fn local(options: &LookupsArgs) -> Result<()> {
    let reads = [("remoting-reads", "local")];
    let (cluster, others) = (cluster::start(&reads).await, options.beside.start(&reads).await);
    let (leader, _) = cluster.leader().await;
    let address = cluster.remoting(leader);
    let stock = server::stock().await?;
    let mut servers = vec![("signpost", address, cluster.pid(leader))];
    servers.push(("stock", stock.address, stock.pid));
    for (name, other) in &others {
        let (leader, _) = other.leader().await;
        servers.push((name, other.remoting(leader), other.pid(leader)));
    }
    let places: Vec<_> = servers.iter().map(|(_, address, _)| *address).collect();
    let brokers = Registrant::connect((0..BROKERS).map(|n| (n, &*places)), TOPICS).await?;
    all_at_once(&brokers).await?;
    let request = requests::frames(&[lookup()]);
    let answer = frames::answer(connect(address).await?, &request).await?;
    let echo = Job::Echo { request_bytes: request.len(), answer: answer.clone() }.start().await?;
    servers.insert(1, ("echo", echo.address, echo.pid));
    for (connections, in_flight) in [(16, 1), (64, 1), (16, 16)] {
        report::title(&format!(
            "lookups: 105, local, {connections} connections × {in_flight} in flight, {} → {} \
             bytes; lookups/s",
            request.len(),
            answer.len()
        ));
        // Registers again, because a broker loses its route if its connection is idle for too long.
        all_at_once(&brokers).await?;
        let mut lanes = Vec::new();
        for (name, address, pid) in servers.iter().copied() {
            let callers =
                frames::callers(|| connect(address), &request, connections, in_flight).await?;
            let mut lane = Lane::new(name, callers, &[pid]);
            lane.requests = in_flight;
            lanes.push(lane);
        }
        let Compared { rates, p99_ms, .. } = compare(options.rounds, lanes).await?;
        if in_flight == 1 {
            report::at_least("signpost ÷ echo", rates.ratio(0, 1), 0.85);
        } else {
            report::at_least("signpost, lookups/s", rates.median(0), 500_000.0);
            report::at_most("signpost, p99 in ms", p99_ms[0], 5.0);
            report::at_least("signpost ÷ echo", rates.ratio(0, 1), 0.25);
        }
        for (at, (name, ..)) in servers.iter().enumerate().skip(2) {
            rates.show_ratio(&format!("signpost ÷ {name}"), 0, at);
        }
    }
    Ok(())
}

/// Linearizable lookups on a follower beside etcd's linearizable reads on a follower.
pub(crate) async fn linearizable(options: &LookupsArgs) -> Result<()> {
    report::title("lookups-linearizable: 105 on a follower, 64 connections; lookups/s");
    let reads = [("remoting-reads", "linearizable")];
    let (cluster, others) = (cluster::start(&reads).await, options.beside.start(&reads).await);
    let (_, follower) = cluster.fill().await?;
    let Some(etcd) = Etcd::start(&options.etcd).await? else { return Ok(()) };
    let (address, request) = (cluster.remoting(follower), requests::frames(&[lookup()]));
    let ours = frames::callers(|| connect(address), &request, 64, 1).await?;
    let value = "v".repeat(frames::answer(connect(address).await?, &request).await?.len());
    let their_leader = etcd.leader().await?;
    let put = message(&["route", &value]);
    EtcdConnection::open(their_leader, "Put").await?.call(put).await?;
    let mut rest = etcd.addresses().into_iter().filter(|address| *address != their_leader);
    let their_follower = rest.next().ok_or("no follower")?;
    let open = async |_| EtcdConnection::open(their_follower, "Range").await;
    let theirs = open_callers(64, open, |_, _| message(&["route"])).await?;
    let mut lanes =
        vec![Lane::new("signpost", ours, &cluster.pids()), Lane::new("etcd", theirs, &etcd.pids())];
    for (name, other) in &others {
        let follower = other.remoting(other.fill().await?.1);
        let callers = frames::callers(|| connect(follower), &request, 64, 1).await?;
        lanes.push(Lane::new(name, callers, &other.pids()));
    }
    let rates = compare(options.rounds, lanes).await?.rates;
    report::at_least("signpost ÷ etcd's linearizable reads", rates.ratio(0, 1), 3.0);
    for (at, (name, _)) in (2..).zip(&others) {
        rates.show_ratio(&format!("signpost ÷ {name}"), 0, at);
    }
    Ok(())
}

/// A lookup as a 5.x client sends it.
fn lookup() -> RemotingCommand {
    let mut command = requests::route(&fixture::topic(0));
    command.ext.insert("acceptStandardJsonOnly", "true");
    command.version = fixture::VERSION_5;
    command
}

/// The key with which lookups are signed.
const ACCESS_KEY: &str = "signpost-example";
const SECRET_KEY: &str = "not-a-real-secret";

#[derive(Debug, Args)]
pub(crate) struct AccessArgs {
    #[command(flatten)]
    rounds: RoundsArgs,
    /// Connections of each lane, with one request at a time
    #[arg(long, default_value = "64")]
    connections: usize,
}

/// What access control costs a replica for each lookup: TLS, and signatures that it must check. All callers ask the same
/// replica, which enforces access control.
pub(crate) async fn access(&AccessArgs { rounds, connections }: &AccessArgs) -> Result<()> {
    report::title(&format!(
        "access: 105, local, {connections} connections, access control enforced; lookups/s"
    ));
    let certificates = Certificates::create().await;
    // All replicas share one certificate.
    let dir = certificates.dir("replica 1").display().to_string();
    let cluster = cluster::start(&[("remoting-reads", "local"), ("tls-dir", &dir)]).await;
    let (leader, _) = cluster.fill().await?;
    cluster.finish_upgrade().await;
    cluster.enforce_for_benchmarks().await;
    let reader = PutCredential { role: AccessRole::Reader, brokers: Vec::new() };
    cluster.admin(leader).put_credential("reader", &reader).await?;
    let key = NewKey { access_key: ACCESS_KEY.to_owned(), secret_key: SECRET_KEY.into() };
    cluster.admin(leader).add_proof("reader", &NewProof::SigningKey(key)).await?;

    let (address, pid) = (cluster.remoting(leader), &[cluster.pid(leader)]);
    let unsigned = requests::frames(&[lookup()]);
    let mut signed = lookup();
    SigningKey::new(ACCESS_KEY, SECRET_KEY).sign(&mut signed);
    let signed = requests::frames(&[signed]);
    let tls = certificates.anonymous();
    let plain = || connect(address);
    let encrypted = async || tls.connect(connect(address).await?, &address.to_string()).await;
    let lanes = vec![
        Lane::new("plain", frames::callers(plain, &unsigned, connections, 1).await?, pid),
        Lane::new("TLS", frames::callers(encrypted, &unsigned, connections, 1).await?, pid),
        Lane::new("signed", frames::callers(plain, &signed, connections, 1).await?, pid),
    ];
    let cpu_us = compare(rounds, lanes).await?.cpu_us;
    report::at_most("CPU for each lookup, TLS ÷ plain", cpu_us.ratio(1, 0), 1.3);
    report::at_most("CPU for each lookup, signed − plain, µs", cpu_us.difference(2, 0), 3.0);
    Ok(())
}
