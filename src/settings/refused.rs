//! What is wrong with the options: each value that clap refuses, and where it stands.

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::path::Path;

use clap::error::{ContextKind, ContextValue, ErrorKind};
use clap::{Arg, ArgMatches, CommandFactory as _};
use serde::Serialize;

use super::environment::{variable_is_set, variable_of, with_environment};
use super::file::{Setting, in_file};
use crate::cli::Cli;

/// Why the options are not understood.
#[derive(Debug)]
pub(crate) struct Refused {
    /// Prints itself and knows its exit code; help and version are among them.
    pub(crate) error: clap::Error,
    /// All that is wrong, each by itself.
    pub(crate) problems: Vec<String>,
    /// Options that must be given and are not, by their long names.
    pub(crate) missing: Vec<String>,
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

/// Says where a subcommand is that has been looked for among the commands.
pub(super) fn with_place(mut error: clap::Error) -> clap::Error {
    if let Some(ContextValue::String(name)) = error.get(ContextKind::InvalidSubcommand) {
        let tree = Cli::command();
        let owners =
            tree.get_subcommands().filter(|command| command.find_subcommand(name).is_some());
        let tips: Vec<_> = owners
            .map(|owner| format!("there is `signpost {} {name}`", owner.get_name()).into())
            .collect();
        if !tips.is_empty() {
            error.insert(ContextKind::Suggested, ContextValue::StyledStrs(tips));
        }
    }
    error
}

/// The options as far as they have not been refused yet.
pub(super) struct Attempt {
    /// Those of the file.
    pub(super) settings: Vec<Setting>,
    pub(super) args: Vec<OsString>,
    /// Options of which the environment does not count: clap has refused a value of theirs.
    pub(super) refused: BTreeSet<String>,
    pub(super) problems: Vec<String>,
}

impl Attempt {
    pub(super) fn matches(&self) -> Result<ArgMatches, clap::Error> {
        let tree = with_environment(Cli::command(), &self.refused);
        let tree = self.settings.iter().fold(tree, |tree, setting| setting.apply(tree));
        tree.try_get_matches_from(&self.args)
    }

    /// Notes a refused value and leaves it out next time, with what it hides. Returns where it stands;
    /// `None` means that the error is another one.
    pub(super) fn leave_out(
        &mut self,
        error: &clap::Error,
        command_path: &[String],
        file: Option<&Path>,
    ) -> Option<Source> {
        if !matches!(error.kind(), ErrorKind::InvalidValue | ErrorKind::ValueValidation) {
            return None;
        }
        let Some(ContextValue::String(shown)) = error.get(ContextKind::InvalidArg) else {
            return None;
        };
        let option = shown.split([' ', '=', '[']).next()?.strip_prefix("--")?;
        let value = error.get(ContextKind::InvalidValue);
        let is_bare = matches!(value, Some(ContextValue::String(value)) if value.is_empty());
        let on_command_line = self.remove_arg(option, is_bare);
        let variable = variable_of(option);
        let in_environment = variable_is_set(&variable) && !self.refused.contains(option);
        let mut key = None;
        for setting in self.settings.iter_mut().filter(|one| one.sets(option, command_path)) {
            if !setting.is_refused {
                key = Some(setting.key.clone());
            }
            setting.is_refused = true;
        }
        let why = sentence(error);
        let (source, problem) = match (key, file) {
            _ if on_command_line => (Source::CommandLine, why),
            _ if in_environment => {
                (Source::Environment, format!("environment variable {variable}: {why}"))
            }
            (Some(key), Some(file)) => (Source::File, in_file(file, &format!("{key}: {why}"))),
            _ => return None,
        };
        self.refused.insert(option.to_owned());
        self.problems.push(problem);
        Some(source)
    }

    /// Takes an option and its value from the command line. `is_bare`: it has none, and what follows is
    /// another option. `false` means that it is not there.
    fn remove_arg(&mut self, option: &str, is_bare: bool) -> bool {
        let tree = Cli::command();
        let short = tree.get_opts().find(|arg| arg.get_long() == Some(option));
        let short = short.and_then(Arg::get_short).map(|letter| format!("-{letter}"));
        let long = format!("--{option}");
        let is_name = |arg: &str| arg == long || short.as_deref() == Some(arg);
        let is_it = |arg: &str| {
            arg.split('=').next() == Some(&long)
                || short.as_ref().is_some_and(|short| arg.starts_with(short))
        };
        let mut args = self.args.iter().map(|arg| arg.to_string_lossy());
        let Some(at) = args.position(|arg| is_it(&arg)) else { return false };
        let is_apart = is_name(&self.args[at].to_string_lossy());
        let next = self.args.get(at + 1).filter(|next| !is_bare || next.is_empty());
        let last = at + usize::from(is_apart && next.is_some());
        self.args.drain(at..=last);
        true
    }
}

impl From<clap::Error> for Refused {
    fn from(error: clap::Error) -> Self {
        Self { problems: vec![sentence(&error)], missing: missing(&error), error }
    }
}

impl From<Vec<String>> for Refused {
    fn from(problems: Vec<String>) -> Self {
        let error = clap::Error::raw(ErrorKind::ValueValidation, problems.join("\n") + "\n");
        Self { error, problems, missing: Vec::new() }
    }
}

/// clap's words without what it puts around them.
pub(super) fn sentence(error: &clap::Error) -> String {
    let said = error.to_string();
    let said = said.strip_prefix("error: ").unwrap_or(&said);
    let end = said.find("\n\nUsage:").or_else(|| said.find("\n\nFor more information"));
    said[..end.unwrap_or(said.len())].trim_end().to_owned()
}

pub(super) fn missing(error: &clap::Error) -> Vec<String> {
    let name = |shown: &String| Some(shown.strip_prefix("--")?.split(' ').next()?.to_owned());
    match (error.kind(), error.get(ContextKind::InvalidArg)) {
        (ErrorKind::MissingRequiredArgument, Some(ContextValue::Strings(shown))) => {
            shown.iter().filter_map(name).collect()
        }
        _ => Vec::new(),
    }
}
