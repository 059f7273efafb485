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
//! | [`readiness`] | says in the log, and to systemd, when a start is over |
//! | [`certificates`] | says in good time that certificates end |
//! | [`open_files`] | sees to it that they may open enough files |
//! | [`upkeep`] | notices a panic of a task that runs beside them |

pub(crate) mod broker;
mod certificates;
pub(crate) mod namesrv;
mod open_files;
mod readiness;
pub(crate) mod replica_config;
mod upkeep;

use std::path::PathBuf;

use clap::Args;

// Options of the process of a replica or broker.
#[derive(Debug, Args)]
pub(crate) struct ServiceProcess {
    /// Keep the process id in this file, and the file locked, for as long as it runs
    #[arg(long, value_name = "FILE")]
    pid_file: Option<PathBuf>,
    /// Stop when stdin ends: for a parent that wants no orphans
    #[arg(long, hide = true)]
    exit_on_stdin_close: bool,
}
