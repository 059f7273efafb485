//! How much memory this process may fill, the system's cache of files included.

use std::fs;

/// The limit of a container, under the second and the first version of control groups.
const LIMIT_FILES: [&str; 2] =
    ["/sys/fs/cgroup/memory.max", "/sys/fs/cgroup/memory/memory.limit_in_bytes"];

/// The memory of the machine, or of the container if that is less. `None` means that the system does not tell.
pub(crate) fn total_bytes() -> Option<u64> {
    let limits = LIMIT_FILES.map(|path| fs::read_to_string(path).unwrap_or_default());
    least(&fs::read_to_string("/proc/meminfo").ok()?, &limits)
}

fn least(meminfo: &str, limits: &[String]) -> Option<u64> {
    let total = meminfo.lines().find_map(|line| line.strip_prefix("MemTotal:"))?;
    let kib: u64 = total.trim().strip_suffix("kB")?.trim().parse().ok()?;
    // Without a limit the file holds the word `max`.
    let limits = limits.iter().filter_map(|limit| limit.trim().parse().ok());
    Some(limits.fold(kib.saturating_mul(1024), u64::min))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_container_s_limit_counts_if_it_is_less() {
        let meminfo = "MemTotal:        8 kB\nMemFree:         1 kB\n";
        for (limit, expected) in [("max\n", 8192), ("", 8192), ("4096\n", 4096), ("9999\n", 8192)] {
            assert_eq!(least(meminfo, &[limit.to_owned()]), Some(expected), "{limit}");
        }
        assert_eq!(least("", &[]), None);
    }
}
