//! Read throughput, and the latency from a send to a waiting consumer.

use std::time::{Duration, Instant};

use bytes::Bytes;
use itertools::Itertools as _;
use signpost_broker::FlushMode;
use signpost_broker::store::read::{Limits, Reader};
use signpost_testkit::report;

use crate::stage::{self, Peer, TOPIC, message};
use crate::{Options, Result, raw};

/// Messages that are read.
const MESSAGES: u64 = 200_000;
/// Messages of one read, as stock consumers pull.
const LIMITS: Limits = Limits { messages: 32, bytes: 256 * 1024 };

/// Compares reads from the store and pulls over TCP with plain reads of the log's files.
pub(crate) async fn throughput(options: &Options) -> Result<()> {
    let directory = options.directory()?;
    let body = options.body();
    report::title(&format!(
        "pulls: {MESSAGES} messages of {} bytes in four queues, 32 a pull, from the page cache",
        options.body
    ));
    let store_dir = directory.path().join("store");
    let store = stage::store(&store_dir)?;
    for first in (0..MESSAGES).step_by(100) {
        store.append((first..first + 100).map(|n| message(n, &body)).collect())?.await?;
    }
    let broker = stage::broker(directory.path(), FlushMode::Async).await?;
    let peer = Peer::at(broker.addr());
    for number in 0..2000 {
        peer.send(number, 0, &body).await?;
    }
    let reader = store.reader();
    let (log_end, entries) = (reader.stats().log_end, store_dir.join("commitlog").read_dir()?);
    let mut paths: Vec<_> = entries.map_ok(|entry| entry.path()).try_collect()?;
    paths.sort();
    let mut rounds =
        report::Rounds::new(&["read, MB/s", "pulled over TCP, MB/s", "files read, MB/s"]);
    for _ in 0..options.rounds {
        let (reader, span) = (reader.clone(), options.lane());
        let read = tokio::task::spawn_blocking(move || reads(&reader, span)).await??;
        let pulled = pulls(&peer, span).await?;
        let files = raw::reads(&paths, log_end, span)?;
        rounds.add([read, pulled, files].map(|rate| rate / 1e6).to_vec());
    }
    rounds.show_medians();
    rounds.show_ratio("read ÷ files read", 0, 2);
    rounds.show_ratio("pulled over TCP, one client ÷ files read", 1, 2);
    broker.shutdown().await;
    tokio::task::spawn_blocking(move || store.close()).await?;
    Ok(())
}

/// Reads all queues again and again with one reader. Returns the bytes of records read per second.
fn reads(reader: &Reader, span: Duration) -> Result<f64> {
    let (start, mut bytes) = (Instant::now(), 0_usize);
    while start.elapsed() < span {
        for queue_id in 0..4 {
            let mut next = 0;
            while start.elapsed() < span {
                let batch = reader.read(TOPIC, queue_id, next, LIMITS, &|_| true)?;
                if batch.records.is_empty() {
                    break;
                }
                bytes += batch.records.iter().map(Bytes::len).sum::<usize>();
                next = batch.next_offset;
            }
        }
    }
    Ok(bytes as f64 / start.elapsed().as_secs_f64())
}

async fn pulls(peer: &Peer, span: Duration) -> Result<f64> {
    let (start, mut bytes) = (Instant::now(), 0);
    while start.elapsed() < span {
        let mut next = 0;
        while next < 2000 && start.elapsed() < span {
            let (records, behind) = peer.pull(next).await?;
            bytes += records.len();
            next = behind;
        }
    }
    Ok(bytes as f64 / start.elapsed().as_secs_f64())
}

/// Measures the time from the start of a send until a waiting consumer has the message, in both flush modes.
pub(crate) async fn latency(options: &Options) -> Result<()> {
    let body = options.body();
    for (flush, name) in [(FlushMode::Sync, "synchronous"), (FlushMode::Async, "asynchronous")] {
        let directory = options.directory()?;
        let broker = stage::broker(directory.path(), flush).await?;
        let (producer, consumer) = (Peer::at(broker.addr()), Peer::at(broker.addr()));
        report::title(&format!("latency: one message at a time, {name} flush"));
        producer.send(0, 0, &body).await?;
        let (mut next, mut arrived_us, mut answered_us) = (1, Vec::new(), Vec::new());
        let end = Instant::now() + options.lane() * u32::try_from(options.rounds)?;
        while Instant::now() < end {
            let (consumer, from) = (consumer.clone(), next);
            let pull = tokio::spawn(async move { (consumer.pull(from).await, Instant::now()) });
            // The pull must already be waiting when the message arrives.
            tokio::time::sleep(Duration::from_millis(1)).await;
            let start = Instant::now();
            producer.send(next.unsigned_abs(), 0, &body).await?;
            answered_us.push(start.elapsed().as_secs_f64() * 1e6);
            let (pulled, at) = pull.await?;
            arrived_us.push((at - start).as_secs_f64() * 1e6);
            next = pulled?.1;
        }
        for (what, times) in [("send → consumer", arrived_us), ("send → answer", answered_us)] {
            let share = |share| report::percentile(times.iter().copied(), share);
            let shown =
                format!("p50 {:.0}, p99 {:.0}, of {}", share(0.5), share(0.99), times.len());
            report::figure(&format!("{what}, µs"), shown);
        }
        broker.shutdown().await;
    }
    Ok(())
}
