//! Runs the tests of programs that cannot have the usual harness, and says what became of them in its words.

use std::process::ExitCode;
use std::thread;
use std::time::Instant;

/// A test: its name, and what it does. An error says what is wrong.
pub type Test = (&'static str, fn() -> Result<(), String>);

/// Options that have a value, so that the word after them chooses no test.
const WITH_VALUE: [&str; 4] = ["--test-threads", "--format", "--color", "--skip"];

/// Whether the command line wants the test of this name.
fn is_wanted(name: &str) -> bool {
    let (mut arguments, mut words, mut left_out) = (std::env::args().skip(1), vec![], vec![]);
    while let Some(argument) = arguments.next() {
        if WITH_VALUE.contains(&argument.as_str()) {
            left_out.extend(arguments.next().filter(|_| argument == "--skip"));
        } else if !argument.starts_with('-') {
            words.push(argument);
        }
    }
    let is_named = |words: &[String]| words.iter().any(|word| name.contains(word.as_str()));
    (words.is_empty() || is_named(&words)) && !is_named(&left_out)
}

/// Runs those that the command line wants, one after the other.
pub fn run(tests: &[Test]) -> ExitCode {
    let begun = Instant::now();
    let wanted: Vec<_> = tests.iter().filter(|(name, _)| is_wanted(name)).collect();
    let mut failed = 0;
    for &&(name, test) in &wanted {
        // A thread of its own has the test's name, and a panic ends no other test.
        let running = thread::Builder::new().name(name.to_owned()).spawn(test).expect("a thread");
        if let Err(why) = running.join().unwrap_or_else(|_| Err("it panicked".to_owned())) {
            failed += 1;
            println!("test {name} ... FAILED\n{why}");
        } else {
            println!("test {name} ... ok");
        }
    }
    let (passed, filtered_out) = (wanted.len() - failed, tests.len() - wanted.len());
    let word = if failed == 0 { "ok" } else { "FAILED" };
    println!(
        "\ntest result: {word}. {passed} passed; {failed} failed; 0 ignored; 0 measured; \
         {filtered_out} filtered out; finished in {:.2}s\n",
        begun.elapsed().as_secs_f64()
    );
    if failed == 0 { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}
