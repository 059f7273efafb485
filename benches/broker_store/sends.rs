//! Send throughput, with and without a sync before each acknowledgement.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use bytes::Bytes;
use signpost_broker::FlushMode;
use signpost_broker::store::Store;
use signpost_local::usage;
use signpost_testkit::report;
use signpost_testkit::wait::until;
use tokio::task::JoinSet;

use crate::stage::{self, Peer, message};
use crate::support::cluster::{Cluster, Pairs, Settings};
use crate::support::group::{NAME, led_by};
use crate::{Options, Result, raw};

/// Appends in flight at once: so many that only the store limits the rate.
const IN_FLIGHT: u64 = 256;

/// Sends with synchronous flush beside fdatasync of a write as large as a message's record.
pub(crate) async fn with_sync(options: &Options) -> Result<()> {
    let directory = options.directory()?;
    let broker = stage::broker(directory.path(), FlushMode::Sync).await?;
    let (body, span) = (options.body(), options.lane());
    let record = message(0, &body).encoded_bytes();
    Peer::at(broker.addr()).send(0, 0, &body).await?;
    for clients in [1, 16, 64] {
        report::title(&format!(
            "sync-sends: {clients} clients, bodies of {} bytes, beside fdatasync of {record} bytes",
            options.body
        ));
        let peers = Peer::several(clients, broker.addr());
        let mut rounds = report::Rounds::new(&["sends/s", "fdatasync/s"]);
        for _ in 0..options.rounds {
            let sends = sends(&peers, &body, span).await?;
            let (syncs, _) = raw::writes(directory.path(), record, FlushMode::Sync, span)?;
            rounds.add(vec![sends, syncs]);
        }
        rounds.show_medians();
        rounds.show_ratio("sends for each fdatasync", 0, 1);
    }
    broker.shutdown().await;
    Ok(())
}

/// Lets the clients send in a closed loop. Returns the messages per second.
async fn sends(peers: &[Peer], body: &Bytes, span: Duration) -> Result<f64> {
    let start = Instant::now();
    let mut clients: JoinSet<Result<u64>> = JoinSet::new();
    for peer in peers {
        let (peer, body) = (peer.clone(), body.clone());
        clients.spawn(async move {
            let mut sent = 0_u64;
            while start.elapsed() < span {
                peer.send(sent, (sent % 4) as i32, &body).await?;
                sent += 1;
            }
            Ok(sent)
        });
    }
    let sent = clients.join_all().await.into_iter().sum::<Result<u64>>()?;
    Ok(sent as f64 / start.elapsed().as_secs_f64())
}

/// Appends with asynchronous flush beside raw writes of the same bytes.
pub(crate) async fn without_sync(options: &Options) -> Result<()> {
    let directory = options.directory()?;
    let (body, span) = (options.body(), options.lane());
    let record = message(0, &body).encoded_bytes();
    report::title(&format!(
        "async-sends: bodies of {} bytes, {IN_FLIGHT} in flight, beside writes of {record} bytes",
        options.body
    ));
    let store = Arc::new(stage::store(&directory.path().join("store"))?);
    let lanes = ["appends/s", "raw writes/s", "µs of CPU an append", "µs of CPU a raw write"];
    let mut rounds = report::Rounds::new(&lanes);
    for _ in 0..options.rounds {
        let (appends, cpu) = appends(&store, &body, span).await?;
        store.checkpoint()?;
        let (writes, raw_cpu) = raw::writes(directory.path(), record, FlushMode::Async, span)?;
        rounds.add(vec![appends, writes, cpu, raw_cpu]);
    }
    rounds.show_medians();
    report::at_least("appends for each raw write", rounds.ratio(0, 1), 0.5);
    rounds.show_ratio("CPU time, an append's ÷ a raw write's", 2, 3);
    report::figure("µs of an append's CPU that make the message", making(&body)?);
    if let Some(store) = Arc::into_inner(store) {
        tokio::task::spawn_blocking(move || store.close()).await?;
    }

    let broker = stage::broker(directory.path(), FlushMode::Async).await?;
    report::title("the same over TCP: 64 clients in a closed loop");
    Peer::at(broker.addr()).send(0, 0, &body).await?;
    let peers = Peer::several(64, broker.addr());
    let mut rounds = report::Rounds::new(&["sends/s", "raw writes/s"]);
    for _ in 0..options.rounds {
        let sends = sends(&peers, &body, span).await?;
        let (writes, _) = raw::writes(directory.path(), record, FlushMode::Async, span)?;
        rounds.add(vec![sends, writes]);
    }
    rounds.show_medians();
    report::figure("sends for each raw write", format!("{:.3}", rounds.ratio(0, 1)));
    broker.shutdown().await;
    Ok(())
}

/// CPU time of making a message to append, and of dropping it, in µs.
fn making(body: &Bytes) -> Result<String> {
    const MESSAGES: u64 = 1_000_000;
    let cpu = raw::cpu_time()?;
    (0..MESSAGES).for_each(|number| drop(std::hint::black_box(vec![message(number, body)])));
    let each = (raw::cpu_time()? - cpu).as_secs_f64() * 1e6 / MESSAGES as f64;
    Ok(format!("{each:.2}"))
}

/// Returns the appends per second, and the whole process's CPU time for each append in µs.
async fn appends(store: &Arc<Store>, body: &Bytes, span: Duration) -> Result<(f64, f64)> {
    let next = Arc::new(AtomicU64::new(0));
    let (start, cpu) = (Instant::now(), raw::cpu_time()?);
    let mut appenders: JoinSet<Result<()>> = JoinSet::new();
    for _ in 0..2 {
        let (store, body, next) = (store.clone(), body.clone(), next.clone());
        appenders.spawn(async move {
            let mut waiting = std::collections::VecDeque::new();
            let mut appended = 0_u64;
            // Reads the clock as rarely as the raw writes do.
            while !appended.is_multiple_of(64) || start.elapsed() < span {
                appended += 1;
                let number = next.fetch_add(1, Ordering::Relaxed);
                waiting.push_back(store.append(vec![message(number, &body)])?);
                if waiting.len() as u64 == IN_FLIGHT / 2
                    && let Some(first) = waiting.pop_front()
                {
                    first.await?;
                }
            }
            for rest in waiting {
                rest.await?;
            }
            Ok(())
        });
    }
    appenders.join_all().await.into_iter().collect::<Result<()>>()?;
    let count = next.load(Ordering::Relaxed) as f64;
    let rate = count / start.elapsed().as_secs_f64();
    Ok((rate, (raw::cpu_time()? - cpu).as_secs_f64() * 1e6 / count))
}

const CLIENTS: usize = 16;

/// Sends to a pair of brokers that both sync each message, beside sends to one broker. All are processes of their own.
pub(crate) async fn with_copies(options: &Options) -> Result<()> {
    let directory = options.directory()?;
    let mut cluster = Cluster::upgraded(Settings { replicas: 1, ..Settings::measured() }).await;
    let [single, master, slave] = [(); 3].map(|()| cluster.broker_ports()[0]);
    let start = |process: &str, at, more: Pairs| {
        let dir = directory.path().join(process).display().to_string();
        let own = [("data-dir", &*dir), ("segment-size", "1GiB")];
        let disk = [("disk-clean-above", "1"), ("disk-refuse-above", "1")];
        cluster.start_broker(process, at, &[&own[..], &disk, more].concat())
    };
    let member = [("name", NAME), ("replicate", "sync"), ("min-in-sync", "2")];
    let (alone, first) = (start("single", single, &[]), start("master", master, &member));
    led_by(&cluster, master, 1).await;
    let second = start("slave", slave, &member);

    let (body, span) = (options.body(), options.lane());
    let mut lanes = Vec::new();
    for (at, pids) in [(master, vec![first.pid(), second.pid()]), (single, vec![alone.pid()])] {
        let peers = Peer::several(CLIENTS, at);
        until("a send is accepted", || peers[0].send(0, 0, &body)).await;
        lanes.push((peers, pids));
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
            let (began, before) = (Instant::now(), usage::cpu_time(pids)?);
            let rate = sends(peers, &body, span).await?;
            let cores = (usage::cpu_time(pids)? - before).div_duration_f64(began.elapsed());
            row.extend([rate, cores * 1e6 / rate]);
        }
        rounds.add(row);
    }
    rounds.show_medians();
    report::at_least("rate, the pair's ÷ one broker's", rounds.ratio(0, 2), 0.4);
    report::at_most("CPU time, the pair's ÷ one broker's", rounds.ratio(1, 3), 2.2);
    Ok(())
}
