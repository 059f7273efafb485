//! Where options come from: the command line wins over the environment, which wins over the file
//! of `--config`, which wins over the defaults.
//!
//! clap knows flags, environment and defaults, in that order; the file's values are given to it as
//! defaults. So an option has one name, one parser and one help text wherever it is given. clap stops
//! at the first value that it refuses, so that value is left out and parsing is repeated to find the others.

use std::collections::BTreeSet;
use std::ffi::{OsStr, OsString};
use std::iter::successors;
use std::path::PathBuf;

use clap::builder::{FalseyValueParser, Resettable};
use clap::parser::ValueSource;
use clap::{Arg, ArgMatches, Command, CommandFactory as _, FromArgMatches as _};
use serde::Serialize;

use self::environment::{is_flag_only, with_environment};
use self::file::{SERVICES, Setting, in_file};
use self::refused::{missing, sentence, with_place};
use crate::cli::Cli;
use crate::logging::LogFormat;

mod environment;
mod file;
mod mistakes;
mod refused;

pub(crate) use self::environment::doubtful_variables;
pub(crate) use self::file::services_in;
pub(crate) use self::refused::Refused;

/// The command that checks files.
const CONFIG_COMMAND: &str = "config";

/// `config check` ignores these options' variables at its own start, and checks them with the service's other variables.
const LOG_OPTIONS: [&str; 2] = ["log", "log-format"];

/// The parsed command line, environment and file.
#[derive(Debug)]
pub(crate) struct Settings {
    pub(crate) cli: Cli,
    /// The effective value and the source of each option of this command, and of each global option.
    pub(crate) values: Vec<OptionValue>,
    /// What is probably a mistake, such as conflicting options in the file. It is no error, because the first release ran with it.
    pub(crate) warnings: Vec<String>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub(crate) struct OptionValue {
    pub(crate) option: String,
    pub(crate) value: String,
    pub(crate) from: Source,
}

/// Who has set an option.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, derive_more::Display)]
#[display(rename_all = "lowercase")]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Source {
    Default,
    File,
    Environment,
    #[display("command line")]
    CommandLine,
}

/// Reads the command line, the environment and the file.
pub(crate) fn read(args: &[OsString]) -> Result<Settings, Refused> {
    read_without(args, &BTreeSet::new())
}

/// Like [`read`], but ignores what the file and the environment set for the options in `left_out`.
pub(crate) fn read_without(
    args: &[OsString],
    left_out: &BTreeSet<String>,
) -> Result<Settings, Refused> {
    if let Some(why) = mistakes::pem_as_argument(args) {
        return Err(vec![why].into());
    }
    let mut attempt = Attempt::new(args)?;
    attempt.refused.extend(left_out.iter().cloned());
    if attempt.command_path.first().is_some_and(|run| run == CONFIG_COMMAND) {
        // Its file is the configuration of another command.
        attempt.refused.extend(LOG_OPTIONS.map(str::to_owned));
    } else {
        attempt.read_file().map_err(|why| vec![why])?;
    }
    // clap's own error about the command line. It includes clap's advice, and is returned if nothing else is wrong.
    let mut of_command_line = None;
    loop {
        let error = match attempt.tree().try_get_matches_from(&attempt.args) {
            Ok(matches) if attempt.problems.is_empty() => return attempt.finish(&matches),
            Ok(_) => {
                let alone = of_command_line.filter(|_| attempt.problems.len() == 1);
                return Err(alone.map_or_else(|| attempt.problems.into(), Refused::from));
            }
            Err(error) => with_place(error),
        };
        match attempt.leave_out(&error) {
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

/// The log format of a service whose options were refused, as far as it is known. `None` means that the command is no
/// service.
pub(crate) fn log_format(args: &[OsString]) -> Option<LogFormat> {
    let mut attempt = Attempt::new(args).ok()?;
    attempt.command_path.first().filter(|run| SERVICES.contains(&run.as_str()))?;
    // A file that cannot be read sets no format.
    let _ = attempt.read_file();
    attempt.settings.retain(|setting| setting.option == "log-format");
    let matches = forgiving(attempt.tree(), "log_format").try_get_matches_from(args).ok()?;
    let format = matches.try_get_one::<LogFormat>("log_format").ok().flatten();
    Some(format.copied().unwrap_or(LogFormat::Text))
}

/// The state of parsing: the options that have not been refused yet, and the problems so far.
#[derive(Default)]
struct Attempt {
    args: Vec<OsString>,
    /// The subcommand's name, and its subcommand's.
    command_path: Vec<String>,
    /// What the command line and the environment set, unchecked.
    given: ArgMatches,
    file: Option<PathBuf>,
    /// What the file sets.
    settings: Vec<Setting>,
    /// Options for which neither the file nor the environment counts, and which may be missing.
    refused: BTreeSet<String>,
    problems: Vec<String>,
}

impl Attempt {
    /// Finds the command and its file. This first pass ignores all errors, and stops only for `--help` and `--version`.
    fn new(args: &[OsString]) -> Result<Self, clap::Error> {
        let tree = with_environment(Cli::command(), &BTreeSet::new());
        let matches = forgiving(tree.clone(), "config").try_get_matches_from(args);
        // The forgiving commands' help does not name the values that an option takes.
        let matches = matches.map_err(|error| match tree.clone().try_get_matches_from(args) {
            Err(full) if full.kind() == error.kind() => full,
            _ => error,
        })?;
        let commands = successors(matches.subcommand(), |(_, below)| below.subcommand());
        let command_path = commands.map(|(name, _)| name.to_owned()).collect();
        let file = matches.try_get_one("config").ok().flatten().cloned();
        let mut refused = overruled(&tree, &matches);
        refused.extend(global_flags(&tree, &matches));
        // Without a broker, `drain` lists the drains. The settings for new drains do not apply to that.
        if matches.subcommand_matches("drain").is_some_and(|drain| !drain.contains_id("broker")) {
            refused.extend(["for", "reason"].map(str::to_owned));
        }
        Ok(Self {
            args: args.to_vec(),
            command_path,
            given: matches,
            file,
            refused,
            ..Self::default()
        })
    }

    fn read_file(&mut self) -> Result<(), String> {
        let (Some(path), [_, ..]) = (&self.file, &self.command_path[..]) else { return Ok(()) };
        for found in file::read(path, &self.command_path)? {
            match found {
                Ok(setting) => self.settings.push(setting),
                Err(why) => self.problems.push(in_file(path, &why)),
            }
        }
        Ok(())
    }

    /// All commands, with the values of the environment and of the file.
    fn tree(&self) -> Command {
        let tree = with_environment(Cli::command(), &self.refused);
        let tree = without_conflicts_if_off(tree, &self.given);
        self.settings.iter().fold(tree, |tree, one| one.apply(tree, &one.commands, &self.refused))
    }

    /// Where the file sets this option for the command that runs.
    fn setting(&self, option: &str) -> Option<&Setting> {
        let mut settings = self.settings.iter();
        settings.rfind(|one| one.option == option && self.command_path.starts_with(&one.commands))
    }

    /// Builds the settings. Their options are in the order of the command's help.
    fn finish(&self, matches: &ArgMatches) -> Result<Settings, Refused> {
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
                _ if self.setting(option).is_some() && !self.refused.contains(option) => {
                    Source::File
                }
                _ => Source::Default,
            };
            values.push(OptionValue { option: option.to_owned(), value: raw.join(","), from });
        }
        let secrets: Vec<String> = values.iter().filter_map(mistakes::content_for_name).collect();
        if !secrets.is_empty() {
            return Err(secrets.into());
        }
        // A tag that is set for `produce` must not make `consume --group` skip the group's other messages.
        let tag = values.iter().find(|of| of.option == "tag" && of.value != "*");
        let has_tag = tag.is_some_and(|tag| tag.from != Source::CommandLine);
        if has_tag && level.try_contains_id("consumer_group").unwrap_or(false) {
            let why = "the environment or the file sets a tag; with --group, give --tag on the command line ('*' for all)";
            return Err(vec![why.to_owned()].into());
        }
        let file_sets = |arg: &Arg| {
            let one = values.iter().find(|one| Some(&*one.option) == arg.get_long())?;
            (one.from == Source::File && !is_off(level, arg)).then_some(&one.option)
        };
        let conflicts = conflicting(command).filter_map(|(a, b)| {
            let (a, b) = (file_sets(a)?, file_sets(b)?);
            Some(in_file(self.file.as_ref()?, &format!("{a} conflicts with {b}; remove one")))
        });
        let warnings = conflicts.chain(values.iter().filter_map(mistakes::unexpanded_home));
        Ok(Settings { cli: Cli::from_arg_matches(matches)?, warnings: warnings.collect(), values })
    }
}

/// The pairs of options that cannot be used together.
fn conflicting(command: &Command) -> impl Iterator<Item = (&Arg, &Arg)> {
    let pairs_of = |a| command.get_arg_conflicts_with(a).into_iter().map(move |b| (a, b));
    command.get_arguments().flat_map(pairs_of)
}

fn is_off(matches: &ArgMatches, switch: &Arg) -> bool {
    matches!(matches.try_get_one(switch.get_id().as_str()), Ok(Some(false)))
}

/// Removes the conflicts of switches that are off. clap would treat `--end=false` like `--end`.
fn without_conflicts_if_off(command: Command, matches: &ArgMatches) -> Command {
    if let Some((name, below)) = matches.subcommand() {
        return command.mut_subcommand(name, |next| without_conflicts_if_off(next, below));
    }
    command.mut_args(|arg| match is_off(matches, &arg) {
        true => arg.conflicts_with(Resettable::Reset),
        false => arg,
    })
}

/// The options that conflict with one from a source of higher precedence. clap checks no conflicts of defaults, so it
/// would let the file's value stand beside such a flag.
fn overruled(command: &Command, matches: &ArgMatches) -> BTreeSet<String> {
    if let Some((name, below)) = matches.subcommand() {
        return command.find_subcommand(name).map(|to| overruled(to, below)).unwrap_or_default();
    }
    let source = |arg: &Arg| {
        let from = matches.value_source(arg.get_id().as_str());
        from.filter(|from| *from != ValueSource::DefaultValue && !is_off(matches, arg))
    };
    let pairs = conflicting(command).flat_map(|(a, b)| [(a, b), (b, a)]);
    let wins = Vec::from_iter(pairs.filter(|(winner, loser)| source(winner) > source(loser)));
    let losers = wins.iter().filter(|(winner, _)| wins.iter().all(|(_, loser)| loser != winner));
    losers.filter_map(|(_, loser)| Some(loser.get_long()?.to_owned())).collect()
}

/// The global options that are on the command line. clap parses such an option once for each subcommand, so it would also
/// refuse a wrong value in the environment or the file that the flag replaces.
fn global_flags(command: &Command, matches: &ArgMatches) -> Vec<String> {
    let is_flag = |id: &str| matches.value_source(id) == Some(ValueSource::CommandLine);
    let flags = command.get_opts().filter(|of| of.is_global_set() && is_flag(of.get_id().as_str()));
    let below = matches
        .subcommand()
        .and_then(|(name, below)| Some(global_flags(command.find_subcommand(name)?, below)));
    flags.filter_map(Arg::get_long).map(str::to_owned).chain(below.into_iter().flatten()).collect()
}

/// The same commands, but they ignore errors, and accept any value for every option except `judged`.
fn forgiving(command: Command, judged: &str) -> Command {
    let any = |arg: Arg| match arg.get_id() == judged || !arg.get_action().takes_values() {
        true => arg,
        // A switch stays a `bool`, for `is_off`.
        false if arg.is_require_equals_set() => arg.value_parser(FalseyValueParser::new()),
        false => arg.value_parser(clap::value_parser!(OsString)),
    };
    let command = command.ignore_errors(true).mut_args(any);
    command.mut_subcommands(|command| forgiving(command, judged))
}

#[cfg(test)]
mod tests;
