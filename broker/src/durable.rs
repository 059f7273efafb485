//! Small files that are replaced atomically, even across a crash, and lines with a checksum.

use std::io::{self, Write as _};
use std::path::Path;

use fs_err::File;
use serde::Serialize;
use serde::de::DeserializeOwned;

/// Length of the checksum, in hexadecimal, and of the space after it.
const CRC_BYTES: usize = 9;

/// Replaces a file: a new one is written and synced beside it, then renamed over it, and the
/// directory is synced. When this returns the content survives a power cut.
pub(crate) fn write_file(path: &Path, content: &[u8]) -> io::Result<()> {
    let directory = path.parent().ok_or(io::ErrorKind::InvalidInput)?;
    let mut beside = path.as_os_str().to_owned();
    beside.push(".new");
    let mut file = File::create(&beside)?;
    file.write_all(content)?;
    file.sync_all()?;
    drop(file);
    fs_err::rename(&beside, path)?;
    sync_directory(directory)
}

/// Makes a directory and those above it that are missing, so that they survive a power cut.
pub(crate) fn create_directory(path: &Path) -> io::Result<()> {
    if path.is_dir() {
        return Ok(());
    }
    let above = path.parent().filter(|above| !above.as_os_str().is_empty());
    if let Some(above) = above {
        create_directory(above)?;
    }
    match fs_err::create_dir(path) {
        Err(error) if error.kind() != io::ErrorKind::AlreadyExists => return Err(error),
        _ => {}
    }
    sync_directory(above.unwrap_or(Path::new(".")))
}

/// Makes renamed and new entries of a directory survive a power cut.
pub(crate) fn sync_directory(path: &Path) -> io::Result<()> {
    File::open(path)?.sync_all()
}

/// Turns the error that there is no such file into `None`.
pub(crate) fn if_found<T>(outcome: io::Result<T>) -> io::Result<Option<T>> {
    match outcome {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        other => other.map(Some),
    }
}

/// Encodes a value as one line: checksum, JSON and newline. The line is read as it was written, or not at all.
pub(crate) fn checked_line<T: Serialize>(value: &T) -> io::Result<Vec<u8>> {
    let text = serde_json::to_vec(value)?;
    let mut line = format!("{:08x} ", crc32fast::hash(&text)).into_bytes();
    line.extend_from_slice(&text);
    line.push(b'\n');
    Ok(line)
}

/// Decodes a line of [`checked_line`]. Returns `None` if it is incomplete or damaged.
pub(crate) fn read_line<T: DeserializeOwned>(line: &[u8]) -> Option<T> {
    let (crc, text) = line.strip_suffix(b"\n")?.split_at_checked(CRC_BYTES)?;
    let crc = std::str::from_utf8(crc).ok()?.strip_suffix(' ')?;
    let is_whole = u32::from_str_radix(crc, 16).ok()? == crc32fast::hash(text);
    is_whole.then(|| serde_json::from_slice(text).ok())?
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_is_replaced_whole() {
        let directory = tempfile::tempdir().unwrap();
        let inner = directory.path().join("a/b");
        create_directory(&inner).unwrap();
        create_directory(&inner).unwrap();
        let path = inner.join("f.json");
        write_file(&path, b"one, the longer").unwrap();
        write_file(&path, b"two").unwrap();
        assert_eq!(std::fs::read(&path).unwrap(), b"two");
        assert_eq!(std::fs::read_dir(&inner).unwrap().count(), 1, "nothing is left beside it");
    }

    #[test]
    fn a_line_is_read_whole_or_not_at_all() {
        let good = checked_line(&("é", 7)).unwrap();
        assert_eq!(read_line::<(String, i32)>(&good), Some(("é".to_owned(), 7)));
        for at in 0..good.len() {
            assert_eq!(read_line::<(String, i32)>(&good[..at]), None);
            let mut wrong = good.clone();
            wrong[at] ^= 2;
            assert_eq!(read_line::<(String, i32)>(&wrong), None, "{at}");
        }
    }
}
