//! Tests of the store as a whole. Each file says what it covers.

// Seeds and counts belong into a test's output.
#![allow(clippy::print_stdout)]

mod damaged_file;
mod faults;
mod log;
mod recovery;
mod script;
mod snapshot;
mod suite;
pub(crate) mod toy;
pub(crate) mod words;
