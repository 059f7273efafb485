//! Options of the process of a service: a replica or a broker.

use std::path::PathBuf;

use clap::Args;

#[derive(Debug, Args)]
pub(crate) struct ServiceProcess {
    /// Keep the process id in this file, and the file locked, for as long as it runs
    #[arg(long, value_name = "FILE")]
    pub(crate) pid_file: Option<PathBuf>,
    /// Stop when stdin ends: for a parent that wants no orphans
    #[arg(long, hide = true)]
    pub(crate) exit_on_stdin_close: bool,
}
