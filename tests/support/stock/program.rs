//! A program that is told things on stdin and answers lines of JSON on stdout.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use serde_json::Value;
use signpost_local::log::tail;
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader, Lines};
use tokio::process::{Child, ChildStdin, ChildStdout};
use tokio::time::{Duration, timeout};

/// A running program. It gets SIGKILL when this is dropped.
#[derive(Debug)]
pub(crate) struct Program {
    pub(super) stdin: ChildStdin,
    pub(super) stdout: Lines<BufReader<ChildStdout>>,
    pub(super) log: PathBuf,
    pub(super) child: Child,
}

impl Program {
    /// Starts it, its stderr in the file `log`, and waits for its first line.
    pub(crate) async fn start(command: Command, log: &Path) -> Self {
        let errors = File::create(log).expect("a log file");
        let mut command = tokio::process::Command::from(command);
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(errors);
        let mut child = command.kill_on_drop(true).spawn().expect("java starts");
        let stdin = child.stdin.take().expect("it is piped");
        let stdout = BufReader::new(child.stdout.take().expect("it is piped")).lines();
        let mut program = Self { stdin, stdout, log: log.to_owned(), child };
        let first = program.answer(Duration::from_secs(60)).await;
        assert_eq!(first["ready"], true, "{}: {first}", log.display());
        program
    }

    /// Tells it one line and waits for one.
    pub(crate) async fn ask(&mut self, line: &str, within: Duration) -> Value {
        tell(&mut self.stdin, line).await;
        self.answer(within).await
    }

    async fn answer(&mut self, within: Duration) -> Value {
        let answer = timeout(within, next_object(&mut self.stdout)).await.ok().flatten();
        answer.unwrap_or_else(|| panic!("no answer: {}:\n{}", self.log.display(), tail(&self.log)))
    }
}

/// The next line that is a JSON object; stock classes print other lines too. `None` when the program has ended.
pub(super) async fn next_object(stdout: &mut Lines<BufReader<ChildStdout>>) -> Option<Value> {
    loop {
        if let Ok(value @ Value::Object(_)) = stdout.next_line().await.ok()??.parse() {
            return Some(value);
        }
    }
}

pub(super) async fn tell(stdin: &mut ChildStdin, line: &str) {
    stdin.write_all(format!("{line}\n").as_bytes()).await.expect("it listens");
    stdin.flush().await.expect("it listens");
}
