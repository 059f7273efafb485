//! The long-running services.
//!
//! | module | runs |
//! | --- | --- |
//! | [`namesrv`] | one replica of the name service |
//! | [`broker`] | an embedded broker |
//!
//! | module | helps them |
//! | --- | --- |
//! | [`replica_config`] | from options to the configuration of a replica |
//! | [`readiness`] | what a replica says when it is ready |
//! | [`systemd`] | tells systemd when a start is over |
//! | [`certificates`] | says in good time that certificates end |
//! | [`open_files`] | sees to it that they may open enough files |
//! | [`upkeep`] | notices a panic of a task that runs beside them |
//! | [`own_host`] | finds out where others reach this machine |

pub(crate) mod broker;
mod certificates;
pub(crate) mod namesrv;
mod open_files;
mod own_host;
mod readiness;
pub(crate) mod replica_config;
mod systemd;
mod upkeep;
