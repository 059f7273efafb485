//! `signpost chaos`: parses what is wanted, enters namespaces, shows how far the run is, prints the
//! verdict and writes the report. The run itself is the crate `signpost-chaos`'s.

mod live;
mod series;

use std::fs::File;
use std::io::{BufWriter, Write as _};
use std::path::Path;

use serde::Serialize;
use signpost_chaos::access::AccessChoice;
use signpost_chaos::faults::kind::{FaultKind, MessageRunKind};
use signpost_chaos::judge::{Judgement, judge};
use signpost_chaos::network::{self, namespaces};
use signpost_chaos::observe::{self, observe};
use signpost_chaos::run::Run;
use signpost_chaos::scenario::{BUILT_IN, RunRequest, Scenario};
use signpost_chaos::summary::{line, quantile, removal_times};
use signpost_chaos::verdict::Verdict;
use signpost_chaos::workload::settings::ReplicaDialer;
use signpost_chaos::{messages, report, runner};
use tokio_util::sync::CancellationToken;

use self::live::with_progress;
use crate::cli::chaos::ChaosArgs;
use crate::cli::cluster_access::dialer;
use crate::failure::{FAILED, Failure, OK, UNKNOWN};
use crate::local::data_dir::DataDir;
use crate::output::{self, Format};
use crate::stop;
use crate::units::readable_duration;

pub(crate) async fn run(options: &ChaosArgs, format: Format) -> Result<u8, Failure> {
    if let [addresses, handled] = &options.as_consumer[..] {
        let stop = stop::on_signals_or_stdin(options.exit_on_stdin_close)?;
        messages::consumer::work(addresses, handled.as_ref(), stop).await?;
        return Ok(OK);
    }
    if options.seeds.is_some() || options.scenario.as_deref() == Some(series::ALL) {
        return series::run_all(options, format).await;
    }
    let scenario = scenario(options)?;
    let seed = options.seed.unwrap_or_else(|| u64::from(uuid::Uuid::new_v4().as_fields().0));
    let stop = stop::on_signals()?;
    if options.observe.is_empty()
        && !options.inside_namespaces
        && scenario.network != network::NetworkKind::Proxies
        && let Some(words) = namespaces::enter().await
    {
        return inside(&words).await;
    }
    if !options.observe.is_empty() {
        let (urls, access) = (options.observe.clone(), &options.observer);
        let dial =
            access.tls.load().and_then(|keys| dialer(keys, &urls)).map_err(Failure::usage)?;
        let dialer = ReplicaDialer { dial, token: access.token().map_err(Failure::usage)? };
        let request = observe::ObserveRequest { urls, dialer, scenario, seed };
        let duration = request.scenario.duration();
        let made = with_progress(duration, async |live| observe(request, live, stop).await).await;
        return finish(options, format, &judged(options, made?)?);
    }
    let mut dir = DataDir::new(options.data_dir.as_deref(), "chaos")?;
    output::complain(format!("seed {seed}; data and logs in {}", dir.path.display()));
    let (program, inside) = (std::env::current_exe()?, options.inside_namespaces);
    let request = RunRequest { scenario, seed, program, dir: dir.path.clone(), inside };
    let finished = break_one(options, request, stop).await;
    if !finished.as_ref().is_ok_and(|finished| finished.judgement.verdict == Verdict::Pass) {
        dir.keep();
        output::complain(format!("data, journals and logs are kept in {}", dir.path.display()));
    }
    finish(options, format, &finished?)
}

/// Starts a cluster, breaks it, and judges.
async fn break_one(
    options: &ChaosArgs,
    request: RunRequest,
    stop: CancellationToken,
) -> Result<Finished, Failure> {
    if let Some(kind) = MessageRunKind::of(&request.scenario.faults) {
        let made = messages::run(kind, request, |fault| output::complain(fault), stop).await?;
        let judgement = messages::judge::judge(&made);
        write_history(options, &made.history)?;
        let command = command_of(options, made.seed, &made.scenario);
        let page = report::messages(&made, &judgement, &command);
        let (seed, network) = (made.seed, made.network);
        return Ok(Finished { seed, command, network, judgement, page, left_out: Vec::new() });
    }
    let duration = request.scenario.duration();
    let made = with_progress(duration, async |live| runner::run(request, live, stop).await).await;
    judged(options, made?)
}

/// A run that has been judged, as it is printed for programs.
#[derive(Debug, Serialize)]
struct Finished {
    seed: u64,
    command: String,
    network: String,
    #[serde(flatten)]
    judgement: Judgement,
    /// The report.
    #[serde(skip)]
    page: String,
    #[serde(skip)]
    left_out: Vec<(FaultKind, String)>,
}

/// Judges a run of the name service.
fn judged(options: &ChaosArgs, made: Run) -> Result<Finished, Failure> {
    let judgement = judge(&made);
    write_history(options, &made.evidence.operations)?;
    let command = command_of(options, made.seed, &made.scenario);
    let page = report::page(&made, &judgement, &command);
    let Run { seed, network, left_out, .. } = made;
    Ok(Finished { seed, command, network, judgement, page, left_out })
}

/// Writes the report, and prints the verdict.
fn finish(options: &ChaosArgs, format: Format, finished: &Finished) -> Result<u8, Failure> {
    std::fs::write(&options.report, &finished.page)?;
    output::answer(format, finished, || for_people(finished, &options.report))?;
    Ok(exit_code(finished.judgement.verdict))
}

fn exit_code(verdict: Verdict) -> u8 {
    match verdict {
        Verdict::Pass => OK,
        Verdict::Violation => FAILED,
        Verdict::Unknown => UNKNOWN,
    }
}

fn in_words(verdict: Verdict) -> String {
    format!("{}: {}", verdict.to_string().to_uppercase(), verdict.meaning())
}

fn scenario(options: &ChaosArgs) -> Result<Scenario, Failure> {
    let mut scenario = match &options.scenario {
        None => Scenario::default(),
        Some(name) => {
            named(name).map_err(|why| Failure::usage(format!("scenario {name}: {why}")))?
        }
    };
    if let Some(duration) = options.duration {
        scenario.duration_s = duration.as_secs();
    }
    if !options.faults.is_empty() {
        scenario.faults.clone_from(&options.faults);
    }
    if let (Some(kind), None) = (MessageRunKind::of(&scenario.faults), &options.scenario) {
        // One producer learns of new routes at once, and the other one polls.
        (scenario.name, scenario.producers) = (kind.name().to_owned(), 2);
    }
    scenario.access = match options.access.as_deref() {
        Some("open") => AccessChoice::Open,
        Some(_) => AccessChoice::Enforced,
        None => scenario.access,
    };
    scenario.replicas = options.replicas.unwrap_or(scenario.replicas);
    scenario.brokers = options.brokers.unwrap_or(scenario.brokers);
    scenario.producers = match options.producers {
        Some(producers) => producers,
        // Without brokers there is nobody to send to.
        None if scenario.brokers == 0 => 0,
        None => scenario.producers,
    };
    scenario.check().map_err(Failure::usage)?;
    Ok(scenario)
}

/// The scenario that comes with the program under this name, or else the one in this file.
fn named(name: &str) -> Result<Scenario, String> {
    if let Some(built_in) = Scenario::built_in(name) {
        return built_in;
    }
    if !Path::new(name).is_file() {
        let known: Vec<&str> = BUILT_IN.iter().map(|(name, _)| *name).collect();
        return Err(format!(
            "there is no such file, and no scenario of this name: there are {}, and all, which is each but soak in turn",
            known.join(", ")
        ));
    }
    Scenario::read(&std::fs::read_to_string(name).map_err(|error| error.to_string())?)
}

/// The same command again, inside namespaces; answers its exit code.
async fn inside(words: &[String]) -> Result<u8, Failure> {
    let mut command = tokio::process::Command::new(&words[0]);
    command.args(&words[1..]).arg(std::env::current_exe()?);
    command.args(std::env::args_os().skip(1)).arg("--inside-namespaces");
    // Ctrl-C at the terminal reaches both: the one inside stops in order, this one waits for it.
    let status = command.status().await?;
    let code = status.code().and_then(|code| u8::try_from(code).ok());
    Ok(code.unwrap_or(FAILED))
}

/// How to run the same again.
fn command_of(options: &ChaosArgs, seed: u64, scenario: &Scenario) -> String {
    let mut command = vec!["signpost chaos".to_owned(), format!("--seed {seed}")];
    if !options.observe.is_empty() {
        command.push(format!("--observe {}", options.observe.join(",")));
        command.extend(options.observer.words());
    }
    if options.scenario.is_none() && options.duration.is_none() {
        command.push(format!("--duration {}s", scenario.duration_s));
    }
    command.extend(words(options));
    command.join(" ")
}

/// The options that say what a run consists of, as they were given.
fn words(options: &ChaosArgs) -> Vec<String> {
    let duration = options.duration.map(|duration| format!("{}s", duration.as_secs()));
    let number = |given: Option<u64>| given.map(|number| number.to_string());
    let given = [
        ("--scenario", options.scenario.clone()),
        ("--duration", duration),
        ("--replicas", number(options.replicas)),
        ("--brokers", number(options.brokers)),
        ("--producers", number(options.producers)),
        ("--access", options.access.clone()),
        ("--faults", Some(options.faults.join(",")).filter(|faults| !faults.is_empty())),
    ];
    let given = given.into_iter().filter_map(|(name, value)| Some([name.to_owned(), value?]));
    given.flatten().collect()
}

/// Writes what clients did and were told, if that is asked for.
fn write_history(options: &ChaosArgs, history: &[impl Serialize]) -> Result<(), Failure> {
    let Some(path) = &options.history else { return Ok(()) };
    let mut file = BufWriter::new(File::create(path)?);
    for operation in history {
        serde_json::to_writer(&mut file, operation).map_err(Failure::failed)?;
        file.write_all(b"\n")?;
    }
    Ok(file.flush()?)
}

fn for_people(finished: &Finished, report: &Path) -> String {
    use std::fmt::Write as _;
    let Finished { command, network, judgement, left_out, .. } = finished;
    let mut text = String::new();
    // Writing to a string does not fail.
    for (what, count) in &judgement.coverage.0 {
        let _ = writeln!(text, "  {count:>8}  {what}");
    }
    for (kind, why) in left_out {
        let _ = writeln!(text, "  left out: {kind}: {why}");
    }
    let took = |percent| quantile(&judgement.failovers, percent).map(readable_duration);
    if let (Some(middle), Some(longest)) = (took(50), took(100)) {
        let count = judgement.failovers.len();
        let _ = writeln!(
            text,
            "the leader was taken away {count} times; the next write went through after {middle} \
             (median), {longest} at most"
        );
    }
    text += &removal_times(&judgement.removal_times);
    let _ = writeln!(text, "network: {network}");
    for claim in &judgement.claims {
        let _ = writeln!(text, "claim {:>2}: {}", claim.number, line(claim));
    }
    for violation in &judgement.violations {
        let _ = writeln!(text, "VIOLATION ({}): {}", violation.check, violation.text);
    }
    for doubt in &judgement.doubts {
        let _ = writeln!(text, "not enough is known ({}): {}", doubt.check, doubt.text);
    }
    let verdict = in_words(judgement.verdict);
    let _ = writeln!(text, "{verdict}\nreport: {}\nagain:  {command}", report.display());
    text
}
