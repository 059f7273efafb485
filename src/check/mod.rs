//! `signpost config check`: would a service start with this file, and with what?
//!
//! The options are read by [`settings`], and judged by the functions that turn them into the services'
//! configurations: those that a start calls. [`surroundings`] looks at addresses, directories and names.

mod surroundings;

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::fmt;
use std::os::unix::fs::FileTypeExt as _;
use std::path::{Path, PathBuf};

use clap::error::ErrorKind;
use clap::{Args, Subcommand, ValueEnum};
use serde::Serialize;

use crate::cli::Command;
use crate::failure::{Failure, OK, USAGE};
use crate::output::{self, Format, Table};
use crate::serve;
use crate::settings::{self, OptionValue, Settings, Source};

/// Options that differ between processes which share a file, each with a harmless placeholder. The systemd units
/// in `deploy/` give them on the command line.
const BY_UNIT: [(&str, &str); 3] =
    [("node-id", "1"), ("name", "broker"), ("data-dir", "/the/command/line/says")];

/// Checks configuration files
#[derive(Debug, Subcommand)]
pub(crate) enum ConfigAction {
    Check(ConfigCheck),
}

/// Says whether services would start with a configuration file, and what they would run with
///
/// Reads the file, the environment and further options as the services do, and reports what is wrong,
/// several problems at once where it can. Then it checks what would fail later during a start: the data
/// directory and host names. It starts nothing, writes nothing and connects to nothing. Options that
/// the systemd units add (--node-id, --name, --data-dir) may be missing.
///
/// Exit codes: 0 the file would be accepted, 64 it would not.
#[derive(Debug, Args)]
pub(crate) struct ConfigCheck {
    /// The file [default: that of --config]
    file: Option<PathBuf>,
    /// Check the file for this service only [default: all services that the file configures]
    #[arg(long, value_enum, value_name = "SERVICE")]
    service: Option<Service>,
    /// Further options of the service, as on its command line: -- --node-id 1
    #[arg(last = true, value_name = "OPTIONS")]
    options: Vec<OsString>,
}

/// What may be configured.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum Service {
    /// A replica of the name service
    Namesrv,
    /// A broker
    Broker,
}

/// The result of the check. It is also the JSON output.
#[derive(Debug, Serialize)]
struct CheckReport {
    /// All services would start.
    ok: bool,
    file: String,
    services: Vec<Verdict>,
}

#[derive(Debug, Default, Serialize)]
#[serde(rename_all = "camelCase")]
struct Verdict {
    service: &'static str,
    ok: bool,
    /// Why it would not start.
    problems: Vec<String>,
    /// Findings that may be intended, or may not apply where and when the service starts.
    warnings: Vec<String>,
    /// Options that the command line must add.
    left_open: Vec<String>,
    /// What it would run with.
    options: Vec<OptionValue>,
}

impl Verdict {
    fn is_open(&self, option: &str) -> bool {
        self.left_open.iter().any(|open| open == option)
    }
}

pub(crate) async fn run(
    action: &ConfigAction,
    config: Option<&Path>,
    format: Format,
) -> Result<u8, Failure> {
    let ConfigAction::Check(check) = action;
    let file = check.file.as_deref().or(config);
    let file = file.ok_or_else(|| Failure::usage("name the file: signpost config check FILE"))?;
    if std::fs::metadata(file).is_ok_and(|found| found.file_type().is_fifo()) {
        let file = file.display();
        return Err(Failure::usage(format!(
            "{file} is a pipe, and the check reads a file more than once: save it first"
        )));
    }
    let services = match check.service {
        Some(Service::Namesrv) => vec!["namesrv"],
        Some(Service::Broker) => vec!["broker"],
        None => settings::services_in(file).map_err(Failure::usage)?,
    };
    let (mut verdicts, is_shared) = (Vec::new(), services.len() > 1);
    for service in services {
        let mut args = ["signpost", service, "--config"].map(OsString::from).to_vec();
        args.push(file.into());
        args.extend(check.options.iter().cloned());
        let mut verdict = judge(service, args).await;
        if !verdict.ok && is_shared && !check.options.is_empty() {
            let advice = "the options after -- were given to each service of the file; choose one with --service";
            verdict.warnings.push(advice.to_owned());
        }
        verdicts.push(verdict);
    }
    let ok = verdicts.iter().all(|verdict| verdict.ok);
    let report = CheckReport { ok, file: file.display().to_string(), services: verdicts };
    output::answer(format, &report, || report.to_string())?;
    Ok(if ok { OK } else { USAGE })
}

/// Reads options as the service would, and again without those that were refused, until nothing more
/// is found.
async fn judge(service: &'static str, mut args: Vec<OsString>) -> Verdict {
    let warnings = settings::doubtful_variables(std::env::vars_os());
    let mut found = Verdict { service, warnings, ..Verdict::default() };
    let (mut refused, mut options) = (BTreeSet::new(), None);
    loop {
        match settings::read_without(&args, &refused) {
            Ok(Settings { mut cli, values, warnings }) => {
                if options.is_none() {
                    options = Some(values.clone());
                    found.warnings.extend(warnings);
                }
                let Some(problem) = problem_of(&mut cli.command, &mut found).await else {
                    surroundings::look(&mut cli.command, &mut found).await;
                    break;
                };
                // A problem begins with the option's name.
                let option = problem.split([' ', ':']).next().unwrap_or_default().trim_matches('`');
                // A port lacks its certificate only because this check has left the wrong files out.
                let lacks_files = refused.iter().any(|name: &String| name.starts_with("tls-"));
                // A problem with an option that was left out is about its default, which the file does not have.
                if !(refused.contains(option) || lacks_files && option.ends_with("-tls")) {
                    found.problems.push(problem.clone());
                }
                let is_in_file =
                    |one: &OptionValue| one.option == option && one.from == Source::File;
                if !values.iter().any(is_in_file) || !refused.insert(option.to_owned()) {
                    break;
                }
            }
            Err(error) => {
                let mut open = BY_UNIT.to_vec();
                open.retain(|(name, _)| error.missing.iter().any(|missing| missing == name));
                if open.is_empty() {
                    // An option that must be given is not missing if its value was left out as wrong.
                    let is_missing = error.error.kind() == ErrorKind::MissingRequiredArgument;
                    if refused.is_empty() || !is_missing {
                        found.problems.extend(error.problems);
                    }
                    break;
                }
                for (name, value) in open {
                    args.push(format!("--{name}={value}").into());
                    found.left_open.push(name.to_owned());
                }
            }
        }
    }
    let mut options = options.unwrap_or_default();
    options.retain(|value| !found.is_open(&value.option));
    Verdict { ok: found.problems.is_empty(), options, ..found }
}

/// Why the service itself would refuse its options. `None` means that it would accept them.
async fn problem_of(command: &mut Command, found: &mut Verdict) -> Option<String> {
    match command {
        Command::Namesrv(options) => {
            // A replica that was added later may have a file without peers.
            let ids = match found.is_open("node-id") && !options.peers.is_empty() {
                true => options.peers.iter().map(|peer| peer.id).collect(),
                false => vec![options.node_id],
            };
            ids.into_iter().find_map(|id| {
                options.node_id = id;
                serve::replica_config::check(options).err()
            })
        }
        Command::Broker(options) => {
            let mut config = serve::broker::prepare(options).await;
            // A host name that does not resolve here may resolve where the broker starts, so that is only a warning.
            if let Some(why) = config.as_ref().err().filter(|why| why.code != USAGE) {
                if !found.warnings.contains(&why.message) {
                    found.warnings.push(why.message.clone());
                }
                // Any host will do: only the other options are still to be checked.
                options.config.advertise = Some("localhost:0".to_owned());
                config = serve::broker::prepare(options).await;
                options.config.advertise = None;
            } else {
                found
                    .warnings
                    .extend(config.iter().flat_map(serve::broker::Prepared::certificate_doubts));
            }
            config.err().map(|why| why.message)
        }
        _ => None,
    }
}

impl fmt::Display for CheckReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for Verdict { service, ok, problems, warnings, left_open, options } in &self.services {
            let not = if *ok { "" } else { "not " };
            write!(f, "{service} would {not}start with {}", self.file)?;
            if !left_open.is_empty() {
                write!(f, " and --{} on its command line", left_open.join(", --"))?;
            }
            writeln!(f)?;
            for problem in problems {
                writeln!(f, "  wrong: {}", problem.replace('\n', "\n    "))?;
            }
            for warning in warnings {
                writeln!(f, "  doubtful: {warning}")?;
            }
            let mut table = Table::new(["OPTION", "VALUE", "FROM"]);
            for OptionValue { option, value, from } in options {
                table.row([option, value, from]);
            }
            if !options.is_empty() {
                writeln!(f, "\n{table}")?;
            }
        }
        Ok(())
    }
}
