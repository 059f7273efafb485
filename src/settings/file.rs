//! The TOML file: its keys are the options' long names.
//!
//! A file may be flat (the options of the one command it is for) or have a table for each command
//! (`[namesrv]`, `[broker]`), so that all processes of a machine can share it. A key that no
//! option has is an error in either, also in the tables of commands that are not being run. All that
//! is wrong is found at once.

use std::path::Path;

use clap::builder::Resettable;
use clap::{Arg, ArgAction, Command, Id};
use toml::{Table, Value};

use super::environment::is_flag_only;

/// The option whose value may be given by its place, too.
const TOPIC: &str = "topic";

/// Commands that run for long, with a file of their own.
pub(super) const SERVICES: [&str; 2] = ["namesrv", "broker"];

/// The command that asks a replica at the address in that replica's own file, and the option for that address.
const HEALTH: &str = "health";
const HTTP_ADDR: &str = "http-addr";

/// What a file holds.
#[derive(Debug, Default)]
pub(super) struct FileSettings {
    pub(super) settings: Vec<Setting>,
    /// What is wrong with keys, with their full names.
    pub(super) problems: Vec<String>,
}

/// An option that the file sets.
#[derive(Debug, Clone)]
pub(super) struct Setting {
    /// The subcommands that lead to it; none: it is an option of all commands.
    commands: Vec<String>,
    /// clap's id of it.
    id: String,
    /// Its long name.
    pub(super) option: String,
    /// Where it stands, such as `namesrv.lease-ttl`.
    pub(super) key: String,
    values: Vec<String>,
    /// Its value is left out, and the option is not missed.
    pub(super) is_refused: bool,
}

/// Says which file an error is about.
pub(super) fn in_file(path: &Path, why: &str) -> String {
    format!("configuration file {}: {}", path.display(), why.trim_end())
}

/// The services that a file speaks of: those that it has a table for, or else the one that has most
/// of its keys.
pub(super) fn services(tree: &Command, text: &str) -> Result<Vec<&'static str>, String> {
    let table: Table = text.parse().map_err(|error: toml::de::Error| error.to_string())?;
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
    most.map(|service| vec![service]).ok_or_else(|| {
        "it has neither a table [namesrv] or [broker] nor an option of theirs".to_owned()
    })
}

/// Reads a file for the command `run`.
pub(super) fn read(tree: &Command, run: &str, text: &str) -> Result<FileSettings, String> {
    if run == HEALTH {
        return read(tree, "namesrv", text).map(with_address_for_health);
    }
    let table: Table = text.parse().map_err(|error: toml::de::Error| error.to_string())?;
    let mut reader = KeyReader { tree, run, found: FileSettings::default() };
    let run = tree.find_subcommand(run);
    let is_of_command =
        |(key, value): &(&String, &Value)| value.is_table() && tree.find_subcommand(key).is_some();
    let (of_commands, flat): (Vec<_>, Vec<_>) = table.iter().partition(is_of_command);
    // What a command's table says wins over what stands above all tables.
    for (key, value) in flat.into_iter().chain(of_commands) {
        if let (Some(command), Value::Table(section)) = (tree.find_subcommand(key), value) {
            // Before the options: `[namesrv]` is a table also for commands with `--namesrv`.
            reader.section(&[command], section, key);
        } else if let Some(arg) = option(tree, key) {
            reader.set(&[], arg, key, value);
        } else if let Some((run, arg)) = run.and_then(|run| Some((run, option(run, key)?))) {
            reader.set(&[run], arg, key, value);
        } else {
            let names = tree.get_subcommands().map(|command| command.get_name().to_owned());
            let known =
                names.chain(option_names(tree)).chain(run.into_iter().flat_map(option_names));
            reader.unknown(key, key, known.collect());
        }
    }
    Ok(reader.found)
}

/// Gives `health` the replica's address. It comes first, so that a table `[health]` wins over it.
fn with_address_for_health(mut found: FileSettings) -> FileSettings {
    let is_address =
        |setting: &&Setting| setting.option == HTTP_ADDR && setting.commands == ["namesrv"];
    if let Some(address) = found.settings.iter().rfind(is_address) {
        let of_health = Setting { commands: vec![HEALTH.to_owned()], ..address.clone() };
        found.settings.insert(0, of_health);
    }
    found
}

struct KeyReader<'a> {
    tree: &'a Command,
    run: &'a str,
    found: FileSettings,
}

impl<'a> KeyReader<'a> {
    /// The table of one command.
    fn section(&mut self, commands: &[&'a Command], section: &Table, path: &str) {
        let Some(command) = commands.last() else { return };
        for (key, value) in section {
            let path = format!("{path}.{key}");
            if let Some(arg) = option(command, key) {
                self.set(commands, arg, &path, value);
            } else if let (Some(next), Value::Table(section)) =
                (command.find_subcommand(key), value)
            {
                self.section(&[commands, &[next]].concat(), section, &path);
            } else if let Some(arg) = option(self.tree, key) {
                match self.setting(&[], arg, &path, value) {
                    Ok(_) if commands[0].get_name() != self.run => {}
                    Ok(setting) => self.found.settings.push(setting),
                    Err(why) => self.found.problems.push(why),
                }
            } else {
                let names = command.get_subcommands().map(|command| command.get_name().to_owned());
                self.unknown(key, &path, option_names(command).chain(names).collect());
            }
        }
    }

    fn set(&mut self, commands: &[&Command], arg: &Arg, path: &str, value: &Value) {
        match self.setting(commands, arg, path, value) {
            Ok(setting) => self.found.settings.push(setting),
            Err(why) => self.found.problems.push(why),
        }
    }

    fn setting(
        &self,
        commands: &[&Command],
        arg: &Arg,
        path: &str,
        value: &Value,
    ) -> Result<Setting, String> {
        if let Value::Table(table) = value {
            let owners = commands.iter().copied().chain([self.tree]);
            let strays = owners.flat_map(option_names).filter(|name| table.contains_key(name));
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
            is_refused: false,
        })
    }

    fn unknown(&mut self, key: &str, path: &str, known: Vec<String>) {
        let mut owners =
            self.tree.get_subcommands().filter(|command| option(command, key).is_some());
        let nearest = known.into_iter().min_by_key(|name| strsim::damerau_levenshtein(name, key));
        let advice = match (owners.next(), nearest) {
            (Some(owner), _) => format!("it belongs into the table [{}]", owner.get_name()),
            (None, Some(name)) => format!("the nearest known one is {name:?}"),
            (None, None) => "there is none here".to_owned(),
        };
        self.found.problems.push(format!("unknown key {path:?}; {advice}"));
    }
}

impl Setting {
    /// Whether it sets this option of the command that this path leads to.
    pub(super) fn sets(&self, option: &str, command_path: &[String]) -> bool {
        self.option == option && command_path.starts_with(&self.commands)
    }

    /// Makes its values the defaults of its option.
    pub(super) fn apply(&self, tree: Command) -> Command {
        self.apply_below(tree, &self.commands)
    }

    fn apply_below(&self, command: Command, path: &[String]) -> Command {
        match path.split_first() {
            Some((next, path)) => {
                command.mut_subcommand(next, |command| self.apply_below(command, path))
            }
            None => {
                let command = command.mut_arg(&self.id, |arg| {
                    let arg = arg.required(false);
                    if self.is_refused { arg } else { arg.default_values(self.values.clone()) }
                });
                // A topic may also be given by its place, and clap misses it there: to it a default is
                // nothing that was given.
                let is_met = |arg: &Arg| self.option == TOPIC && arg.is_positional();
                command.mut_args(|arg| match is_met(&arg) {
                    true => arg.required_unless_present(Resettable::<Id>::Reset),
                    false => arg,
                })
            }
        }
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

fn option_names(command: &Command) -> impl Iterator<Item = String> {
    let options = command.get_opts().filter(|arg| !is_flag_only(arg));
    options.filter_map(|arg| arg.get_long().map(str::to_owned))
}
