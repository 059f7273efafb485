//! Three real processes of the name service on loopback, killed, paused and started again: what the
//! claims of docs/GUARANTEES.md look like from outside. Each file has one subject.
//!
//! ```text
//! cargo test --test cluster              all
//! cargo test --test cluster leases       one
//! ```
//!
//! Every test also fails on an unexpected warning in a replica's log, on a replica that ends by
//! itself, and on two replicas whose journals disagree at any index ([`support::cluster`]).

#![allow(clippy::print_stderr, reason = "a test reports to whoever runs it")]

#[path = "../support/mod.rs"]
#[expect(dead_code, reason = "shared with a suite that needs all of it")]
mod support;

mod access;
mod acknowledged_then_killed;
mod addresses;
mod all_killed;
mod backup;
mod bootstrap;
mod broker_and_producer;
mod closed_connection;
mod commands;
mod console;
mod consumers;
mod deposed_leader;
mod drain_and_history;
mod expiry_race;
mod failover;
mod full_disk;
mod graceful_stop;
mod groups;
mod lagging;
mod late_writes;
mod leases;
mod memory;
mod migrate;
mod new_leader;
mod paused;
mod released;
mod replication;
mod restored_disk;
mod rollout;
mod topics;
mod when_brokers_leave;
mod wiped_replica;
