//! The file `required`: the names of the tables that the last start has found or created, one on each line.
//!
//! A broker that went on without one of them would drop delayed messages, or repeat messages that were consumed.

use std::io;
use std::path::{Path, PathBuf};

use crate::durable;

const FILE: &str = "required";

pub(crate) struct RequiredTables<'a> {
    directory: &'a Path,
    /// The content of the file.
    stored: String,
    /// The content that it must have after this start.
    added: String,
}

impl<'a> RequiredTables<'a> {
    /// Fails if a required table of this data directory is missing.
    pub(crate) fn check(directory: &'a Path) -> io::Result<Self> {
        let stored = durable::if_found(fs_err::read(directory.join(FILE)))?.unwrap_or_default();
        let stored = String::from_utf8_lossy(&stored).into_owned();
        let mut tables = stored.lines().map(|name| directory.join(name));
        if let Some(table) = tables.find(|table| matches!(table.try_exists(), Ok(false))) {
            return Err(missing(&table));
        }
        Ok(Self { directory, stored, added: String::new() })
    }

    /// Returns the path of a table. The caller must create that file before it calls [`Self::store`].
    pub(crate) fn add(&mut self, name: &str) -> PathBuf {
        self.added.extend([name, "\n"]);
        self.directory.join(name)
    }

    pub(crate) fn store(self) -> io::Result<()> {
        if self.added == self.stored {
            return Ok(());
        }
        durable::write_file(&self.directory.join(FILE), self.added.as_bytes())
    }
}

pub(crate) fn missing(table: &Path) -> io::Error {
    let why = format!("{} is missing: put it back. {}", table.display(), give_up(table));
    io::Error::new(io::ErrorKind::InvalidData, why)
}

/// Tells an operator how to start without the content of this table.
pub(crate) fn give_up(table: &Path) -> String {
    format!(
        "In a broker group, another member has a copy. To go on with an empty table, move {} and {} away; \
         a master passes that empty table on to its slaves",
        table.with_extension("*").display(),
        table.with_file_name(FILE).display()
    )
}
