//! The TOML file: its keys are the options' long names.
//!
//! A file may be flat (the options of the one command it is for) or have a table for each command
//! (`[namesrv]`, `[broker]`), so that all processes of a machine can share it. A key that no
//! option has is an error in either, also in the tables of commands that are not being run. All that
//! is wrong is found at once.

use std::collections::BTreeSet;
use std::path::Path;

use clap::builder::Resettable;
use clap::{Arg, ArgAction, Command, CommandFactory as _, Id};
use itertools::Itertools as _;
use toml::{Table, Value};

use super::environment::is_flag_only;
use super::mistakes::looks_secret;
use crate::cli::Cli;
use crate::text;

/// The largest configuration file that is read.
const FILE_BYTES_MAX: u64 = 1024 * 1024;

/// The option that may also be given as a positional argument.
const TOPIC: &str = "topic";

/// Commands that run for long, with a file of their own.
pub(super) const SERVICES: [&str; 2] = ["namesrv", "broker"];

/// The command that asks a replica at the address in that replica's own file, and the option for that address.
const HEALTH: &str = "health";
const HTTP_ADDR: &str = "http-addr";

/// What a key sets, or what is wrong with it.
type Found = Result<Setting, String>;

/// An option that the file sets.
#[derive(Debug, Clone)]
pub(super) struct Setting {
    /// The subcommands that the option belongs to. It is empty for a global option.
    pub(super) commands: Vec<String>,
    /// clap's id of the option.
    id: String,
    /// Its long name.
    pub(super) option: String,
    /// Its full key in the file, such as `namesrv.lease-ttl`.
    pub(super) key: String,
    values: Vec<String>,
}

/// Says which file an error is about.
pub(super) fn in_file(path: &Path, why: &str) -> String {
    format!("configuration file {}: {}", path.display(), why.trim_end())
}

fn load(path: &Path) -> Result<Table, String> {
    let text = text::read(path, FILE_BYTES_MAX).map_err(|why| in_file(path, &why))?;
    // The parser's error quotes the line.
    text.parse::<Table>().map_err(|error| match looks_secret(&text) {
        true => in_file(
            path,
            "this is no TOML; it is not shown, because it looks like a key or a token",
        ),
        false => in_file(path, &error.to_string()),
    })
}

/// The services that a file configures: those that it has a table for, or else the one that has most
/// of its keys.
pub(crate) fn services_in(path: &Path) -> Result<Vec<&'static str>, String> {
    let (tree, table) = (Cli::command(), load(path)?);
    let has_table = |service: &&str| table.get(*service).is_some_and(Value::is_table);
    let services: Vec<&str> = SERVICES.into_iter().filter(has_table).collect();
    if !services.is_empty() {
        return Ok(services);
    }
    let keys_of = |service: &&str| {
        let command = tree.find_subcommand(service);
        table.keys().filter_map(|key| option(command?, key)).count()
    };
    let most = SERVICES.into_iter().filter(|service| keys_of(service) > 0).max_by_key(keys_of);
    let why = "it has neither a table [namesrv] or [broker] nor an option of theirs";
    most.map(|service| vec![service]).ok_or_else(|| in_file(path, why))
}

/// Reads a file for the command that has this name and these subcommands.
pub(super) fn read(path: &Path, command_path: &[String]) -> Result<Vec<Found>, String> {
    let (tree, table) = (&Cli::command(), load(path)?);
    let mut reader = KeyReader { tree, command_path, found: Vec::new() };
    let run = match Vec::from_iter(command_path.iter().map(String::as_str))[..] {
        // These commands run in a replica's environment, so a flat file holds that replica's options.
        [HEALTH] | ["backup", "restore" | "force-new-cluster"] => tree.find_subcommand("namesrv"),
        [run, ..] => tree.find_subcommand(run),
        [] => None,
    };
    let is_of_command =
        |(key, value): &(&String, &Value)| value.is_table() && tree.find_subcommand(key).is_some();
    let (of_commands, flat): (Vec<_>, Vec<_>) = table.iter().partition(is_of_command);
    // What a command's table says wins over what stands above all tables.
    for (key, value) in flat.into_iter().chain(of_commands) {
        if let (Some(command), Value::Table(section)) = (tree.find_subcommand(key), value) {
            // Tables are matched before options: `[namesrv]` is a table even for commands that have `--namesrv`.
            reader.section(&[command], section, key);
        } else if let Some(arg) = option(tree, key) {
            reader.found.push(reader.setting(&[], arg, key, value));
        } else if let Some((run, arg)) = run.and_then(|run| Some((run, option(run, key)?))) {
            reader.found.push(reader.setting(&[run], arg, key, value));
        } else {
            reader.unknown((key, value), key, tree, run);
        }
    }
    Ok(if command_path == [HEALTH] { with_address_for_health(reader.found) } else { reader.found })
}

/// Gives `health` the replica's address. It comes first, so that a table `[health]` wins over it.
fn with_address_for_health(mut found: Vec<Found>) -> Vec<Found> {
    let is_address =
        |setting: &&Setting| setting.option == HTTP_ADDR && setting.commands == ["namesrv"];
    if let Some(address) = found.iter().flatten().rfind(is_address) {
        let of_health = Setting { commands: vec![HEALTH.to_owned()], ..address.clone() };
        found.insert(0, Ok(of_health));
    }
    found
}

struct KeyReader<'a> {
    tree: &'a Command,
    /// The command that runs, and its subcommands.
    command_path: &'a [String],
    found: Vec<Found>,
}

impl<'a> KeyReader<'a> {
    /// The table of one command.
    fn section(&mut self, commands: &[&'a Command], section: &Table, path: &str) {
        let Some(command) = commands.last() else { return };
        let names = Vec::from_iter(commands.iter().map(|command| command.get_name().to_owned()));
        // What a subcommand's table says wins.
        for (key, value) in section.iter().sorted_by_key(|(_, value)| value.is_table()) {
            let path = format!("{path}.{key}");
            if let Some(arg) = option(command, key) {
                self.found.push(self.setting(commands, arg, &path, value));
            } else if let (Some(next), Value::Table(section)) =
                (command.find_subcommand(key), value)
            {
                self.section(&[commands, &[next]].concat(), section, &path);
            } else if let Some(arg) = option(self.tree, key) {
                let found = self.setting(&[], arg, &path, value);
                if found.is_err() || self.command_path.starts_with(&names) {
                    self.found.push(found);
                }
            } else {
                self.unknown((key, value), &path, command, None);
            }
        }
    }

    fn setting(&self, commands: &[&Command], arg: &Arg, path: &str, value: &Value) -> Found {
        if let Value::Table(table) = value {
            let owners = commands.iter().copied().chain([self.tree]);
            let strays = owners.flat_map(option_names).filter(|name| table.contains_key(*name));
            if let Some(stray) = strays.min() {
                return Err(format!(
                    "{path}.{stray}: this key must stand above the line [{path}]: in TOML, all that \
                     follows such a line belongs to its table"
                ));
            }
        }
        let values = values_of(value).map_err(|why| format!("{path}: {why}"))?;
        let many = matches!(arg.get_action(), ArgAction::Append);
        if !many && values.len() != 1 {
            return Err(format!("{path}: expected one value, got {}", values.len()));
        }
        Ok(Setting {
            commands: commands.iter().map(|command| command.get_name().to_owned()).collect(),
            id: arg.get_id().to_string(),
            option: arg.get_long().unwrap_or_default().to_owned(),
            key: path.to_owned(),
            values,
        })
    }

    /// The table of the command that runs, or of one above it, which has this option.
    fn running_table_with(&self, key: &str) -> Option<String> {
        let mut command = self.tree;
        for (depth, name) in self.command_path.iter().enumerate() {
            command = command.find_subcommand(name)?;
            if option(command, key).is_some() {
                return Some(self.command_path[..=depth].join("."));
            }
        }
        None
    }

    /// Refuses a key in the table of `command`. Above all tables, the options of `run` may stand too.
    fn unknown(
        &mut self,
        (key, value): (&str, &Value),
        path: &str,
        command: &Command,
        run: Option<&Command>,
    ) {
        let is_array_of_tables = value.get(0).is_some_and(Value::is_table);
        let here = || std::iter::once(command).chain(run);
        let is_flag = here().flat_map(Command::get_opts).any(|arg| arg.get_long() == Some(key));
        let owners = self.tree.get_subcommands().filter(|owner| option(owner, key).is_some());
        let tables: Vec<_> = match self.running_table_with(key) {
            Some(table) => vec![format!("[{table}]")],
            None => owners.map(|owner| format!("[{}]", owner.get_name())).collect(),
        };
        let names = command.get_subcommands().map(Command::get_name);
        let known = here().flat_map(option_names).chain(names);
        let distance = |name: &&str| strsim::damerau_levenshtein(name, key);
        let advice = match known.min_by_key(distance).filter(|name| distance(name) <= key.len() / 2)
        {
            _ if is_flag => format!("give --{key} on the command line: a file cannot set it"),
            Some(name) if name == key && is_array_of_tables => {
                format!("write [{path}], not [[{path}]]")
            }
            _ if !tables.is_empty() => format!("it belongs in the table {}", tables.join(" or ")),
            Some(name) => format!("the nearest known one is {name:?}"),
            None => "the keys are the long options that --help lists".to_owned(),
        };
        self.found.push(Err(format!("unknown key {path:?}; {advice}")));
    }
}

impl Setting {
    /// Makes its values the defaults of its option, unless that is `refused`. `path` leads to the option's command.
    pub(super) fn apply(
        &self,
        at: Command,
        path: &[String],
        refused: &BTreeSet<String>,
    ) -> Command {
        if let Some((next, path)) = path.split_first() {
            return at.mut_subcommand(next, |command| self.apply(command, path, refused));
        }
        let command = at.mut_arg(&self.id, |arg| match refused.contains(&self.option) {
            true => arg,
            false => arg.required(false).default_values(self.values.clone()),
        });
        // A topic may also be a positional argument. clap would require that one: a default does not count as given.
        command.mut_args(|arg| match self.option == TOPIC && arg.is_positional() {
            true => arg.required_unless_present(Resettable::<Id>::Reset),
            false => arg,
        })
    }
}

/// A scalar is one value, an array many; a table lists `key=value` (as `--peers` takes them).
fn values_of(value: &Value) -> Result<Vec<String>, String> {
    match value {
        Value::Array(values) => values.iter().map(scalar).collect(),
        Value::Table(table) => {
            let pair = |(key, value)| Ok(format!("{key}={}", scalar(value)?));
            table.iter().map(pair).collect()
        }
        value => Ok(vec![scalar(value)?]),
    }
}

fn scalar(value: &Value) -> Result<String, String> {
    match value {
        Value::String(text) => Ok(text.clone()),
        Value::Integer(number) => Ok(number.to_string()),
        Value::Float(number) => Ok(number.to_string()),
        Value::Boolean(truth) => Ok(truth.to_string()),
        other => {
            Err(format!("expected a string, a number or a truth value, got {}", other.type_str()))
        }
    }
}

fn option<'a>(command: &'a Command, key: &str) -> Option<&'a Arg> {
    command.get_opts().find(|arg| arg.get_long() == Some(key) && !is_flag_only(arg))
}

fn option_names(command: &Command) -> impl Iterator<Item = &str> {
    command.get_opts().filter(|arg| !is_flag_only(arg)).filter_map(Arg::get_long)
}
