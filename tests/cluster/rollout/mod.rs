//! What is in `deploy/`, and what it relies on: upgrades, systemd, health checks, containers, monitoring.

mod containers;
mod health;
mod manuals;
mod metrics;
mod pods;
mod upgrade;

use std::fs;
use std::path::{Path, PathBuf};

/// A file of the repository.
fn path(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join(name)
}

/// The text of a file of the repository.
pub(crate) fn read(name: &str) -> String {
    fs::read_to_string(path(name)).unwrap_or_else(|error| panic!("{name}: {error}"))
}
