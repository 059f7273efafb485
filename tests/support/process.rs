//! One process, with deadlines, and with the end of its log shown when its test fails.

use std::path::Path;
use std::process::{Command, ExitStatus};
use std::time::Duration;

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use signpost_local::process;
use signpost_testkit::wait::{PATIENCE, until_true};
use tokio::time::timeout;

/// How long a process may take to say something. Several JVMs that start at once share two cores.
const SAID_WITHIN: Duration = Duration::from_secs(180);

/// A running process. When this is dropped, the process is killed, and a panic in its log fails the test.
#[derive(Debug, derive_more::Deref, derive_more::DerefMut)]
pub(crate) struct Process(pub(super) process::Process);

impl Process {
    /// Starts any program that stops when its stdin ends. Its output is appended to the file `log`.
    pub(crate) fn start(name: &str, command: Command, log: &Path) -> Self {
        Self(process::Process::start(name, command, log).unwrap_or_else(|error| panic!("{error}")))
    }

    /// Starts a service of `signpost` with the words of `line`.
    pub(crate) fn signpost(name: &str, line: &str, log: &Path) -> Self {
        let words: Vec<String> = line.split_whitespace().map(str::to_owned).collect();
        let program = Path::new(env!("CARGO_BIN_EXE_signpost"));
        Self::start(name, process::signpost(program, &[], &words), log)
    }

    /// SIGKILL; returns when it is gone. Panics if it has already exited, so that the kill hides no crash.
    pub(crate) fn kill(&mut self) {
        assert_eq!(self.0.exit_status(), None, "{} ended by itself", self.name());
        self.0.kill_blocking();
    }

    /// SIGSTOP; returns when all its threads have stopped.
    pub(crate) async fn pause(&mut self) {
        self.0.pause().expect("our own child");
        until_true("it stops", || self.is_stopped()).await;
    }

    /// SIGCONT.
    pub(crate) fn resume(&mut self) {
        self.0.resume().expect("our own child");
    }

    /// SIGTERM: a graceful stop begins.
    pub(crate) fn terminate(&self) {
        self.0.terminate().expect("our own child");
    }

    /// Sends SIGTERM, and returns how it has ended.
    pub(crate) async fn try_stop(&mut self) -> ExitStatus {
        self.terminate();
        self.ended().await
    }

    /// Sends SIGTERM, and asserts that the process exits successfully.
    pub(crate) async fn stop(&mut self) {
        let end = self.try_stop().await;
        assert!(end.success(), "{}: {end}", self.name());
    }

    pub(crate) async fn ended(&mut self) -> ExitStatus {
        timeout(PATIENCE, self.0.wait()).await.expect("it ends")
    }

    /// Waits until its log has these words.
    pub(crate) async fn says(&mut self, words: &str) {
        let said = self.0.until_logged(words, SAID_WITHIN).await;
        said.unwrap_or_else(|error| panic!("{error}"));
    }

    /// Asserts that its log has no warning, error or panic, except about retries, open files, or what is `allowed`.
    #[track_caller]
    pub(crate) fn assert_clean_log(&self, allowed: &[&str]) {
        let harmless = ["name cluster: will try again", "the system allows this process"];
        let allowed = [allowed, &harmless].concat();
        assert_eq!(super::logs::unexpected(&self.log(), &allowed), [""; 0], "{}", self.name());
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("---- the end of {}'s log\n{}", self.name(), self.log_tail());
        } else {
            // A program may go on after one of its tasks has panicked.
            let log = self.log();
            assert_eq!(
                log.lines().find(|line| line.contains("panicked at")),
                None,
                "{}",
                self.name()
            );
        }
    }
}

/// Makes `to` a copy of `from`, whatever it held before.
pub(crate) fn copy_directory(from: &Path, to: &Path) {
    let _ = std::fs::remove_dir_all(to);
    assert!(Command::new("cp").arg("-a").args([from, to]).status().expect("cp").success());
}

/// Lets this process and its children open more connections than many systems allow by default.
pub(crate) fn raise_limit_on_open_files() {
    let Rlimit { maximum, .. } = getrlimit(Resource::Nofile);
    setrlimit(Resource::Nofile, Rlimit { current: maximum, maximum }).expect("up to the maximum");
}
