//! How a command ends: exit codes, and the sentence that goes with each failure.

use std::fmt::Display;
use std::io;
use std::path::Path;

use signpost_client::CallError;

/// All went well.
pub(crate) const OK: u8 = 0;
/// The command has definitely failed, wholly or in part.
pub(crate) const FAILED: u8 = 1;
/// The command may have taken effect: its outcome is not known.
pub(crate) const UNKNOWN: u8 = 2;
/// This replica or broker must not just be started again: it was wiped, superseded, or its log
/// cannot be trusted. Its last log line says what to do.
pub(crate) const CANNOT_GO_ON: u8 = 3;
/// The command line, the environment or the file was not understood (`EX_USAGE` of sysexits).
pub(crate) const USAGE: u8 = 64;
/// Stopped by a second signal, before the graceful stop had ended (128 + SIGINT).
pub(crate) const CUT_SHORT: u8 = 130;

/// A command that did not succeed.
#[derive(Debug, Clone, PartialEq, Eq, derive_more::Display)]
#[display("{message}")]
pub(crate) struct Failure {
    /// The process' exit code.
    pub(crate) code: u8,
    /// What went wrong, and what to do.
    pub(crate) message: String,
}

impl Failure {
    pub(crate) fn failed(message: impl Display) -> Self {
        Self { code: FAILED, message: message.to_string() }
    }

    pub(crate) fn usage(message: impl Display) -> Self {
        Self { code: USAGE, message: message.to_string() }
    }

    pub(crate) fn cannot_go_on(message: impl Display) -> Self {
        Self { code: CANNOT_GO_ON, message: message.to_string() }
    }

    pub(crate) fn with_line(self, line: impl Display) -> Self {
        Self { message: format!("{self}\n{line}"), ..self }
    }
}

/// A failure that is about this file or directory.
pub(crate) fn about(path: &Path, why: impl Display) -> Failure {
    Failure::failed(format!("{}: {why}", path.display()))
}

/// A failure that names the option and its value.
pub(crate) fn about_option(name: &str, value: impl Display, why: impl Display) -> Failure {
    Failure::failed(format!("--{name} {value}: {why}"))
}

impl From<io::Error> for Failure {
    fn from(error: io::Error) -> Self {
        Self::failed(error)
    }
}

impl From<signpost_local::Error> for Failure {
    fn from(error: signpost_local::Error) -> Self {
        Self::failed(error)
    }
}

impl From<CallError> for Failure {
    fn from(error: CallError) -> Self {
        let code = if error.is_definite() { FAILED } else { UNKNOWN };
        Failure { code, message: error.to_string() }
    }
}

impl From<signpost_mq::Error> for Failure {
    fn from(error: signpost_mq::Error) -> Self {
        match error {
            signpost_mq::Error::Invalid(problem) => Self::usage(problem),
            signpost_mq::Error::NameCluster(error) => error.into(),
            other => Self::failed(other),
        }
    }
}
