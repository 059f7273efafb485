//! What a process uses, as `/proc` shows it. Asking for one that has ended is an error.

use std::fs;
use std::io;
use std::time::Duration;

/// The unit of CPU time in `/proc/PID/stat`: `USER_HZ` is 100 on every architecture that we build for.
const CPU_TICK: Duration = Duration::from_millis(10);

/// The CPU time that these processes have used, in user and kernel mode, to within a hundredth of a second each.
pub fn cpu_time(pids: &[u32]) -> io::Result<Duration> {
    let mut ticks = 0;
    for pid in pids {
        let stat = fs::read_to_string(format!("/proc/{pid}/stat"))?;
        // The name in parentheses may contain anything; utime and stime are fields 14 and 15.
        let fields = stat.rsplit_once(')').map(|(_, fields)| fields.split_whitespace());
        let times = fields.into_iter().flatten().skip(11).take(2);
        ticks += times.filter_map(|time| time.parse::<u32>().ok()).sum::<u32>();
    }
    Ok(CPU_TICK * ticks)
}

/// The resident memory of a process in bytes: now, and the most so far.
pub fn resident_memory(pid: u32) -> io::Result<(u64, u64)> {
    let status = fs::read_to_string(format!("/proc/{pid}/status"))?;
    let kibibytes = |name: &str| {
        let line = status.lines().find_map(|line| line.strip_prefix(name));
        let number = line.and_then(|rest| rest.split_whitespace().next()?.parse::<u64>().ok());
        number.ok_or_else(|| io::Error::other(format!("process {pid} has ended")))
    };
    Ok((kibibytes("VmRSS:")? * 1024, kibibytes("VmHWM:")? * 1024))
}
