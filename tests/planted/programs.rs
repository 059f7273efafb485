//! The programs of the tests, as cargo builds them with the planted bugs, and what they say when they
//! are run.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::thread::sleep;
use std::time::{Duration, Instant};

use serde_json::Value;
use signpost_local::process::PLANTED;

/// Longer than any of them takes on a busy machine.
const PATIENCE: Duration = Duration::from_secs(240);
const LOOK_INTERVAL: Duration = Duration::from_millis(20);

/// A built test program, and the directory that cargo would run it in.
#[derive(Debug, Clone)]
struct Program {
    path: PathBuf,
    package: PathBuf,
}

#[derive(Debug)]
pub(crate) struct Programs(BTreeMap<String, Program>);

#[derive(Debug)]
pub(crate) struct Ended {
    pub(crate) passed: bool,
    pub(crate) said: String,
    pub(crate) took: Duration,
}

impl Programs {
    /// Has cargo build these, as it has built this one; mostly it has nothing to do.
    ///
    /// # Panics
    /// When that fails.
    pub(crate) fn build(targets: &[&str]) -> Self {
        let mut command = Command::new(std::env::var_os("CARGO").unwrap_or("cargo".into()));
        command.args(["test", "--workspace", "--locked"]);
        command.args(["--no-run", "--message-format", "json"]);
        // Cargo has set these for this test. The build script of `ring` watches them, so everything that uses TLS would
        // be compiled again.
        let is_of_test = |name: &str| {
            ["CARGO_PKG_", "CARGO_MANIFEST_", "OUT_DIR"].iter().any(|start| name.starts_with(start))
        };
        for (name, _) in std::env::vars_os() {
            if name.to_str().is_some_and(is_of_test) {
                command.env_remove(name);
            }
        }
        for target in targets {
            command.args(["--test", target]);
        }
        let built = command.stderr(Stdio::inherit()).output().expect("cargo can be run");
        assert!(built.status.success(), "the tests cannot be built");
        let messages = String::from_utf8_lossy(&built.stdout);
        let program = |line: &str| {
            let message: Value = serde_json::from_str(line).ok()?;
            let path =
                message["executable"].as_str().filter(|_| message["profile"]["test"] == true)?;
            let name = message["target"]["name"].as_str()?.replace('-', "_");
            let manifest = PathBuf::from(message["manifest_path"].as_str()?);
            let package = manifest.parent()?.to_owned();
            Some((name, Program { path: path.into(), package }))
        };
        Self(messages.lines().filter_map(program).collect())
    }

    /// Runs one with these arguments and, if any, this bug.
    ///
    /// # Panics
    /// When there is no such program, or it does not start.
    pub(crate) fn run(&self, target: &str, arguments: &[&str], bug: Option<&str>) -> Ended {
        let program = self.0.get(target).unwrap_or_else(|| panic!("no program {target} was built"));
        let output = tempfile::NamedTempFile::new().expect("a temporary file");
        let handle = || File::options().append(true).open(output.path()).expect("it is there");
        let begun = Instant::now();
        let mut child = Command::new(&program.path)
            .args(arguments)
            .current_dir(&program.package)
            // Whatever is asked for by name runs, also what takes long.
            .env("SIGNPOST_LONG_TESTS", "1")
            .env_remove(PLANTED)
            .envs(bug.map(|bug| (PLANTED, bug)))
            .stdin(Stdio::null())
            .stdout(handle())
            .stderr(handle())
            .spawn()
            .unwrap_or_else(|error| panic!("{}: {error}", program.path.display()));
        let passed = loop {
            match child.try_wait().expect("a child can be waited for") {
                Some(status) => break status.success(),
                None if begun.elapsed() > PATIENCE => {
                    child.kill().expect("our own child");
                    child.wait().expect("our own child");
                    break false;
                }
                None => sleep(LOOK_INTERVAL),
            }
        };
        let said = fs::read(output.path()).expect("it is there");
        let said = String::from_utf8_lossy(&said).into_owned();
        Ended { passed, said, took: begun.elapsed() }
    }
}
