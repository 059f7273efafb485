//! The name service of one replica: route tables that a quorum agrees on, leases that only a leader ends, and reads
//! on every replica. It is called over HTTP, or over RocketMQ's protocol (port 9876).
//!
//! ```text
//! http, gateway (9876) ──► service ──► registrar ──► log ──► machine ──► routes
//!                             │           │           ▲         │
//!                             │           ▼           │         │ what changed
//!                             ├───────► lessor ───────┘ ◄───────┤
//!                             └───────► reads  ◄────────────────┘
//! ```
//!
//! The diagram shows only the main paths. For example, `http` and `gateway` also ask `reads` directly, and `reads` asks
//! `log` for read-index rounds. It leaves out `liveness`, `topics`, `controller` and the smaller modules.
//!
//! | module | holds |
//! | --- | --- |
//! | [`http`] | the HTTP API |
//! | [`gateway`] | RocketMQ's own protocol, for stock brokers, clients and tools |
//! | [`service`] | accepts calls on every replica, and forwards to the leader what only the leader can do |
//! | `registrar` | the leader's methods of `NameService` that compare a registration, and propose only what differs |
//! | `lessor` | heartbeats, leases and their expiry |
//! | `liveness` | whether a broker's process is still there, by its connections and its port |
//! | `topics` | changes topics in the routes and on the brokers; keeps deleted topics out of registrations |
//! | `controller` | elects the masters of broker groups |
//! | `history` | the history of changes, and the explanation of a route |
//! | `reads` | linearizable, local and waiting reads |
//! | `log` | the replicated log: proposals and read-index rounds |
//! | `machine` | applies log entries to the route tables, and publishes a copy of the tables for readers |
//! | [`routes`] | the pure state machine: RocketMQ's tables, and the one place where they change |
//! | [`node`] | puts one replica's name service together |
//! | [`backup`] | the tables at one index as a file |
//! | `access` | who may do what |
//! | [`config`], `errors`, `answers`, `alarms` | settings, errors, what calls take and answer, what an operator should know |
//! | `background_tasks`, `concurrency_limit`, `keyed_locks`, `tally`, [`open_files`] | tasks, bounds, locks, counters, open files |
//! | `fake_log` | a log for tests that delays, refuses and forgets; not part of a release |

mod access;
mod alarms;
mod answers;
mod background_tasks;
pub mod backup;
mod concurrency_limit;
pub mod config;
mod controller;
mod errors;
#[cfg(any(test, feature = "fake-log"))]
pub mod fake_log;
pub mod gateway;
mod history;
pub mod http;
mod keyed_locks;
mod lessor;
mod liveness;
mod log;
mod machine;
pub mod node;
pub mod open_files;
mod reads;
mod registrar;
pub mod routes;
pub mod service;
mod tally;
mod topics;
