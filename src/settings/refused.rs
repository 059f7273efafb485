//! What is wrong with the options, in clap's words.

use clap::CommandFactory as _;
use clap::error::{ContextKind, ContextValue, ErrorKind};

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
