//! One child process: its signals and its end.

use std::fs;
use std::io::{self, PipeReader};
use std::os::unix::process::{CommandExt as _, ExitStatusExt as _};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};
use tokio::time::{Instant, sleep};

use crate::log::{LogOutput, tail};

/// Names the bugs that are planted in a process for tests (`signpost_raft::planted`).
pub const PLANTED: &str = "SIGNPOST_PLANTED";

/// A child with this option ends when its stdin is closed, so it never outlives its parent.
pub const EXIT_WITH_PARENT: &str = "--exit-on-stdin-close";
/// How long a launcher may outlive the program that it started.
const LAUNCHER_GRACE: Duration = Duration::from_secs(10);
/// How often a process is checked while waiting for its end or for its log.
const LOOK_INTERVAL: Duration = Duration::from_millis(2);

/// The command `program args…` for a child process that runs `signpost`. It ends with its parent, and it
/// does not inherit the parent's `SIGNPOST_…` variables, except [`PLANTED`].
///
/// If there is a `launcher` (`ip netns exec NAME`, for instance), the command runs that instead. The launcher must exec the
/// program or start it as a child.
pub fn signpost(program: &Path, launcher: &[String], args: &[String]) -> Command {
    let words: Vec<&Path> = launcher.iter().map(Path::new).chain([program]).collect();
    let mut command = Command::new(words[0]);
    // Ctrl-C at the terminal is for the parent, which stops its children in order.
    command.args(&words[1..]).args(args).arg(EXIT_WITH_PARENT).process_group(0);
    remove_own_variables(&mut command);
    command
}

/// Keeps this process's `SIGNPOST_…` variables from a child, except [`PLANTED`]. They would set its options.
pub fn remove_own_variables(command: &mut Command) {
    for (name, _) in std::env::vars_os() {
        let text = name.to_string_lossy();
        if text.starts_with("SIGNPOST_") && text != PLANTED {
            command.env_remove(name);
        }
    }
}

/// A running child process. It is killed when this is dropped.
#[derive(Debug)]
pub struct Process {
    name: String,
    log: PathBuf,
    command_line: String,
    child: Child,
    /// The process that gets the signals: the child, or the only child of a launcher that forks.
    pid: u32,
    /// Whether it was paused and not resumed.
    pub(crate) is_paused: bool,
    /// This end of a pipe must stay open; nobody reads it.
    _unread: Option<PipeReader>,
}

impl Process {
    /// Starts `command`, and appends its output to the file `log`.
    pub fn start(name: &str, command: Command, log: &Path) -> io::Result<Process> {
        Self::start_with_output(name, command, log, LogOutput::File)
    }

    /// Starts `command`, and sends its output where `output` says.
    pub(crate) fn start_with_output(
        name: &str,
        mut command: Command,
        log: &Path,
        output: LogOutput,
    ) -> io::Result<Process> {
        let (out, unread) = output.open(log)?;
        let child = command.stdin(Stdio::piped()).stdout(out.try_clone()?).stderr(out).spawn();
        let child = child.map_err(|error| {
            let program = command.get_program().display();
            io::Error::new(error.kind(), format!("{name} cannot be started: {program}: {error}"))
        })?;
        let words = std::iter::once(command.get_program()).chain(command.get_args());
        let words = words.filter(|word| *word != EXIT_WITH_PARENT);
        Ok(Process {
            name: name.to_owned(),
            log: log.to_owned(),
            command_line: shell_line(words.map(|word| word.to_string_lossy())),
            pid: child.id(),
            child,
            is_paused: false,
            _unread: unread,
        })
    }

    /// The name that it was started under.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Its process id. After its end another process may have that id.
    pub fn pid(&self) -> u32 {
        self.pid
    }

    /// The line that starts the same process by hand.
    pub fn command_line(&self) -> &str {
        &self.command_line
    }

    /// How it ended, if it has.
    pub fn exit_status(&mut self) -> Option<ExitStatus> {
        self.child.try_wait().ok().flatten()
    }

    /// Waits until it has ended.
    pub async fn wait(&mut self) -> ExitStatus {
        loop {
            match self.exit_status() {
                Some(status) => return status,
                None => sleep(LOOK_INTERVAL).await,
            }
        }
    }

    /// Sends SIGSTOP: the process stands still, with its connections open, until [`Process::resume`]. Its
    /// threads stop shortly after; [`Process::is_stopped`] says when.
    pub fn pause(&mut self) -> io::Result<()> {
        self.is_paused = true;
        self.signal(Signal::STOP)
    }

    /// Sends SIGCONT.
    pub fn resume(&mut self) -> io::Result<()> {
        self.is_paused = false;
        self.signal(Signal::CONT)
    }

    /// Whether none of its threads runs.
    pub fn is_stopped(&self) -> bool {
        let Ok(tasks) = fs::read_dir(format!("/proc/{}/task", self.pid)) else { return true };
        let mut states = tasks.filter_map(|task| {
            let stat = fs::read_to_string(task.ok()?.path().join("stat")).ok()?;
            // The name in parentheses may contain anything.
            stat.rsplit_once(')')?.1.trim_start().chars().next()
        });
        states.all(|state| matches!(state, 'T' | 't' | 'Z' | 'X'))
    }

    /// Sends SIGTERM, which begins a graceful stop.
    pub fn terminate(&self) -> io::Result<()> {
        self.signal(Signal::TERM)
    }

    /// Sends SIGTERM, and SIGKILL if the process has not ended after `grace`. Returns how it ended.
    pub async fn stop(&mut self, grace: Duration) -> Option<ExitStatus> {
        if self.exit_status().is_none() {
            let asked = self.terminate().is_ok();
            if !asked || tokio::time::timeout(grace, self.wait()).await.is_err() {
                self.kill().await;
            }
        }
        self.exit_status()
    }

    /// Sends SIGKILL, and waits until the process is gone, with its sockets and files closed.
    pub async fn kill(&mut self) {
        let deadline = Instant::now() + LAUNCHER_GRACE;
        self.send_kill();
        // An error means that the system has no such child any more, as when the parent ignores SIGCHLD.
        while let Ok(None) = self.child.try_wait() {
            if Instant::now() > deadline {
                // The launcher goes on although its program has ended.
                let _ = self.child.kill();
            }
            sleep(LOOK_INTERVAL).await;
        }
    }

    /// Like [`Process::kill`], but needs no runtime: it blocks the calling thread.
    pub fn kill_blocking(&mut self) {
        self.send_kill();
        let _ = self.child.kill();
        let _ = self.child.wait();
    }

    /// Sends SIGKILL. It is no failure if the process has ended already.
    fn send_kill(&mut self) {
        if self.exit_status().is_none() {
            let _ = self.signal(Signal::KILL);
        }
    }

    fn signal(&self, signal: Signal) -> io::Result<()> {
        let pid = i32::try_from(self.pid).ok().and_then(Pid::from_raw);
        let pid = pid.ok_or_else(|| io::Error::other("no process id"))?;
        Ok(kill_process(pid, signal)?)
    }

    /// Sends signals to the only child of the launcher from now on. This is for launchers that fork
    /// (`unshare --fork`) and end with their child.
    ///
    /// # Errors
    /// When there is no such child after a second.
    pub async fn follow_fork(&mut self) -> io::Result<()> {
        let children = format!("/proc/{0}/task/{0}/children", self.pid);
        for _ in 0..100 {
            let listed = fs::read_to_string(&children)?;
            if let Some(pid) = listed.split_whitespace().next().and_then(|pid| pid.parse().ok()) {
                self.pid = pid;
                return Ok(());
            }
            sleep(Duration::from_millis(10)).await;
        }
        Err(io::Error::other("the launcher started nothing"))
    }

    /// The log of this process and of those that wrote to the same file before it.
    pub fn log(&self) -> String {
        String::from_utf8_lossy(&fs::read(&self.log).unwrap_or_default()).into_owned()
    }

    /// The last lines of that log.
    pub fn log_tail(&self) -> String {
        tail(&self.log)
    }

    /// Waits until its log contains `text`.
    ///
    /// # Errors
    /// When the process ends without it, or time is up.
    pub async fn until_logged(&mut self, text: &str, within: Duration) -> io::Result<()> {
        let deadline = Instant::now() + within;
        while !self.log().contains(text) {
            // The process may have logged the text just before it ended.
            let has_ended = self.exit_status().is_some() && !self.log().contains(text);
            if has_ended || Instant::now() > deadline {
                let (name, tail) = (&self.name, self.log_tail());
                return Err(io::Error::other(format!("{name} never logged {text:?}:\n{tail}")));
            }
            sleep(LOOK_INTERVAL).await;
        }
        Ok(())
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        self.kill_blocking();
    }
}

/// Describes how a process ended.
pub fn describe_exit(status: ExitStatus) -> String {
    match (status.signal(), status.code()) {
        (Some(9), _) => "killed by signal 9 (SIGKILL)".to_owned(),
        (Some(signal), _) => format!("killed by signal {signal}"),
        (None, Some(0)) => "stopped as asked".to_owned(),
        (None, code) => format!("exit code {}", code.unwrap_or(-1)),
    }
}

/// Joins words into a command line, and quotes those that a shell would split or expand.
pub fn shell_line(words: impl IntoIterator<Item: AsRef<str>>) -> String {
    let plain = |c: char| c.is_ascii_alphanumeric() || "-_./:=,@%+".contains(c);
    let quoted = words.into_iter().map(|word| match word.as_ref() {
        word if !word.is_empty() && word.chars().all(plain) => word.to_owned(),
        word => format!("'{}'", word.replace('\'', r"'\''")),
    });
    Vec::from_iter(quoted).join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A program that was killed and is not gone yet still has its ports.
    #[tokio::test]
    async fn a_kill_waits_for_the_program_behind_a_launcher_that_forks() {
        let dir = tempfile::tempdir().expect("a directory of the test's own");
        let mut command = Command::new("sh");
        command.args(["-c", "sh -c 'exec sleep 1000'; exit 7"]);
        let mut process =
            Process::start("sleeper", command, &dir.path().join("log")).expect("sh starts");
        process.follow_fork().await.expect("the launcher forks");
        process.kill().await;
        let status = process.exit_status().expect("it has ended");
        assert_eq!(status.code(), Some(7), "the launcher was killed before its program had ended");
    }

    #[test]
    fn a_command_line_can_be_pasted_into_a_shell() {
        let dir = tempfile::tempdir().expect("a directory of the test's own");
        let args = ["--peers", "1=127.0.0.1:7876,2=b:1", "a b", "it's", ""].map(str::to_owned);
        let command = signpost(Path::new("/bin/true"), &[], &args);
        let process = Process::start("true", command, &dir.path().join("log")).expect("it starts");
        let expected = r"/bin/true --peers 1=127.0.0.1:7876,2=b:1 'a b' 'it'\''s' ''";
        assert_eq!(process.command_line(), expected);
    }

    #[test]
    fn ends_are_described_in_words() {
        assert_eq!(describe_exit(ExitStatus::from_raw(9)), "killed by signal 9 (SIGKILL)");
        assert_eq!(describe_exit(ExitStatus::from_raw(11)), "killed by signal 11");
        assert_eq!(describe_exit(ExitStatus::from_raw(3 << 8)), "exit code 3");
        assert_eq!(describe_exit(ExitStatus::from_raw(0)), "stopped as asked");
    }
}
