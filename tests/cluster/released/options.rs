//! Every released command still has its options, and the values that they take.
//!
//! A line of `options.txt` is a command with one option, and perhaps one value of that option, as the released program's
//! `--help` has listed them.

use itertools::Itertools as _;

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
    let lines = include_str!("options.txt").lines().map(|line| line.trim_start_matches("signpost"));
    let options = lines.map(|line| line.split_at(line.find("--").expect("an option")));
    for (command, mut missing) in options.into_group_map() {
        let command = command.trim_end();
        let help = signpost(&format!("{command} --help"), &[]).await.ok();
        let declared = declared(&help);
        missing.retain(|option| !declared.iter().any(|declared| declared == option));
        assert!(missing.is_empty(), "`signpost{command}` lacks {missing:?}");
    }
}
