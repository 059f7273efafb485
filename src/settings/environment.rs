//! Options as environment variables.

use std::collections::BTreeSet;
use std::ffi::OsString;

use clap::{Arg, Command, CommandFactory as _};

use super::mistakes::looks_secret;
use crate::cli::Cli;

/// Options that make no sense in a file or in the environment of a service. The group of `consume` is among them
/// because `produce` has a `--group` too, whose setting must not make `consume` move a group's progress.
const FLAG_ONLY: [&str; 4] = ["help", "version", "config", "consumer_group"];

/// What the variables of all options begin with.
const PREFIX: &str = "SIGNPOST_";

/// Every long option may be given as `SIGNPOST_<OPTION>` too. An empty variable counts as unset:
/// container tools produce one for a value that nobody has filled in. The variables of `refused` options
/// are ignored, and these options are not required.
pub(super) fn with_environment(command: Command, refused: &BTreeSet<String>) -> Command {
    let named = |arg: Arg| match arg.get_long() {
        Some(long) if refused.contains(long) => arg.required(false),
        Some(long) if long == "config" || !is_flag_only(&arg) => {
            let variable = variable_of(long);
            let is_empty = std::env::var_os(&variable).is_some_and(|value| value.is_empty());
            if is_empty { arg } else { arg.env(variable).hide_env(true) }
        }
        _ => arg,
    };
    command.mut_args(named).mut_subcommands(|command| with_environment(command, refused))
}

pub(super) fn variable_of(option: &str) -> String {
    format!("{PREFIX}{}", option.replace('-', "_").to_ascii_uppercase())
}

/// Finds variables that are probably not meant as they are: misspelt ones, and values with quotes or
/// blanks around them. Others that begin like ours are left alone: Kubernetes makes some for each of
/// its services.
pub(crate) fn doubtful_variables(
    variables: impl IntoIterator<Item = (OsString, OsString)>,
) -> Vec<String> {
    /// The largest edit distance that counts as a typo.
    const SLIPS_MAX: usize = 2;
    fn collect(command: &Command, known: &mut BTreeSet<String>) {
        known.extend(command.get_opts().filter_map(|arg| arg.get_long().map(variable_of)));
        command.get_subcommands().for_each(|command| collect(command, known));
    }
    let mut known = BTreeSet::new();
    collect(&Cli::command(), &mut known);
    let mut problems = Vec::new();
    for (name, value) in variables {
        let Some(name) = name.to_str().filter(|name| name.starts_with(PREFIX)) else { continue };
        let value = value.to_string_lossy();
        let bare = value.trim().trim_matches(['"', '\'']);
        if known.contains(name) && bare != value {
            let (given, meant) = match looks_secret(bare) {
                true => ("the text".to_owned(), "it without them"),
                false => (format!("{value:?}"), bare),
            };
            problems.push(format!(
                "environment variable {name}: quotes and blanks around {given} are part of its \
                 value, because `docker --env-file` and the like keep them; write {meant}"
            ));
        }
        let distance = |other: &&String| strsim::damerau_levenshtein(other, name);
        // Short names get a lower limit, or any two of them would count as similar. Kubernetes sets SIGNPOST_PORT
        // for a service named signpost.
        let slips_max = SLIPS_MAX.min((name.len() - PREFIX.len()) / 3);
        let nearest = known.iter().min_by_key(distance);
        if let Some(nearest) = nearest.filter(|other| (1..=slips_max).contains(&distance(other))) {
            problems.push(format!("environment variable {name} sets no option; is it {nearest}?"));
        }
    }
    problems
}

/// Options that a parent passes to its children are hidden, and stay out of files too.
pub(super) fn is_flag_only(arg: &Arg) -> bool {
    arg.is_hide_set() || FLAG_ONLY.contains(&arg.get_id().as_str())
}
