//! `signpost config`: looks at configuration files.

use std::ffi::OsString;
use std::path::PathBuf;

use clap::{Args, Subcommand, ValueEnum};

/// Looks at configuration files
#[derive(Debug, Args)]
pub(crate) struct ConfigArgs {
    #[command(subcommand)]
    pub(crate) action: ConfigAction,
}

#[derive(Debug, Subcommand)]
pub(crate) enum ConfigAction {
    Check(ConfigCheck),
}

/// Says whether services would start with a configuration file, and what they would run with
///
/// Reads the file, the environment and further options as the services do, and tells all that is
/// wrong at once. Then looks at what a start would find out later: the data directory, names of
/// hosts. Nothing is started, written or connected to. Options that systemd's units give
/// (--node-id, --name, --data-dir) may be missing.
///
/// Exit codes: 0 the file would be accepted, 64 it would not.
#[derive(Debug, Args)]
pub(crate) struct ConfigCheck {
    /// The file [default: that of --config]
    pub(crate) file: Option<PathBuf>,
    /// Check it for this service only [default: all that it speaks of]
    #[arg(long, value_enum, value_name = "SERVICE")]
    pub(crate) service: Option<Service>,
    /// Further options of the service, as on its command line: -- --node-id 1
    #[arg(last = true, value_name = "OPTIONS")]
    pub(crate) options: Vec<OsString>,
}

/// What may be configured.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum Service {
    /// A replica of the name service
    Namesrv,
    /// A broker
    Broker,
}

impl Service {
    /// The command that runs it.
    pub(crate) fn command(self) -> &'static str {
        match self {
            Self::Namesrv => "namesrv",
            Self::Broker => "broker",
        }
    }
}
