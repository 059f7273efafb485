//! Runs the tests of programs that cannot have the usual harness, with the usual command line and output.

use std::process::ExitCode;

pub use libtest_mimic::{Arguments, Failed, Trial};

/// Runs the tests that the command line chooses, one after the other, because each needs the whole machine.
pub fn run(tests: Vec<Trial>) -> ExitCode {
    let arguments = Arguments { test_threads: Some(1), ..Arguments::from_args() };
    libtest_mimic::run(&arguments, tests).exit_code()
}
