//! What is wrong with the options, in clap's words.

use clap::error::{ContextKind, ContextValue, ErrorKind};
use clap::{Arg, CommandFactory as _};

use super::environment::variable_of;
use super::file::in_file;
use super::{Attempt, Source};
use crate::cli::Cli;

/// Why the options are not understood.
#[derive(Debug)]
pub(crate) struct Refused {
    /// clap's error, which can print itself and has an exit code. `--help` and `--version` are such errors too.
    pub(crate) error: clap::Error,
    /// One message for each problem.
    pub(crate) problems: Vec<String>,
    /// Options that must be given and are not, by their long names.
    pub(crate) missing: Vec<String>,
}

impl Attempt {
    /// Records a refused value, and leaves its option out of the next attempt, also in the sources of lower precedence.
    /// Returns the value's source. `None` means that the error is not about a value that can be left out.
    pub(super) fn leave_out(&mut self, error: &clap::Error) -> Option<Source> {
        if !matches!(error.kind(), ErrorKind::InvalidValue | ErrorKind::ValueValidation) {
            return None;
        }
        let ContextValue::String(shown) = error.get(ContextKind::InvalidArg)? else { return None };
        let option = shown.split([' ', '=', '[']).next()?.strip_prefix("--")?;
        let value = error.get(ContextKind::InvalidValue);
        let is_bare = matches!(value, Some(ContextValue::String(value)) if value.is_empty());
        let variable = variable_of(option);
        let why = sentence(error);
        let (source, problem) = if self.remove_arg(option, is_bare) {
            (Source::CommandLine, why)
        } else if self.refused.contains(option) {
            return None;
        } else if std::env::var_os(&variable).is_some_and(|value| !value.is_empty()) {
            (Source::Environment, format!("environment variable {variable}: {why}"))
        } else {
            let key = &self.setting(option)?.key;
            (Source::File, in_file(self.file.as_ref()?, &format!("{key}: {why}")))
        };
        self.refused.insert(option.to_owned());
        self.problems.push(problem);
        Some(source)
    }

    /// Removes an option and its value from the command line. With `is_bare` it has no value, and what follows is
    /// another option. Returns `false` if the option is not there.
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

/// Adds a tip to the error if a subcommand was given without its parent, as in `signpost promote`.
pub(super) fn with_place(mut error: clap::Error) -> clap::Error {
    if let Some(ContextValue::String(name)) = error.get(ContextKind::InvalidSubcommand) {
        let tree = Cli::command();
        let owners = tree.get_subcommands().filter(|owner| owner.find_subcommand(name).is_some());
        let tips = owners.map(|owner| format!("there is `signpost {owner} {name}`").into());
        let tips: Vec<_> = tips.collect();
        if !tips.is_empty() {
            error.insert(ContextKind::Suggested, ContextValue::StyledStrs(tips));
        }
    }
    error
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

/// clap's message without the `error:` prefix and the usage text.
pub(super) fn sentence(error: &clap::Error) -> String {
    let said = error.to_string();
    let said = said.trim_prefix("error: ");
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
