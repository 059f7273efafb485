//! `signpost dev` does what its output promises.

use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream};
use std::path::Path;
use std::process::Command;
use std::sync::atomic::{AtomicU16, Ordering};

use rustix::process::{Pid, Signal, kill_process};
use signpost_testkit::wait::{until, until_seen, until_true};
use tempfile::TempDir;

use crate::support::cluster::{MachineGuard, share_machine};
use crate::support::process::Process;
use crate::support::program::{Ended, signpost};

/// The ports that `dev` uses without `--port-offset`.
const PORTS: [u16; 18] = [
    7876, 7886, 7896, 8876, 8886, 8896, 9876, 9886, 9896, 10911, 10912, 10913, 10914, 10915, 10916,
    10917, 10918, 10921,
];

/// A directory and free ports for `dev`.
pub(crate) struct Site {
    pub(crate) dir: TempDir,
    offset: u16,
    _machine: MachineGuard,
}

impl Site {
    pub(crate) async fn new() -> Self {
        let _machine = share_machine().await;
        Self { dir: TempDir::new().expect("a directory"), offset: free_offset(), _machine }
    }

    /// The address to which this site's offset moves a default port of `dev`.
    pub(crate) fn at(&self, port: u16) -> SocketAddr {
        (Ipv4Addr::LOCALHOST, port + self.offset).into()
    }

    /// Starts `dev`, and waits until it says what to try.
    pub(crate) async fn dev(&self, more: &[&str]) -> Process {
        self.dev_with_env(&[], more).await
    }

    /// Like `dev`, but the program `env` starts it with these options.
    async fn dev_with_env(&self, of_env: &[&str], more: &[&str]) -> Process {
        let (dir, offset) = (self.dir.path(), self.offset.to_string());
        let mut command = Command::new("env");
        command.args(of_env).arg(env!("CARGO_BIN_EXE_signpost"));
        command.args(["dev", "--port-offset", &offset]).args(more).env("TMPDIR", dir);
        let mut process = Process::start("dev", command, &dir.join(format!("dev-{offset}.log")));
        process.says("Ctrl-C stops everything").await;
        process
    }

    /// Runs a command at the first replica.
    pub(crate) async fn signpost(&self, line: &str) -> Ended {
        signpost(line, &[("SIGNPOST_NAMESRV", &self.at(8876).to_string())]).await
    }
}

/// An offset with which all ports are free: above those of other tests, below those that Linux gives to
/// outgoing connections. Tests run side by side, so no two offsets may differ by as much as two of [`PORTS`] do.
fn free_offset() -> u16 {
    static TURN: AtomicU16 = AtomicU16::new(0);
    let start = u16::try_from(std::process::id() % 54).expect("small");
    let turns = (0..54).map(|_| (start + TURN.fetch_add(1, Ordering::Relaxed)) % 54);
    let mut offsets = turns.map(|turn| 12_000 + turn / 18 * 4_000 + turn % 18 * 50);
    let is_free = |port: u16| TcpListener::bind((Ipv4Addr::LOCALHOST, port)).is_ok();
    offsets.find(|offset| PORTS.iter().all(|port| is_free(port + offset))).expect("free ports")
}

/// The process id in the row of this process.
fn pid_of(log: &str, name: &str) -> Pid {
    let row = log.lines().find(|line| line.starts_with(name)).expect("a row for each process");
    let pid = row.split_whitespace().nth(1).and_then(|pid| pid.parse().ok());
    Pid::from_raw(pid.expect("a number")).expect("a process id")
}

#[tokio::test]
async fn what_was_started_again_as_told_stops_with_it() {
    let site = Site::new().await;
    let mut dev = site.dev(&[]).await;
    let mut restarted = Vec::new();
    for name in ["namesrv-2", "broker-a"] {
        kill_process(pid_of(&dev.log(), name), Signal::KILL).expect("it runs");
        let option = format!("{name}.pid");
        let is_it = |line: &&str| line.starts_with("  ") && line.contains(&option);
        let advice = async || dev.log().lines().find(is_it).map(str::to_owned).ok_or("none");
        let line = until("it says how to start it again", advice).await;
        let mut command = Command::new("sh");
        command.args(["-c", &format!("exec {line}")]);
        let log = site.dir.path().join(format!("{name}.log"));
        restarted.push(Process::start(name, command, &log));
    }
    dev.says("replica 2 answers again").await;
    dev.says("broker-a is registered anew").await;

    kill_process(pid_of(&dev.log(), "broker-b"), Signal::STOP).expect("it runs");
    dev.stop().await;
    dev.says("broker-b did not stop within 12s and was killed").await;
    for process in &mut restarted {
        assert_eq!(process.ended().await.code(), Some(0), "{}", process.log());
    }
    let left = std::fs::read_dir(site.dir.path()).expect("a directory").flatten();
    let left: Vec<_> = left.filter(|entry| entry.path().is_dir()).collect();
    assert!(left.is_empty(), "the temporary data is removed: {left:?}");
}

#[tokio::test]
async fn a_second_signal_ends_it_at_once_and_it_names_the_data_that_is_left() {
    let site = Site::new().await;
    let mut dev = site.dev(&[]).await;
    // A frozen broker holds up the graceful stop.
    let frozen = pid_of(&dev.log(), "broker-b");
    kill_process(frozen, Signal::STOP).expect("it runs");
    dev.terminate();
    dev.says("stopping …").await;
    dev.terminate();
    let ended = dev.ended().await;
    // The kernel may have ended it, as a stopped process that has lost its parent.
    let _ = kill_process(frozen, Signal::CONT);
    assert_eq!(ended.code(), Some(130));
    let log = dev.log();
    let left = log.lines().find_map(|line| line.strip_prefix("the temporary data is left in "));
    assert!(Path::new(left.expect("it is named")).join("logs").is_dir(), "{log}");
    let is_closed = |port: &u16| TcpStream::connect(site.at(*port)).is_err();
    until_true("its children stop by themselves", || PORTS.iter().all(is_closed)).await;
}

#[tokio::test]
async fn a_second_one_in_the_same_directory_is_refused_and_leaves_the_first_alone() {
    let site = Site::new().await;
    let data = site.dir.path().join("kept").display().to_string();
    let mut dev = site.dev(&["--data-dir", &data]).await;
    let second = format!("dev --data-dir {data} --port-offset {}", free_offset());
    signpost(&second, &[]).await.exits(1, &["another `signpost dev` runs in it"]);
    site.signpost("brokers").await.exits(0, &["broker-a", "broker-b"]);
    dev.stop().await;
}

/// `env` sets how SIGHUP is treated, whatever the tests have inherited.
#[tokio::test]
async fn a_closed_terminal_stops_it_in_order_unless_it_was_started_with_nohup() {
    let mut site = Site::new().await;
    for (option, goes_on) in [("--default-signal=HUP", false), ("--ignore-signal=HUP", true)] {
        site.offset = free_offset();
        let mut dev = site.dev_with_env(&[option], &[]).await;
        let pid = Pid::from_raw(dev.pid().cast_signed()).expect("a process id");
        kill_process(pid, Signal::HUP).expect("it runs");
        if goes_on {
            kill_process(pid_of(&dev.log(), "broker-a"), Signal::KILL).expect("it runs");
            dev.says("SIGKILL").await;
            assert!(!dev.log().contains("stopping …"), "{}", dev.log());
            dev.terminate();
        }
        assert!(dev.ended().await.success());
        dev.says("the temporary data is removed").await;
    }
}

#[tokio::test]
async fn kept_data_opens_again_at_other_ports() {
    let mut site = Site::new().await;
    let data = site.dir.path().join("kept");
    let data = ["--data-dir", data.to_str().expect("a path")];
    let mut shown = Vec::new();
    for round in 0..2 {
        site.offset = free_offset();
        let mut dev = site.dev(&data).await;
        if round == 0 {
            let produce = "produce orders --count 20 --attempt-timeout 30s --send-timeout 30s";
            site.signpost(produce).await.ok();
        }
        let consumed =
            site.signpost(&format!("consume orders --namesrv {}", site.at(8886))).await.ok();
        let mut lines: Vec<String> = consumed.lines().map(str::to_owned).collect();
        lines.sort();
        assert_eq!(lines.len(), 20, "{consumed:?}");
        shown.push(lines);
        dev.stop().await;
    }
    assert_eq!(shown[0], shown[1]);
}

#[tokio::test]
async fn a_master_that_is_killed_as_told_is_replaced_and_no_message_is_lost() {
    let site = Site::new().await;
    // A first start was interrupted, and has left only this.
    let data = site.dir.path().join("kept");
    std::fs::create_dir_all(data.join("namesrv-1")).expect("created");
    let mut dev = site.dev(&["--replicated", "--data-dir", data.to_str().expect("a path")]).await;
    let succeeds = async |command: &str| site.signpost(command).await.result();
    until("messages are sent", || succeeds("produce orders --count 20")).await;
    // A busy machine may have made the producer send some twice.
    let before = until("they are read", || succeeds("consume orders")).await;
    assert!(before.lines().count() >= 20, "{before}");

    let screen = dev.log();
    let (master, slave) = match screen.contains("the master of broker-a is broker-a-1") {
        true => ("broker-a-1", "broker-a-2"),
        false => ("broker-a-2", "broker-a-1"),
    };
    let pid = pid_of(&screen, master);
    let advice = format!("kill -9 {}    # a master", pid.as_raw_nonzero());
    assert!(screen.contains(&advice), "{screen}");
    kill_process(pid, Signal::KILL).expect("it runs");
    dev.says(&format!("{slave} is the master of broker-a")).await;
    let has_all = |after: &String| before.lines().all(|line| after.contains(line));
    until_seen("all messages are there", || succeeds("consume orders"), has_all).await;
    dev.stop().await;
}

#[tokio::test]
async fn a_secure_cluster_is_changed_by_its_operator_alone() {
    let mut site = Site::new().await;
    let data = site.dir.path().join("kept");
    let kept = ["--data-dir", data.to_str().expect("a path")];
    let config = data.join("signpost.toml");
    let operator = [("SIGNPOST_CONFIG", config.to_str().expect("a path"))];
    // The second start is secure without being told, because its data is.
    for more in [&["--secure"][..], &[]] {
        site.offset = free_offset();
        let mut dev = site.dev(&[&kept[..], more].concat()).await;
        assert!(dev.log().contains(operator[0].1), "it names the file: {}", dev.log());
        signpost("produce orders --count 5", &operator).await.ok();
        signpost("topic create mine", &operator).await.ok();
        signpost("access status", &operator).await.says(&["mode: enforced"]);

        // These commands have no credentials.
        site.signpost("route orders").await.ok();
        site.signpost("topic delete mine").await.exits(1, &[]);
        site.signpost("route mine").await.ok();

        dev.stop().await;
    }
}
