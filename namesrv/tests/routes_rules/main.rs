//! The route state machine: the rules that docs/GUARANTEES.md names (claim 5, "Registrations"), and what the random
//! commands of `routes_model` do not show.

#![expect(clippy::print_stdout, reason = "a failure shows how far the released logs were applied")]

mod access;
mod answers;
mod build;
mod cost;
mod registration;
mod released;
mod removal;
mod snapshots;
