//! Every released command still has its options, and the values that they take.
//!
//! A line of `options.txt` is a command with one option, or with the word `value` and one value, as the released program's
//! `--help` has listed them.

use std::collections::BTreeMap;

use crate::support::program::signpost;

/// The first word of each line that declares an option or a value. The other lines may mention them too.
fn declared(help: &str) -> Vec<&str> {
    fn first_word(line: &str) -> Option<&str> {
        let mut words = line.split_whitespace();
        match words.next()? {
            "-" => words.next()?.strip_suffix(':'),
            short if short.len() == "-x,".len() && short.ends_with(',') => words.next(),
            word => word.split(['[', '=', '.']).next().filter(|word| word.starts_with("--")),
        }
    }
    help.lines().filter_map(first_word).collect()
}

#[tokio::test]
async fn all_released_commands_options_and_values_are_there() {
    let mut by_command: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for line in include_str!("options.txt").lines() {
        let (command, word) = line.rsplit_once(' ').expect("two words at least");
        let command = command.trim_start_matches("signpost").trim_end_matches(" value");
        by_command.entry(command).or_default().push(word);
    }
    for (command, mut missing) in by_command {
        let help = signpost(&format!("{command} --help"), &[]).await.ok();
        let declared = declared(&help);
        missing.retain(|word| !declared.contains(word));
        assert!(missing.is_empty(), "`signpost{command}` lacks {missing:?}");
    }
}
