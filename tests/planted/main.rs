//! Do the tests detect bugs? Each bug of `signpost_raft::planted` takes away code that keeps a promise.
//! With the bug switched on, a test that otherwise passes must fail, and for the expected reason.
//!
//! ```text
//! cargo test --workspace --locked --test planted -- --nocapture     the table
//! SIGNPOST_PLANTED=late-put-wins cargo test --test cluster late_writes
//! SIGNPOST_PLANTED=late-put-wins SIGNPOST_SEED=1 cargo test --workspace --test simulation
//! ```
//!
//! `catches.rs` lists which test must catch which bug, and the run prints the same as a table.
//!
//! A bug in the state machine is also in the checkers' replay of the log. So such a bug must show in what
//! clients were told (leases, lists, indices), not only in a digest.
//!
//! | file | holds |
//! | --- | --- |
//! | [`catches`] | which test catches which bug; runs each test with and without its bug |
//! | [`programs`] | the tests' programs: built by cargo, run with a deadline |
//! | [`linearizable_reads`] | one promise under load with slow applies, with and without its bug |

#![allow(clippy::print_stderr, reason = "a test reports to whoever runs it")]

#[path = "../support/mod.rs"]
#[expect(dead_code, reason = "shared with the tests that need all of it")]
mod support;

mod catches;
mod linearizable_reads;
mod programs;
