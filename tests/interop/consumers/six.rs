//! Stock consumers and ours in a concurrent and an ordered group of six, under load, while members are killed, added and
//! frozen. Each member is in both groups.

use std::collections::BTreeMap;
use std::fs::{File, OpenOptions};
use std::future::ready;
use std::io::{Read as _, Write as _};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use itertools::Itertools as _;
use parking_lot::Mutex;
use serde_json::{Value, json};
use signpost_mq::{Client, Error, Message, Received};
use signpost_testkit::wait::{until_true, until_within};
use tokio::task::JoinSet;
use tokio::time::sleep;

use super::start_cluster;
use crate::support::cluster::Cluster;
use crate::support::consumers::program;
use crate::support::process::Process;
use crate::support::stock::Version;
use crate::support::stock::broker::Broker;
use crate::support::stock::java::{Memory, java};

const TOPIC: &str = "six";
const QUEUES: usize = 12;
const GROUPS: [&str; 2] = ["concurrent", "ordered"];
const IN_PROCESS: [&str; 3] = ["rust-1", "rust-2", "rust-3"];
/// The pause between two messages of a queue.
const PAUSE: Duration = Duration::from_millis(100);
/// After this long the broker forgets a silent member and its locks, instead of 120 s and 60 s. It must not be shorter,
/// because consumers trust a lock for this long.
const FORGOTTEN_MS: u32 = 30_000;
/// How long a queue may go unread. The broker must first forget a frozen member. When a stock member resumes, it may also
/// leave a connection open that it no longer uses, even seconds later. The broker then lists it twice, and nobody reads the
/// second share until that connection is forgotten too.
const READ_WITHIN: Duration = Duration::from_millis(5 * FORGOTTEN_MS as u64);
/// The default interval between two rebalances of a stock consumer.
const ONE_REBALANCE: Duration = Duration::from_secs(20);

/// Names of members, one for each time that a message was processed.
type Names = Vec<String>;

struct Stage<'a> {
    cluster: &'a Cluster,
    mq: Client,
    journals: PathBuf,
    /// For each queue, the offset after its last acknowledged message.
    ends: Mutex<[u64; QUEUES]>,
}

impl Stage<'_> {
    async fn load(&self) {
        let (producer, message) = (program::producer(&self.mq), Message::new(TOPIC, "load"));
        let queues = self.mq.queues(TOPIC).await.expect("queues");
        loop {
            for queue in &queues {
                // A broker on a busy machine may refuse one.
                if let Ok(sent) = producer.send_to(&message, queue).await {
                    let end = sent.queue_offset.unsigned_abs() + 1;
                    self.ends.lock()[sent.queue.queue_id as usize] = end;
                }
            }
            sleep(PAUSE).await;
        }
    }

    async fn stock_member(&self, name: &str) -> Process {
        let (home, memory) =
            (self.cluster.directory(name), Memory { heap_mib: 96, direct_mib: 128 });
        let mut command = java(Version::Five, &home, memory, "signpost.stock.Member").await;
        command.args([&self.cluster.namesrv_addr(), TOPIC, name]).arg(&self.journals);
        let mut process = Process::start(name, command, &home.join("member.log"));
        process.says("joined").await;
        process
    }

    fn commands(&self) -> [Process; 2] {
        GROUPS.map(|group| {
            let ordered = if group == "ordered" { "--ordered" } else { "" };
            let options = "--follow -o json --log off --timeout 30s";
            let line = format!("consume {TOPIC} --group {group} {ordered} {options}");
            self.cluster.spawn(&format!("journals/{group}"), &line)
        })
    }

    async fn members_in_process(&self) -> JoinSet<Result<(), Error>> {
        let mut tasks = JoinSet::new();
        for (name, group) in IN_PROCESS.into_iter().flat_map(|name| GROUPS.map(|of| (name, of))) {
            let builder = self.mq.consumer(group).subscribe(TOPIC, "*");
            let builder = if group == "ordered" { builder.ordered() } else { builder };
            let consumer = builder.start().await.expect("started");
            let file = open(&self.journals.join(group));
            tasks.spawn(consumer.run(4, std::future::pending::<()>(), move |message| {
                ready(append(&file, name, &message))
            }));
        }
        tasks
    }

    /// Waits until the next `count` messages of each queue are processed. Returns by whom, for each queue.
    async fn next(&self, journal: &mut Journal, count: u64) -> Vec<Names> {
        let from = *self.ends.lock();
        let what = format!("{} reads on from {from:?}", journal.group);
        let offsets = |queue: usize| from[queue]..from[queue] + count;
        until_within(READ_WITHIN, &what, || ready(journal.readers(offsets))).await
    }

    /// Waits until each queue has one reader, and these members and those in this process have equal shares.
    async fn shared_with(&self, journal: &mut Journal, others: &[&str]) {
        let (members, begun) = ([&IN_PROCESS[..], others].concat(), Instant::now());
        loop {
            let readers = self.next(journal, 10).await;
            let is_sole = |names: &Names| *names == [names[0].as_str(); 10];
            let share = |member: &str| readers.iter().filter(|names| names[0] == member).count();
            let is_fair = members.iter().all(|member| share(member) == QUEUES / members.len());
            if is_fair && readers.iter().all(is_sole) {
                return;
            }
            assert!(begun.elapsed() < READ_WITHIN, "{}: {members:?}: {readers:?}", journal.group);
        }
    }

    async fn play(&self, journals: &mut [Journal; 2]) -> impl Sized + use<> {
        let mut commands = self.commands();
        let (one, two) = (self.stock_member("java-1"), self.stock_member("java-2"));
        let (mut killed, mut frozen, ours) = tokio::join!(one, two, self.members_in_process());
        for journal in &mut *journals {
            self.shared_with(journal, &["java-1", "java-2", COMMAND]).await;
        }
        for journal in &mut *journals {
            let quiet = self.next(journal, 20).await;
            assert!(quiet.iter().all(|names| names.len() == 20), "not exactly once: {quiet:?}");
        }

        // A stock broker that handles a heartbeat after its connection has closed keeps that member until it expires. So
        // these members fall silent first, while the broker stores ten more messages in a queue.
        for process in commands.iter_mut().chain([&mut killed]) {
            process.pause().await;
        }
        let end = self.ends.lock()[0];
        until_true("the load goes on", || self.ends.lock()[0] >= end + 10).await;
        killed.kill();
        commands.iter_mut().for_each(Process::kill);
        let (begun, [concurrent, _]) = (Instant::now(), &mut *journals);
        self.next(concurrent, 1).await;
        let took = begun.elapsed();
        eprintln!("concurrent: the queues of two killed members were read again after {took:.1?}");
        assert!(took < ONE_REBALANCE, "{took:?}");

        let (mut commands, added) = (self.commands(), self.stock_member("java-3").await);
        self.shared_with(concurrent, &["java-2", "java-3", COMMAND]).await;

        frozen.pause().await;
        for command in &mut commands {
            command.pause().await;
        }
        for journal in &mut *journals {
            self.shared_with(journal, &["java-3"]).await;
        }

        // The frozen members resume with messages in their buffers, and with locks and progress that are out of date.
        frozen.resume();
        commands.iter_mut().for_each(Process::resume);
        for journal in journals {
            self.shared_with(journal, &["java-2", "java-3", COMMAND]).await;
        }
        (frozen, added, commands, ours)
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stock_broker_5_on_the_name_cluster_serves_the_program_and_mixed_groups_of_six() {
    let Some(mut cluster) = start_cluster().await else { return };
    let locks = format!("-Drocketmq.broker.rebalance.lockMaxLiveTime={FORGOTTEN_MS}");
    let mut broker = Broker::prepare(&mut cluster, Version::Five, "broker-a", 0)
        .with("channelExpiredTimeout", FORGOTTEN_MS)
        .with_java_options(vec![locks]);
    broker.run().await;
    let mq = program::connect(&cluster.namesrv()).await;
    program::run(&mq, true).await;

    program::create(&mq, TOPIC, QUEUES as u32, 1).await;
    let dir = cluster.directory("journals");
    let mut journals = GROUPS.map(|group| Journal::new(&dir, group));
    let stage = Stage { cluster: &cluster, mq, journals: dir, ends: Mutex::default() };
    let _members = tokio::select! {
        () = stage.load() => unreachable!("the load has no end"),
        members = stage.play(&mut journals) => members,
    };

    let ends = *stage.ends.lock();
    for journal in &mut journals {
        let what = format!("{} has processed every message", journal.group);
        until_within(READ_WITHIN, &what, || ready(journal.readers(|queue| 0..ends[queue]))).await;
    }
}

/// The member name used for `signpost consume`, whose lines name no member.
const COMMAND: &str = "command";

fn open(path: &Path) -> File {
    OpenOptions::new().create(true).read(true).append(true).open(path).expect("a journal")
}

/// Appends a line with one write, as `Member.java` and `signpost consume -o json` do.
fn append(mut file: &File, member: &str, message: &Received) -> std::io::Result<()> {
    let (queue, offset) = (message.queue().queue_id, message.offset());
    let line = json!({"member": member, "queueId": queue, "queueOffset": offset});
    file.write_all(format!("{line}\n").as_bytes())
}

/// What the members of a group have processed. They all append to one file, so it has the true order.
struct Journal {
    group: &'static str,
    file: File,
    /// The beginning of a line that was being written.
    unread: Vec<u8>,
    /// By queue and offset, the members that have processed the message.
    members: BTreeMap<(usize, u64), Names>,
}

impl Journal {
    fn new(dir: &Path, group: &'static str) -> Self {
        Self { group, file: open(&dir.join(group)), unread: Vec::new(), members: BTreeMap::new() }
    }

    /// Reads the new lines. In the ordered group, no message may come before its predecessor in the queue.
    fn read(&mut self) {
        self.file.read_to_end(&mut self.unread).expect("read");
        let whole = self.unread.iter().rposition(|byte| *byte == b'\n').map_or(0, |at| at + 1);
        let lines: Vec<u8> = self.unread.drain(..whole).collect();
        // What the command says on stderr is here too.
        let lines = lines.split(|byte| *byte == b'\n');
        for line in lines.filter_map(|line| serde_json::from_slice::<Value>(line).ok()) {
            let number = |name: &str| line[name].as_u64().expect("a number");
            let (queue, offset) = (number("queueId") as usize, number("queueOffset"));
            let is_due = offset == 0 || self.members.contains_key(&(queue, offset - 1));
            assert!(is_due || self.group != "ordered", "{line} has overtaken a message");
            let member = line["member"].as_str().unwrap_or(COMMAND);
            self.members.entry((queue, offset)).or_default().push(member.to_owned());
        }
    }

    /// Reads the new lines, and returns who has processed these messages of each queue, once for each time.
    fn readers(&mut self, wanted: impl Fn(usize) -> Range<u64>) -> Result<Vec<Names>, String> {
        self.read();
        let of = |queue| wanted(queue).map(|at| self.names(queue, at)).flatten_ok().collect();
        (0..QUEUES).map(of).collect()
    }

    /// Who has processed a message. The error tells a skipped message from a queue that is not read.
    fn names(&self, queue: usize, offset: u64) -> Result<Names, String> {
        self.members.get(&(queue, offset)).cloned().ok_or_else(|| {
            let last = self.members.range((queue, 0)..(queue + 1, 0)).next_back();
            format!("queue {queue} lacks offset {offset}, and its highest one is {last:?}")
        })
    }
}
