//! `signpost chaos --seeds`: many runs, each in a process of its own, and one summary.

use signpost_chaos::series::{FinishedRun, PlannedRun, SeriesSettings, run};
use signpost_chaos::summary::Summary;
use signpost_chaos::{report, scenario};

use super::{exit_code, words};
use crate::cli::chaos::ChaosArgs;
use crate::failure::Failure;
use crate::output::{self, Format};
use crate::stop;

/// The name that stands for every built-in scenario in turn.
pub(super) const ALL: &str = "all";

pub(super) async fn run_all(options: &ChaosArgs, format: Format) -> Result<u8, Failure> {
    let planned = plan(options)?;
    let stop = stop::on_signals()?;
    let place = SeriesSettings {
        program: std::env::current_exe()?,
        dir: options.report.with_extension("runs"),
        at_once: options.at_once,
    };
    let (count, mut done) = (planned.len(), 0);
    output::complain(format!("{count} runs; their reports and logs in {}", place.dir.display()));
    let told = |came: &FinishedRun| {
        done += 1;
        let faults = came.judgement.coverage.get("faults");
        output::complain(format!(
            "{done} of {count}: {}, seed {}: {}, {faults} faults",
            came.name, came.seed, came.judgement.verdict
        ));
    };
    let came = run(planned, &place, &stop, told).await?;
    let summary = Summary::new(came, &[]);
    std::fs::write(&options.report, report::summary(&summary, &command()))?;
    let report = options.report.display();
    output::answer(format, &summary, || {
        format!("{}\n{}: {report}\n", summary.text(), super::in_words(summary.verdict))
    })?;
    Ok(exit_code(summary.verdict))
}

fn plan(options: &ChaosArgs) -> Result<Vec<PlannedRun>, Failure> {
    let names: Vec<String> = match options.scenario.as_deref() {
        Some(ALL) => scenario::short().map(str::to_owned).collect(),
        Some(name) => vec![name.to_owned()],
        None => vec![String::new()],
    };
    let seeds = options.seeds.unwrap_or((1, names.len() as u64));
    let planned = (seeds.0..=seeds.1).map(|seed| -> Result<PlannedRun, Failure> {
        // Whichever seeds are asked for, one seed is always of one scenario.
        let name = &names[(seed % names.len() as u64) as usize];
        let one = ChaosArgs {
            scenario: Some(name.clone()).filter(|name| !name.is_empty()),
            ..options.clone()
        };
        // So that what makes no sense is refused here, once.
        let scenario = super::scenario(&one)?;
        Ok(PlannedRun { name: scenario.name, seed, words: words(&one) })
    });
    planned.collect()
}

/// This command, as it was given.
fn command() -> String {
    let given = std::env::args_os().skip(1).map(|word| word.to_string_lossy().into_owned());
    format!("signpost {}", given.collect::<Vec<_>>().join(" "))
}
