//! Brokers on hosts whose wall clock is wrong, or is changed: nothing is lost, late or early.
//!
//! Each test runs itself again in a child process, whose wall clock it can set (`support/clock.c`).

mod support;

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use support::Stage;

const MINUTE: i64 = 60;
const DAY: i64 = 24 * 60 * MINUTE;
const TWENTY_YEARS: i64 = 20 * 365 * DAY;
/// How late a delayed message may be. Its delivery may wait for four syncs.
const LATE_MAX: Duration = Duration::from_secs(3);

/// The wall clock of this process.
struct WallClock(PathBuf);

impl WallClock {
    /// Sets the clock this many seconds ahead of the right time; a negative number sets it back.
    fn set(&self, seconds: i64) {
        // The file is replaced by a rename, so that a reader never sees a part of it.
        let next = self.0.with_extension("next");
        std::fs::write(&next, seconds.to_string()).unwrap();
        std::fs::rename(next, &self.0).unwrap();
    }
}

/// In the child process, returns the clock to set. In the parent, runs the test in a child and returns `None`.
fn wall_clock(test: &str) -> Option<WallClock> {
    if let Some(path) = std::env::var_os("CLOCK_FILE") {
        return Some(WallClock(path.into()));
    }
    // One test runs at a time, because they allow little lateness.
    static ALONE: std::sync::Mutex<()> = std::sync::Mutex::new(());
    let _alone = ALONE.lock();
    let directory = tempfile::tempdir().unwrap();
    let (library, file) = (directory.path().join("clock.so"), directory.path().join("clock"));
    let source = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/support/clock.c");
    let mut compiler = Command::new("cc");
    compiler.args(["-std=c23", "-shared", "-fPIC", "-o"]).arg(&library).arg(source).arg("-ldl");
    assert!(compiler.status().expect("a C compiler").success());
    std::fs::write(&file, "0").unwrap();
    let mut again = Command::new(std::env::current_exe().unwrap());
    again.args([test, "--exact", "--nocapture"]).env("LD_PRELOAD", library).env("CLOCK_FILE", file);
    let output = again.output().unwrap();
    let said = String::from_utf8_lossy(&output.stdout);
    let error = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success() && said.contains("1 passed"), "{said}{error}");
    None
}

/// Changes the file `clock` as if the machine had rebooted since the broker last ran.
fn reboot(data_dir: &Path) {
    let path = data_dir.join("clock");
    let line = std::fs::read_to_string(&path).unwrap();
    let (_, text) = line.trim_end().split_once(' ').unwrap();
    let text = text.replace("\"bootId\":\"", "\"bootId\":\"before-");
    std::fs::write(path, format!("{:08x} {text}\n", crc32fast::hash(text.as_bytes()))).unwrap();
}

#[tokio::test]
async fn delays_are_exact_however_the_clock_is_set() {
    let Some(clock) = wall_clock("delays_are_exact_however_the_clock_is_set") else { return };
    let (delay, options) = (Duration::from_secs(4), ["--delay-levels=4s"]);
    let stage = Stage::start(&options).await;
    let producer = stage.producer();
    producer.store("T", 0, &["creates the topic"]).await;
    let mut sent = Vec::new();
    for step in [0, -MINUTE, MINUTE, -DAY, DAY, -TWENTY_YEARS, TWENTY_YEARS, 0] {
        clock.set(step);
        let asked = Instant::now();
        producer.store_delayed("T", 0, "1", &step.to_string()).await;
        sent.push((asked, Instant::now(), step.to_string()));
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    // The broker restarts under yet another wall clock.
    let stage = stage.restart_after(|_| clock.set(-TWENTY_YEARS), &options).await;
    let consumer = stage.consumer(&["T"]).await;
    for (offset, (asked, stored, body)) in (1..).zip(sent) {
        let message = consumer.first("T", 0, offset).await;
        let (most, least) = (asked.elapsed(), stored.elapsed());
        assert_eq!(message.body, body);
        assert!(most >= delay && least <= delay + LATE_MAX, "{body} waited {least:?} to {most:?}");
    }
}

#[tokio::test]
async fn after_a_boot_a_message_is_late_by_at_most_its_delay() {
    let name = "after_a_boot_a_message_is_late_by_at_most_its_delay";
    let Some(clock) = wall_clock(name) else { return };
    let (delay, options) = (Duration::from_secs(4), ["--delay-levels=4s"]);
    for step in [TWENTY_YEARS, -TWENTY_YEARS] {
        clock.set(0);
        let stage = Stage::start(&options).await;
        let producer = stage.producer();
        producer.store("T", 1, &["creates the topic"]).await;
        let sent = Instant::now();
        producer.store_delayed("T", 0, "1", "kept").await;
        let Stage { names, broker, directory, .. } = stage;
        drop(broker);
        clock.set(step);
        reboot(directory.path());
        let stage = Stage::start_on(names, directory, &options).await;
        let booted = Instant::now();
        assert_eq!(stage.consumer(&["T"]).await.first("T", 0, 0).await.body, "kept");
        assert!(sent.elapsed() >= delay, "{:?}", sent.elapsed());
        assert!(booted.elapsed() <= delay + LATE_MAX, "{:?}", booted.elapsed());
    }
}

#[tokio::test]
async fn a_clock_that_is_set_removes_nothing() {
    let Some(clock) = wall_clock("a_clock_that_is_set_removes_nothing") else { return };
    for (wrong, right) in [(-TWENTY_YEARS, 0), (0, 40 * DAY), (0, TWENTY_YEARS)] {
        clock.set(wrong);
        let mut stage = Stage::with_messages("T", 0, &[&*"x".repeat(10_000); 40]).await;
        // A broker removes what is old when it starts; a stop waits until that is done.
        for boot in [false, true, false] {
            let between = |data_dir: &Path| {
                clock.set(right);
                if boot {
                    reboot(data_dir);
                }
            };
            stage = stage.restart_after(between, &[]).await;
            let pulled = stage.consumer(&["T"]).await.pull("T", 0, 0).await;
            assert_eq!((pulled.code, pulled.min, pulled.max), (0, 0, 40), "{wrong} to {right}");
        }
    }
}
