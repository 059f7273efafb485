//! Real processes for whole-system tests: the `signpost` binary itself, killed, stopped and started again, and
//! asked from outside. `signpost_local` starts and asks them; this module adds what only tests need.
//!
//! | module | holds |
//! | --- | --- |
//! | [`cluster`] | replicas of the name service for one test, and what they must not do; [`waits`] waits for them |
//! | [`settings`] | how the replicas of a test are set up |
//! | [`brokers`] | registrations, made by hand and kept alive |
//! | [`scripted`] | brokers that speak as stock ones do |
//! | [`group`] | embedded brokers as the members of a group |
//! | [`patient`] | waiting for steps that take long |
//! | [`consumers`] | users of `signpost-mq` |
//! | [`load`] | background load while a test runs |
//! | [`process`] | one process, with deadlines |
//! | [`program`] | a command that is run to its end |
//! | [`http`] | one request to one replica |
//! | [`logs`] | what logs may say |
//! | [`calls`] | calls over RocketMQ's protocol |
//! | [`security`] | certificates and keys, and clients that show them |
//! | [`stock`] | stock RocketMQ programs |

pub(crate) mod brokers;
pub(crate) mod calls;
pub(crate) mod cluster;
pub(crate) mod consumers;
pub(crate) mod group;
pub(crate) mod http;
pub(crate) mod load;
pub(crate) mod logs;
pub(crate) mod patient;
pub(crate) mod process;
pub(crate) mod program;
pub(crate) mod scripted;
pub(crate) mod security;
pub(crate) mod settings;
pub(crate) mod stock;
mod waits;
