//! The programs of the tests, as cargo builds them with the planted bugs, and what they say when they
//! are run.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use serde_json::Value;
use signpost_local::process::{PLANTED, Process};
use signpost_raft::planted::Bug;
use tokio::time::timeout;

/// Longer than any test takes on a busy machine.
const PATIENCE: Duration = Duration::from_secs(240);

/// Each program by its name: its file, and the directory that cargo would run it in.
#[derive(Debug)]
pub(crate) struct Programs(BTreeMap<String, (PathBuf, PathBuf)>);

#[derive(Debug)]
pub(crate) struct TestRun {
    pub(crate) passed: bool,
    pub(crate) said: String,
    /// The end of what it said.
    pub(crate) tail: String,
    pub(crate) took: Duration,
}

impl Programs {
    /// Builds these test targets with `cargo test --workspace --locked`. Usually they are up to date.
    ///
    /// # Panics
    /// When that fails.
    pub(crate) fn build(targets: &BTreeSet<&str>) -> Self {
        let mut command = Command::new(std::env::var_os("CARGO").unwrap_or("cargo".into()));
        command.args(["test", "--workspace", "--locked"]);
        command.args(["--no-run", "--message-format", "json"]);
        // Cargo has set these for this test. The build script of `ring` watches them, so everything that uses TLS would
        // be compiled again.
        let of_test = ["CARGO_PKG_", "CARGO_MANIFEST_", "OUT_DIR"];
        for (name, _) in std::env::vars_os() {
            if of_test.iter().any(|start| name.to_string_lossy().starts_with(start)) {
                command.env_remove(name);
            }
        }
        command.args(targets.iter().flat_map(|target| ["--test", *target]));
        let built = command.stderr(Stdio::inherit()).output().expect("cargo can be run");
        assert!(built.status.success(), "the tests cannot be built");
        let messages = String::from_utf8_lossy(&built.stdout);
        let program = |line: &str| {
            let message: Value = serde_json::from_str(line).ok()?;
            let path =
                message["executable"].as_str().filter(|_| message["profile"]["test"] == true)?;
            let name = message["target"]["name"].as_str()?.replace('-', "_");
            let manifest = PathBuf::from(message["manifest_path"].as_str()?);
            Some((name, (path.into(), manifest.parent()?.to_owned())))
        };
        Self(messages.lines().filter_map(program).collect())
    }

    /// Runs a test program with these arguments and, if any, this bug.
    ///
    /// # Panics
    /// When there is no such program, or it does not start.
    pub(crate) async fn run(&self, target: &str, arguments: &[&str], bug: Option<Bug>) -> TestRun {
        let (path, package) =
            self.0.get(target).unwrap_or_else(|| panic!("no program {target} was built"));
        let log = tempfile::NamedTempFile::new().expect("a temporary file");
        let (mut command, begun) = (Command::new(path), Instant::now());
        // Enable the long tests, so that no requested test is skipped for being long.
        command.args(arguments).current_dir(package).env("SIGNPOST_LONG_TESTS", "1");
        command.env_remove(PLANTED).envs(bug.map(|bug| (PLANTED, bug.to_string())));
        let mut process = Process::start(target, command, log.path()).expect("it starts");
        let passed = timeout(PATIENCE, process.wait()).await.is_ok_and(|status| status.success());
        TestRun { passed, said: process.log(), tail: process.log_tail(), took: begun.elapsed() }
    }
}
