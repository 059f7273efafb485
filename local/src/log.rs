//! The log of a child process: where it is written, and its last lines.

use std::fs::{File, OpenOptions};
use std::io::{self, PipeReader, Read as _, Seek as _, SeekFrom, Write as _};
use std::os::fd::OwnedFd;
use std::path::Path;

use rustix::io::ioctl_fionbio;

/// How much of a log's end [`tail`] reads.
const TAIL_BYTES: u64 = 4096;

/// Where a process writes its log.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum LogOutput {
    /// The log is appended to its file.
    #[default]
    File,
    /// The log goes to a device that is always full, like a file on a full file system.
    FullDevice,
    /// The log goes to a pipe whose reader has ended.
    ClosedPipe,
    /// The log goes to a pipe that is full, and that nobody reads.
    StalledPipe,
}

impl LogOutput {
    /// Opens the output. For a stalled pipe, also returns its reading end, which must stay open while the process runs.
    pub(crate) fn open(self, log: &Path) -> io::Result<(OwnedFd, Option<PipeReader>)> {
        let file = match self {
            LogOutput::File => OpenOptions::new().create(true).append(true).open(log)?,
            LogOutput::FullDevice => OpenOptions::new().write(true).open("/dev/full")?,
            LogOutput::ClosedPipe => return Ok((io::pipe()?.1.into(), None)),
            LogOutput::StalledPipe => return full_pipe(),
        };
        Ok((file.into(), None))
    }
}

/// Both ends of a full pipe, so that the next write blocks.
fn full_pipe() -> io::Result<(OwnedFd, Option<PipeReader>)> {
    let (unread, mut pipe) = io::pipe()?;
    ioctl_fionbio(&pipe, true)?;
    for piece in [&[0_u8; 4096][..], &[0; 1]] {
        while pipe.write(piece).is_ok() {}
    }
    // The child shares this setting, and its writes must block.
    ioctl_fionbio(&pipe, false)?;
    Ok((pipe.into(), Some(unread)))
}

/// The last lines of a file, or why it cannot be read.
pub fn tail(path: &Path) -> String {
    read_tail(path).unwrap_or_else(|error| format!("{}: {error}", path.display()))
}

fn read_tail(path: &Path) -> io::Result<String> {
    let mut file = File::open(path)?;
    let length = file.metadata()?.len();
    file.seek(SeekFrom::Start(length.saturating_sub(TAIL_BYTES)))?;
    let mut bytes = Vec::new();
    file.take(TAIL_BYTES).read_to_end(&mut bytes)?;
    let text = String::from_utf8_lossy(&bytes);
    // The first line is most likely cut.
    let after_first = text.split_once('\n').map_or("", |(_, rest)| rest);
    let whole = if length > TAIL_BYTES { after_first } else { &text };
    Ok(whole.trim_end().to_owned())
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::process::Command;
    use std::time::Duration;

    use super::*;
    use crate::process::Process;

    #[tokio::test]
    async fn a_log_can_be_written_to_a_full_device_and_to_a_pipe_that_nobody_reads() {
        let dir = tempfile::tempdir().expect("a directory of the test's own");
        let result = dir.path().join("result");
        // The shell's own printf reports whether the write succeeded.
        let script = format!("printf x; echo $? > {}", result.display());
        for (output, expected) in [
            (LogOutput::File, Some("0")),
            (LogOutput::FullDevice, Some("1")),
            (LogOutput::StalledPipe, None),
        ] {
            let log = dir.path().join("log");
            let mut shell = Command::new("sh");
            shell.args(["-c", &script]);
            let started = Process::start_with_output("writer", shell, &log, output);
            let mut process = started.expect("sh starts");
            let patience = Duration::from_millis(if expected.is_some() { 10_000 } else { 300 });
            let ended = tokio::time::timeout(patience, process.wait()).await;
            assert_eq!(ended.is_ok(), expected.is_some(), "{output:?}");
            if let Some(code) = expected {
                let written = fs::read_to_string(&result).expect("the script has ended");
                assert_eq!(written.trim(), code, "{output:?}");
            }
        }
    }

    #[test]
    fn the_tail_is_bounded_and_begins_with_a_whole_line() {
        let mut file = tempfile::NamedTempFile::new().expect("a file");
        assert_eq!(tail(file.path()), "");
        writeln!(file, "first").expect("written");
        assert_eq!(tail(file.path()), "first");
        for n in 0..1000 {
            writeln!(file, "line {n}").expect("written");
        }
        let shown = tail(file.path());
        assert!(shown.starts_with("line ") && shown.ends_with("line 999"), "{shown}");
        assert!(shown.len() as u64 <= TAIL_BYTES);
    }
}
