//! Writes files under a temporary name, and renames them when they are complete. An incomplete file of a killed command
//! would block the next attempt, or be taken for a complete one.

use std::fs::{File, Permissions};
use std::io::{self, ErrorKind, Write as _};
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

pub(crate) const EXISTS: &str = "is there already, and is not overwritten";

/// Who may read a file, and its mode for that.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Readers {
    Everybody = 0o644,
    Owner = 0o600,
}

/// Writes a new file. One that is there already stays as it is.
pub(crate) fn write_new(path: &Path, text: &str, readers: Readers) -> io::Result<()> {
    let written = || -> io::Result<()> {
        let mut file = unfinished()
            .permissions(Permissions::from_mode(readers as u32))
            .tempfile_in(parent(path))?;
        file.write_all(text.as_bytes())?;
        file.as_file().sync_all()?;
        file.persist_noclobber(path)?;
        sync_name(path)
    };
    written().map_err(|error| not_written(path, &error))
}

/// Says why a new file or directory was not written. The temporary name is left out.
pub(crate) fn not_written(path: &Path, error: &io::Error) -> io::Error {
    let why = match error.kind() {
        ErrorKind::AlreadyExists | ErrorKind::DirectoryNotEmpty => EXISTS.to_owned(),
        ErrorKind::NotFound => "cannot be written: its directory does not exist".to_owned(),
        _ => {
            let cause = error.to_string();
            format!("cannot be written: {}", cause.split(" at path ").next().unwrap_or(&cause))
        }
    };
    io::Error::new(error.kind(), format!("{} {why}", path.display()))
}

/// Makes files and directories that are renamed when they are complete.
pub(crate) fn unfinished() -> tempfile::Builder<'static, 'static> {
    let mut builder = tempfile::Builder::new();
    builder.prefix(".unfinished-");
    builder
}

/// Makes a new name survive a power cut. It is no error if the directory cannot be read, or its file system cannot sync it.
pub(crate) fn sync_name(path: &Path) -> io::Result<()> {
    let harmless = [ErrorKind::PermissionDenied, ErrorKind::InvalidInput, ErrorKind::Unsupported];
    let synced = File::open(parent(path)).and_then(|directory| directory.sync_all());
    synced.or_else(|error| if harmless.contains(&error.kind()) { Ok(()) } else { Err(error) })
}

/// The directory that holds this path.
pub(crate) fn parent(path: &Path) -> &Path {
    path.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."))
}
