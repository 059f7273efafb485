//! The baselines: the same bytes, written and read with plain system calls.

use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use rustix::fs::{FallocateFlags, fallocate, syncfs};
use signpost_broker::FlushMode;

use crate::Result;

/// The size of a segment. When a file is full, a new one is started, as in the log: overwriting
/// pages that are already in the page cache would be cheaper than appending.
const FILE_BYTES: u64 = 1 << 30;

/// Creates a file whose space is preallocated, like a segment's.
fn segment(directory: &Path) -> Result<File> {
    let file = tempfile::tempfile_in(directory)?;
    fallocate(&file, FallocateFlags::empty(), 0, FILE_BYTES)?;
    file.sync_all()?;
    Ok(file)
}

/// Appends records of this many bytes. Returns the writes per second, and the CPU time of each in µs. With synchronous
/// flush, fdatasync follows each write.
pub(crate) fn writes(
    directory: &Path,
    bytes: usize,
    flush: FlushMode,
    span: Duration,
) -> Result<(f64, f64)> {
    // Full files stay open, so that their removal is not measured.
    let (mut file, mut full, mut position) = (segment(directory)?, Vec::new(), 0);
    // Syncs the store's earlier writes now, so that they do not count against this measurement.
    syncfs(&file)?;
    let (record, is_sync) = (vec![7; bytes], flush == FlushMode::Sync);
    let ask_clock_every = if is_sync { 1 } else { 64 };
    let (start, cpu, mut writes) = (Instant::now(), cpu_time()?, 0_u64);
    while !writes.is_multiple_of(ask_clock_every) || start.elapsed() < span {
        if position + bytes as u64 > FILE_BYTES {
            full.push(std::mem::replace(&mut file, segment(directory)?));
            position = 0;
        }
        file.write_all_at(&record, position)?;
        if is_sync {
            file.sync_data()?;
        }
        position += bytes as u64;
        writes += 1;
    }
    let rate = writes as f64 / start.elapsed().as_secs_f64();
    Ok((rate, (cpu_time()? - cpu).as_secs_f64() * 1e6 / writes as f64))
}

/// Reads the first `end` bytes of the files in pieces, again and again. Returns the bytes per second.
pub(crate) fn reads(paths: &[PathBuf], end: u64, span: Duration) -> Result<f64> {
    let mut piece = vec![0; 256 * 1024];
    let (start, mut bytes) = (Instant::now(), 0_u64);
    while start.elapsed() < span {
        let mut left = end;
        for path in paths {
            let (file, mut position) = (File::open(path)?, 0);
            while left > 0 && start.elapsed() < span {
                let read = file.read_at(&mut piece, position)?;
                if read == 0 {
                    break;
                }
                let read = (read as u64).min(left);
                (position, left, bytes) = (position + read, left - read, bytes + read);
            }
        }
    }
    Ok(bytes as f64 / start.elapsed().as_secs_f64())
}

/// CPU time of this process so far, of all its threads, in user and system mode.
pub(crate) fn cpu_time() -> Result<Duration> {
    Ok(signpost_local::usage::cpu_time(&[std::process::id()])?)
}
