//! Where options come from: the command line wins over the environment, which wins over the file
//! of `--config`, which wins over the defaults.
//!
//! clap knows flags, environment and defaults, in that order; the file joins by becoming the
//! defaults. So an option has one name, one parser and one help text wherever it is given. clap ends
//! at the first value that it refuses; leaving that one out and asking again finds the others.

use std::collections::BTreeSet;
use std::ffi::{OsStr, OsString};
use std::path::{Path, PathBuf};

use clap::parser::ValueSource;
use clap::{Arg, ArgMatches, Command, CommandFactory as _, FromArgMatches as _};
use serde::Serialize;

use self::environment::{is_flag_only, with_environment};
use self::file::{FileSettings, SERVICES, Setting, in_file};
use self::refused::{Attempt, missing, sentence, with_place};
use crate::cli::Cli;
use crate::logging::LogFormat;
use crate::text;

mod environment;
mod file;
mod refused;

pub(crate) use self::environment::doubtful_variables;
pub(crate) use self::refused::{Refused, Source};

/// No configuration file is larger.
const FILE_BYTES_MAX: u64 = 1024 * 1024;

/// The command that checks files.
const CONFIG_COMMAND: &str = "config";

/// Their variables are judged by that command, with all others of the service that it checks.
const LOG_OPTIONS: [&str; 2] = ["log", "log-format"];

/// Everything that was given, understood.
#[derive(Debug)]
pub(crate) struct Settings {
    pub(crate) cli: Cli,
    /// The options of the command that runs, and of all commands, with what holds.
    pub(crate) values: Vec<OptionValue>,
}

/// What holds for one option.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub(crate) struct OptionValue {
    pub(crate) option: String,
    pub(crate) value: String,
    pub(crate) from: Source,
}

/// Reads the command line, the environment and the file.
pub(crate) fn read(args: &[OsString]) -> Result<Settings, Refused> {
    read_without(args, &BTreeSet::new())
}

/// The same without what the file says of these options.
pub(crate) fn read_without(
    args: &[OsString],
    left_out: &BTreeSet<String>,
) -> Result<Settings, Refused> {
    let tree = with_environment(Cli::command(), &BTreeSet::new());
    let Chosen { command_path, file } = choose(&tree, args)?;
    let found = match (&file, command_path.first()) {
        // It looks at files that are others' configurations.
        (Some(path), Some(run)) if run != CONFIG_COMMAND => {
            let found =
                text::read(path, FILE_BYTES_MAX).and_then(|text| file::read(&tree, run, &text));
            found.map_err(|why| Refused::from(vec![in_file(path, &why)]))?
        }
        _ => FileSettings::default(),
    };
    let problems = found.problems.iter().filter_map(|why| Some(in_file(file.as_ref()?, why)));
    let mut settings = found.settings;
    for setting in &mut settings {
        setting.is_refused = left_out.contains(&setting.option);
    }
    let mut attempt = Attempt {
        problems: problems.collect(),
        settings,
        args: args.to_vec(),
        refused: match command_path.first() {
            Some(run) if run == CONFIG_COMMAND => LOG_OPTIONS.map(str::to_owned).into(),
            _ => BTreeSet::new(),
        },
    };
    // With clap's advice, for the case that nothing else is wrong.
    let mut of_command_line = None;
    loop {
        let error = match attempt.matches() {
            Ok(matches) if attempt.problems.is_empty() => {
                let values = values_of(&matches, &command_path, &attempt.settings);
                let cli = Cli::from_arg_matches_mut(&mut matches.clone())?;
                return Ok(Settings { cli, values });
            }
            Ok(_) => {
                let alone = of_command_line.filter(|_| attempt.problems.len() == 1);
                return Err(alone.map_or_else(|| attempt.problems.into(), Refused::from));
            }
            Err(error) => with_place(error),
        };
        match attempt.leave_out(&error, &command_path, file.as_deref()) {
            Some(Source::CommandLine) => of_command_line = Some(error),
            Some(_) => {}
            None if attempt.problems.is_empty() => return Err(error.into()),
            None => {
                attempt.problems.push(sentence(&error));
                return Err(Refused { missing: missing(&error), ..attempt.problems.into() });
            }
        }
    }
}

/// How the log of a service looks whose options were refused, as far as that can be told; None: it is
/// no service.
pub(crate) fn log_format(args: &[OsString]) -> Option<LogFormat> {
    let tree = with_environment(Cli::command(), &BTreeSet::new());
    let Chosen { command_path, file } = choose(&tree, args).ok()?;
    let run = command_path.first().filter(|run| SERVICES.contains(&run.as_str()))?;
    let text = file.and_then(|path| text::read(&path, FILE_BYTES_MAX).ok()).unwrap_or_default();
    let found = file::read(&tree, run, &text).unwrap_or_default();
    let of_format = found.settings.iter().filter(|setting| setting.option == "log-format");
    let tree = of_format.fold(tree, |tree, setting| setting.apply(tree));
    let matches = forgiving(tree, "log_format").try_get_matches_from(args).ok()?;
    let format = matches.try_get_one::<LogFormat>("log_format").ok().flatten();
    Some(format.copied().unwrap_or(LogFormat::Text))
}

/// The services that a file speaks of.
pub(crate) fn services_in(path: &Path) -> Result<Vec<&'static str>, String> {
    let services =
        text::read(path, FILE_BYTES_MAX).and_then(|text| file::services(&Cli::command(), &text));
    services.map_err(|why| in_file(path, &why))
}

/// What must be known before the file can be read.
struct Chosen {
    /// The subcommand's name, and its subcommand's.
    command_path: Vec<String>,
    file: Option<PathBuf>,
}

/// A first look at the command line that forgives everything but `--help` and `--version`.
fn choose(tree: &Command, args: &[OsString]) -> Result<Chosen, clap::Error> {
    let matches =
        forgiving(tree.clone(), "config").try_get_matches_from(args).map_err(|error| {
            // Its help does not name the values that an option takes.
            match tree.clone().try_get_matches_from(args) {
                Err(full) if full.kind() == error.kind() => full,
                _ => error,
            }
        })?;
    let mut file: Option<PathBuf> = matches.try_get_one("config").ok().flatten().cloned();
    let mut command_path = Vec::new();
    let mut level = &matches;
    while let Some((name, next)) = level.subcommand() {
        command_path.push(name.to_owned());
        if let Ok(Some(path)) = next.try_get_one::<PathBuf>("config") {
            file = Some(path.clone());
        }
        level = next;
    }
    Ok(Chosen { command_path, file })
}

/// The same commands, which take any value for all options but one.
fn forgiving(command: Command, judged: &str) -> Command {
    let any = |arg: Arg| match arg.get_id() == judged || !arg.get_action().takes_values() {
        true => arg,
        false => arg.value_parser(clap::value_parser!(OsString)),
    };
    let command = command.ignore_errors(true).mut_args(any);
    command.mut_subcommands(|command| forgiving(command, judged))
}

/// The options that hold for a command, in the order of its help.
fn values_of(
    matches: &ArgMatches,
    command_path: &[String],
    settings: &[Setting],
) -> Vec<OptionValue> {
    let tree = Cli::command();
    let (mut command, mut level, mut args) = (&tree, matches, Vec::new());
    while let Some((name, below)) = level.subcommand()
        && let Some(next) = command.find_subcommand(name)
    {
        (command, level) = (next, below);
        args.extend(command.get_opts());
    }
    args.extend(tree.get_opts());
    let mut values = Vec::new();
    for arg in args.into_iter().filter(|arg| !is_flag_only(arg)) {
        let (id, Some(option)) = (arg.get_id().as_str(), arg.get_long()) else { continue };
        let Ok(Some(raw)) = level.try_get_raw(id) else { continue };
        let raw: Vec<_> = raw.map(OsStr::to_string_lossy).collect();
        let from = match level.value_source(id) {
            Some(ValueSource::CommandLine) => Source::CommandLine,
            Some(ValueSource::EnvVariable) => Source::Environment,
            _ if settings.iter().any(|set| set.sets(option, command_path)) => Source::File,
            _ => Source::Default,
        };
        values.push(OptionValue { option: option.to_owned(), value: raw.join(","), from });
    }
    values
}

#[cfg(test)]
mod tests;
