//! The `signpost` binary, run to its end.

use std::ffi::OsStr;
use std::process::Stdio;
use std::time::Duration;

use serde_json::Value;
use tokio::process::Command;
use tokio::time::timeout;

const RUN_MAX: Duration = Duration::from_mins(10);

#[derive(Debug)]
pub(crate) struct Ended {
    /// The command line, so that a failure names it.
    command: String,
    pub(crate) code: i32,
    pub(crate) stdout: String,
    pub(crate) stderr: String,
}

impl Ended {
    /// What it printed; it must have succeeded.
    pub(crate) fn ok(self) -> String {
        assert_eq!(self.code, 0, "{}: {}{}", self.command, self.stdout, self.stderr);
        self.stdout
    }

    /// What it printed, parsed as JSON; it must have succeeded.
    pub(crate) fn json(self) -> Value {
        serde_json::from_str(&self.ok()).expect("JSON")
    }

    /// What it printed, if it has succeeded.
    pub(crate) fn result(self) -> Result<String, Self> {
        if self.code == 0 { Ok(self.stdout) } else { Err(self) }
    }

    /// It must have ended with this code, and have said all this.
    pub(crate) fn exits(&self, code: i32, fragments: &[&str]) {
        self.says(fragments);
        assert_eq!(self.code, code, "{self:#?}");
    }

    /// It must have said all this, in either stream.
    pub(crate) fn says(&self, fragments: &[&str]) {
        for fragment in fragments {
            let said = self.stdout.contains(fragment) || self.stderr.contains(fragment);
            assert!(said, "{fragment:?} is missing in {self:#?}");
        }
    }
}

/// Runs `signpost` with the words of `line` and these variables only.
pub(crate) async fn signpost(line: &str, environment: &[(&str, &str)]) -> Ended {
    run(line.split_whitespace(), environment).await
}

/// Like [`signpost()`], with words that may contain spaces.
pub(crate) async fn run<W: AsRef<OsStr>>(
    words: impl IntoIterator<Item = W>,
    environment: &[(&str, &str)],
) -> Ended {
    let mut command = Command::new(env!("CARGO_BIN_EXE_signpost"));
    command.args(words).env_clear().envs(environment.iter().copied()).stdin(Stdio::null());
    let ended = timeout(RUN_MAX, command.kill_on_drop(true).output()).await;
    let output = ended.unwrap_or_else(|_| panic!("{command:?} hangs")).expect("the binary starts");
    let text = |bytes| String::from_utf8(bytes).expect("text");
    Ended {
        command: format!("{:?}", command.as_std().get_args()),
        code: output.status.code().expect("no signal"),
        stdout: text(output.stdout),
        stderr: text(output.stderr),
    }
}
