//! Chaos runs: clients work while faults are injected, and checkers judge from the clients' answers whether the
//! name cluster kept its promises (docs/GUARANTEES.md).
//!
//! A run starts a cluster of real processes, runs clients and faults against it, heals it, and is judged. The checkers do
//! not know where a history comes from: the same code judges simulations and real processes.
//!
//! | module | holds |
//! | --- | --- |
//! | [`scenario`] | what a run consists of, and where it is made |
//! | [`runner`] | one run, from start to end |
//! | [`run`] | what is known of a run |
//! | [`observe`] | a run against a cluster that runs already, without faults |
//! | [`messages`] | runs that judge messages instead: consumers, and groups of brokers |
//! | [`summary`] | what many runs have in common: coverage, claims, failovers |
//! | [`series`] | many runs, each in a process of its own, and their summary |
//! | [`judge`], [`claims`], [`coverage`] | a run's verdict: what was checked and found, claim by claim; what was covered |
//! | [`report`] | a run's result as one HTML page |
//! | [`faults`] | the faults: which, when, how, and the record of them |
//! | [`access`] | access control: whether it is enforced, who presents which credential, and how it is set up |
//! | [`workload`] | what clients do |
//! | `cluster`, [`network`] | the processes (by `signpost-local`), and the network between them |
//! | [`watch`], `steady`, `resources` | the state of the replicas, when the leader was steady, and what they use |
//! | [`history`] | what clients asked for, when, and what they were answered |
//! | [`stored`] | what brokers stored, from their logs |
//! | [`checks`] | one invariant, one file; all are pure |
//! | [`verdict`] | pass, violation or unknown: missing evidence is no pass |
//! | [`random`] | random numbers from a seed |

pub mod access;
pub mod checks;
pub mod claims;
mod cluster;
pub mod coverage;
pub mod faults;
pub mod history;
pub mod judge;
pub mod messages;
pub mod network;
pub mod observe;
pub mod report;
mod resources;
pub mod run;
pub mod runner;
pub mod scenario;
pub mod series;
mod steady;
pub mod stored;
pub mod summary;
pub mod verdict;
pub mod watch;
pub mod workload;

pub use signpost_local::random;
