//! Many runs, each in a process of its own (`signpost chaos`), one after the other or side by side.

use std::fs::File;
use std::future::ready;
use std::path::PathBuf;
use std::process::Stdio;
use std::time::{Duration, Instant};

use futures_util::FutureExt as _;
use futures_util::stream::{self, StreamExt as _, TryStreamExt as _};
use serde::{Deserialize, Serialize};
use signpost_local::Error;
use signpost_local::process::{EXIT_WITH_PARENT, remove_own_variables, shell_line};
use tokio::process::Command;
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

use crate::checks::findings::Violation;
use crate::judge::Judgement;

/// How much of the end of its log is shown for a run that gave no verdict.
const SHOWN_BYTES: usize = 2_000;

/// One run to be made.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PlannedRun {
    /// Its scenario.
    pub name: String,
    /// Its seed.
    pub seed: u64,
    /// The other words of its command line.
    pub words: Vec<String>,
}

/// Where and how the runs are made.
#[derive(Debug, Clone)]
pub struct SeriesSettings {
    /// The `signpost` binary.
    pub program: PathBuf,
    /// The directory for each run's report and log.
    pub dir: PathBuf,
    /// Each run keeps its data in a directory under this one, or else in a temporary one.
    pub data_dir: Option<PathBuf>,
    /// How many run at the same time.
    pub at_once: usize,
}

/// A run that has ended.
#[derive(Debug, Clone, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct FinishedRun {
    /// Its scenario.
    pub name: String,
    /// Its seed.
    pub seed: u64,
    /// How to run it again.
    pub command: String,
    /// Its report.
    pub report: PathBuf,
    /// How long it took, all in all.
    pub took: Duration,
    /// What was found.
    pub judgement: Judgement,
}

/// What a run prints for programs.
#[derive(Debug, Deserialize)]
struct RunOutput {
    command: String,
    #[serde(flatten)]
    judgement: Judgement,
}

/// Makes all runs, and calls `told` with each as it ends. When the series is stopped, the current runs end early,
/// and those that have not begun are left out.
pub async fn run(
    planned: Vec<PlannedRun>,
    place: &SeriesSettings,
    stop: &CancellationToken,
    told: impl FnMut(&FinishedRun),
) -> Result<Vec<FinishedRun>, Error> {
    std::fs::create_dir_all(&place.dir)?;
    let begun = stream::iter(planned).take_while(|_| ready(!stop.is_cancelled()));
    let finished = begun.map(|planned| one(planned, place, stop)).buffered(place.at_once.max(1));
    finished.inspect_ok(told).try_collect().await
}

async fn one(
    planned: PlannedRun,
    place: &SeriesSettings,
    stop: &CancellationToken,
) -> Result<FinishedRun, Error> {
    let PlannedRun { name, seed, words } = planned;
    let file = |end: &str| place.dir.join(format!("{name}-{seed}.{end}"));
    let (report, log) = (file("html"), file("log"));
    let mut command = Command::new(&place.program);
    command.arg("chaos").args(&words).args(["--seed", &seed.to_string(), "--output", "json"]);
    command.arg("--report").arg(&report).arg(EXIT_WITH_PARENT);
    if let Some(dir) = &place.data_dir {
        command.arg("--data-dir").arg(dir.join(format!("{name}-{seed}")));
    }
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(File::create(&log)?);
    command.kill_on_drop(true);
    remove_own_variables(command.as_std_mut());
    let begun = Instant::now();
    let mut child = command.spawn().map_err(|error| {
        Error::new(format!("{} could not be started: {error}", place.program.display()))
    })?;
    // The run stops when its stdin is closed. After Ctrl-C, a second signal would end it without a verdict.
    let (stdin, stopped) = (child.stdin.take(), stop.clone().cancelled_owned());
    let _stopping = AbortOnDropHandle::new(tokio::spawn(stopped.map(|()| drop(stdin))));
    // Not `output()`, which would take stderr away from the log.
    let output = child.wait_with_output().await?;
    let (command, judgement) = match serde_json::from_slice::<RunOutput>(&output.stdout) {
        Ok(told) => (told.command, told.judgement),
        Err(error) => {
            let said = std::fs::read(&log)?;
            let said = String::from_utf8_lossy(&said[said.len().saturating_sub(SHOWN_BYTES)..]);
            let text = format!("it ended with {} and no verdict ({error}):\n{said}", output.status);
            let doubts = vec![Violation::new("run", text)];
            let command = format!("signpost chaos {} --seed {seed}", shell_line(words));
            (command, Judgement { doubts, ..Judgement::default() })
        }
    };
    Ok(FinishedRun { name, seed, command, report, took: begun.elapsed(), judgement })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::verdict::Verdict;

    #[tokio::test]
    async fn a_run_that_gives_no_verdict_is_no_pass() {
        let dir = tempfile::tempdir().expect("a temporary directory");
        // The shell finds no script named `chaos`, and says so.
        let program = "sh".into();
        let place = SeriesSettings { program, dir: dir.path().into(), data_dir: None, at_once: 2 };
        let planned = |seed| PlannedRun { name: "one".into(), seed, words: vec!["it's $a".into()] };
        let (stop, mut heard) = (CancellationToken::new(), 0);
        let came = run(vec![planned(1), planned(2)], &place, &stop, |_| heard += 1).await;
        let came = came.expect("they were started");
        assert_eq!((came.len(), heard), (2, 2));
        for one in came {
            assert_eq!(one.judgement.verdict, Verdict::Unknown);
            let doubt = &one.judgement.doubts[0].text;
            assert!(doubt.contains("sh: "), "{doubt}");
            assert_eq!(one.command, format!(r"signpost chaos 'it'\''s $a' --seed {}", one.seed));
        }
        stop.cancel();
        let none = run(vec![planned(3)], &place, &stop, |_| ()).await.expect("nothing to start");
        assert!(none.is_empty());
    }
}
