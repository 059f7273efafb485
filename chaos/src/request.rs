//! What is to be run, and where.

use std::path::PathBuf;

use crate::scenario::Scenario;

/// What is to be run.
#[derive(Debug, Clone)]
pub struct RunRequest {
    /// What the run consists of.
    pub scenario: Scenario,
    /// Determines the schedule of its faults.
    pub seed: u64,
    /// The `signpost` binary.
    pub program: PathBuf,
    /// The directory for data, journals and logs.
    pub dir: PathBuf,
    /// Whether this process is inside namespaces of its own.
    pub inside: bool,
}
