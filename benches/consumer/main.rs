//! Compares our consumer with a stock push consumer, in messages per second of CPU time. They take turns to read the same
//! topic of one stock broker. Both have their default settings, and do nothing with the messages.
//!
//! ```text
//! cargo bench --bench consumer
//! ```
//!
//! Needs a JDK and Maven, as the interop suite does. The two rates are counted from the first message to the last.

#![allow(clippy::print_stdout, clippy::print_stderr, reason = "it reports to whoever runs it")]

#[path = "../../tests/support/mod.rs"]
#[expect(dead_code, reason = "shared with suites that need all of it")]
mod support;

use std::time::{Duration, Instant};

use signpost_mq::{Client, Error, Message, Options, ProducerConfig};
use signpost_testkit::needs::{Need, skipped};
use signpost_testkit::report::{self, Rounds};
use signpost_testkit::wait::{PATIENCE, until};

use crate::support::cluster::{Cluster, Settings};
use crate::support::stock::Version;
use crate::support::stock::broker::Broker;
use crate::support::stock::java::{Memory, java};
use crate::support::stock::program::Program;

const MESSAGES: u64 = 500_000;
const BODY: &[u8] = &[b'x'; 256];
const BATCH: u64 = 500;
/// Rounds in which the JVMs compile their code, and which do not count.
const WARM_UP: usize = 4;
const ROUNDS: usize = 5;

#[tokio::main]
async fn main() {
    if skipped(&[Need::Java]) {
        return;
    }
    let _stolen = report::machine();
    let mut cluster = Cluster::start(Settings::default()).await;
    let mut broker = Broker::prepare(&mut cluster, Version::Five, "broker-a", 0);
    broker.run().await;
    let options = Options { timeout: PATIENCE, ..Options::default() };
    let mq = Client::connect(&cluster.namesrv(), options).await.expect("connected");
    // A stock broker may say that it has started before it is registered.
    until("the topic is created", || mq.create_topic("speed", 8)).await;
    let config = ProducerConfig { send_timeout: PATIENCE, retries: 0, ..ProducerConfig::default() };
    let producer = mq.producer_with(config).expect("a producer");
    let (count, batch) = (MESSAGES, vec![Message::new("speed", BODY); BATCH as usize]);
    for _ in 0..count / BATCH {
        // A broker that has missed the creation refuses some queues until it is told again.
        until("a batch is sent", || producer.send_batch(&batch)).await;
    }

    let (home, memory) = (cluster.directory("clients"), Memory { heap_mib: 512, direct_mib: 256 });
    let mut command = java(Version::Five, &home, memory, "signpost.stock.Drain").await;
    // The JVMs of tests go without the optimising compiler. This variable wins over the command line.
    command.env("_JAVA_OPTIONS", "-XX:TieredStopAtLevel=4 -Xms512m");
    command.arg(cluster.namesrv_addr());
    let mut stock = Program::start(command, &home.join("drain.log")).await;
    report::title(&format!("{count} messages of {} bytes in 8 queues", BODY.len()));
    let lanes = ["Rust, a CPU second", "Java, a CPU second", "Rust, a second", "Java, a second"];
    let mut rounds = Rounds::new(&lanes);
    for round in 0..WARM_UP + ROUNDS {
        let said = stock.ask(&format!("stock-{round} speed {count}"), PATIENCE * 20).await;
        let ms = |name: &str| Duration::from_millis(said[name].as_u64().expect("a time"));
        let ours = drain(&mq, &format!("ours-{round}"), count).await.expect("consumed");
        let times = [ours.0, ms("cpuMs"), ours.1, ms("wallMs")];
        if round >= WARM_UP {
            rounds.add(times.map(|time| count as f64 / time.as_secs_f64()).into());
        }
    }
    rounds.show_medians();
    report::at_least("messages for a CPU second, Rust / Java", rounds.ratio(0, 1), 2.0);
    rounds.show_ratio("messages a second, Rust / Java", 2, 3);
}

/// Processor time and elapsed time from the first message to the last. As in Java, each message is handed to a pool.
async fn drain(mq: &Client, group: &str, count: u64) -> Result<(Duration, Duration), Error> {
    let consumer = mq.consumer(group).subscribe("speed", "*").start().await?;
    let ((tell, mut told), mut seen, mut begun) = (tokio::sync::watch::channel(None), 0, None);
    let took = told.clone();
    let running = consumer.run(20, told.changed(), move |message| {
        let (cpu, wall) = *begun.get_or_insert_with(|| (cpu_time(), Instant::now()));
        seen += 1;
        if seen == count {
            tell.send_replace(Some((cpu_time() - cpu, wall.elapsed())));
        }
        async move { message.body().map(drop) }
    });
    running.await?;
    Ok(took.borrow().expect("all have come"))
}

fn cpu_time() -> Duration {
    signpost_local::usage::cpu_time(&[std::process::id()]).expect("Linux")
}
