//! Every released command still has its options, and the values that they take.
//!
//! A line of `options.txt` is a command with one option, and perhaps one value of that option, as the released program's
//! `--help` has listed them.

use std::collections::BTreeMap;

use crate::support::program::signpost;

/// The options that a help text declares, each alone and with each of its values.
fn declared(help: &str) -> Vec<String> {
    let (mut declared, mut option) = (Vec::new(), "");
    for line in help.lines() {
        // Descriptions may mention options too, but are indented further.
        if let Some(rest) = line.get("  -x, ".len()..).filter(|rest| rest.starts_with("--")) {
            option = rest.split([' ', '[', '=', '.']).next().expect("a first word");
            declared.push(option.to_owned());
        } else if let Some(rest) = line.trim_start().strip_prefix("- ") {
            declared.extend(rest.split_once(':').map(|(value, _)| format!("{option} {value}")));
        }
    }
    declared
}

#[tokio::test]
async fn all_released_commands_options_and_values_are_there() {
    let mut by_command: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for line in include_str!("options.txt").lines() {
        let (command, option) = line.split_at(line.find("--").expect("an option"));
        let command = command.trim_start_matches("signpost").trim_end();
        by_command.entry(command).or_default().push(option);
    }
    for (command, mut missing) in by_command {
        let help = signpost(&format!("{command} --help"), &[]).await.ok();
        let declared = declared(&help);
        missing.retain(|option| !declared.iter().any(|declared| declared == option));
        assert!(missing.is_empty(), "`signpost{command}` lacks {missing:?}");
    }
}
