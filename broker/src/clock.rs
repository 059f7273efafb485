//! Counts the time that has really passed. Ages and delays use this count instead of the wall clock, which
//! may be wrong and may be changed.
//!
//! Within one boot of the machine the kernel counts, also while the machine sleeps and while no
//! broker runs. A file stores the count and the boot's id. After another boot the count continues from the
//! stored value: the time for which the machine was off does not count, nor does about the last minute before that.
//! So a delay or a retention period may last longer than configured, but never shorter.

use std::io;
use std::path::PathBuf;
use std::time::SystemTime;

use parking_lot::Mutex;
use rustix::time::{ClockId, clock_gettime};
use serde::{Deserialize, Serialize};

use crate::durable;

/// The shortest interval between two periodic writes of the count, in ms.
const KEEP_EVERY_MS: i64 = 60_000;
/// The content of this file changes with each boot of the machine.
const BOOT_ID: &str = "/proc/sys/kernel/random/boot_id";

/// A point in time, measured from a boot of the machine.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Moment {
    /// Which boot of which machine; empty if the system does not say.
    boot_id: String,
    since_boot_ms: i64,
}

/// What the file holds.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Kept {
    passed_ms: i64,
    /// When `passed_ms` had this value.
    at: Moment,
}

/// Counts the time since the data directory was made, as far as it has surely passed.
#[derive(Debug)]
pub(crate) struct Clock {
    path: PathBuf,
    boot_id: String,
    /// The count minus the time since the boot.
    ahead_ms: i64,
    /// The count when this process began.
    pub(crate) opened_ms: i64,
    /// The count that is in the file.
    kept_ms: Mutex<i64>,
}

impl Clock {
    /// Continues from the count in the file. If the file is missing or damaged, the count starts again.
    pub(crate) fn open(path: PathBuf) -> io::Result<Self> {
        let line = durable::if_found(fs_err::read(&path))?;
        let kept = line.as_deref().and_then(durable::read_line);
        if line.is_some() && kept.is_none() {
            let path = path.display();
            tracing::warn!(%path, "damaged: the age of all messages counts from now on, and a waiting message's delay begins anew at each start");
        }
        let boot_id = std::fs::read_to_string(BOOT_ID).unwrap_or_default().trim().to_owned();
        let now = Moment { boot_id, since_boot_ms: since_boot_ms() };
        let opened_ms = count(kept.as_ref(), &now);
        let ahead_ms = opened_ms - now.since_boot_ms;
        let clock =
            Self { path, boot_id: now.boot_id, ahead_ms, opened_ms, kept_ms: Mutex::new(0) };
        clock.keep()?;
        Ok(clock)
    }

    /// The count, in ms: never 0, and never less than this process has seen before.
    pub(crate) fn now_ms(&self) -> i64 {
        self.ahead_ms + since_boot_ms()
    }

    /// Stores the count if it was last stored a minute ago or more. Blocks for file operations.
    pub(crate) fn tick(&self) {
        let kept_ms = *self.kept_ms.lock();
        if self.now_ms() - kept_ms >= KEEP_EVERY_MS
            && let Err(error) = self.keep()
        {
            tracing::warn!(%error, "cannot write the clock file");
        }
    }

    /// Stores the count in the file. Blocks for file operations.
    pub(crate) fn keep(&self) -> io::Result<()> {
        let passed_ms = self.now_ms();
        let since_boot_ms = passed_ms - self.ahead_ms;
        let at = Moment { boot_id: self.boot_id.clone(), since_boot_ms };
        durable::write_file(&self.path, &durable::checked_line(&Kept { passed_ms, at })?)?;
        *self.kept_ms.lock() = passed_ms;
        Ok(())
    }
}

fn count(kept: Option<&Kept>, now: &Moment) -> i64 {
    let Some(Kept { passed_ms, at }) = kept else { return 1 };
    let is_same_boot = !now.boot_id.is_empty() && now.boot_id == at.boot_id;
    let since_ms = if is_same_boot { now.since_boot_ms - at.since_boot_ms } else { 0 };
    // If the machine was restored to an earlier state, the stored time is later than the kernel's.
    passed_ms.saturating_add(since_ms.max(0)).max(1)
}

/// The wall clock, in ms since 1970. It is shown to clients and gives new incarnations their number. A delay depends on
/// it only for a message from before this broker last became its group's master, or from an earlier release.
pub(crate) fn wall_ms() -> i64 {
    signpost_remoting::message::unix_ms(SystemTime::now())
}

fn since_boot_ms() -> i64 {
    let time = clock_gettime(ClockId::Boottime);
    time.tv_sec * 1000 + time.tv_nsec / 1_000_000
}

#[cfg(test)]
mod tests {
    use super::*;

    fn moment(boot_id: &str, since_boot_ms: i64) -> Moment {
        Moment { boot_id: boot_id.to_owned(), since_boot_ms }
    }

    #[test]
    fn only_time_that_has_surely_passed_counts() {
        let kept = Kept { passed_ms: 5_000, at: moment("a", 700) };
        for (now, passed_ms, why) in [
            (moment("a", 900), 5_200, "the broker was away, the machine was not"),
            (moment("b", 90_000), 5_000, "another boot, perhaps of another machine"),
            (moment("a", 100), 5_000, "a machine that was set back"),
        ] {
            assert_eq!(count(Some(&kept), &now), passed_ms, "{why}");
        }
        let unknown = Kept { passed_ms: 5_000, at: moment("", 700) };
        assert_eq!(count(Some(&unknown), &moment("", 900)), 5_000, "the system names no boots");
        assert_eq!(count(None, &moment("a", 900)), 1, "a new directory");
    }

    #[test]
    fn the_count_goes_on_after_a_restart_and_begins_anew_when_its_file_is_damaged() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("clock");
        let first = Clock::open(path.clone()).unwrap();
        let then_ms = first.now_ms();
        assert!(first.opened_ms == 1 && then_ms >= 1);
        let second = Clock::open(path.clone()).unwrap();
        assert!(second.opened_ms >= then_ms && second.now_ms() <= first.now_ms());
        // As after another boot.
        let at = moment("another", 5);
        let line = durable::checked_line(&Kept { passed_ms: 1 << 40, at }).unwrap();
        std::fs::write(&path, line).unwrap();
        assert_eq!(Clock::open(path.clone()).unwrap().opened_ms, 1 << 40);
        std::fs::write(&path, "{}").unwrap();
        assert_eq!(Clock::open(path).unwrap().opened_ms, 1);
    }
}
