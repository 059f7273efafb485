//! How the options of replication fit together.

use std::fs;
use std::time::Duration;

use signpost_client::tls::address::{host_of, ip_of, is_every_address};

use super::{BrokerConfig, ConfigError, ReplicateMode};

/// The most members of a group.
const MEMBERS_MAX: usize = 64;
/// This share of the memory is assumed to cache the end of the log. Source: RocketMQ `accessMessageInMemoryMaxRatio`.
const IN_MEMORY_PERCENT: u64 = 40;
/// The files with a container's memory limit, for cgroup v2 and v1.
const LIMIT_FILES: [&str; 2] =
    ["/sys/fs/cgroup/memory.max", "/sys/fs/cgroup/memory/memory.limit_in_bytes"];

impl BrokerConfig {
    /// Whether a send is acknowledged only when the whole in-sync set has it.
    pub(crate) fn waits_for_slaves(&self) -> bool {
        self.replicate == Some(ReplicateMode::Sync)
    }

    /// The address at which the broker serves slaves. `None` means that there is no port after the one for clients.
    pub fn ha_listen_address(&self) -> Option<String> {
        self.ha_listen.clone().or_else(|| {
            let (host, port) = self.listen.rsplit_once(':')?;
            let port = port.parse::<u16>().ok()?;
            Some(format!("{host}:{}", if port == 0 { 0 } else { port.checked_add(1)? }))
        })
    }

    /// The host of `ha-listen`, if it is no wildcard and the broker advertises the IP address of `listen`. Any other
    /// advertised host may be that of a NAT, or the name in a certificate, which slaves need too.
    pub(crate) fn own_ha_host(&self) -> Option<&str> {
        let host = host_of(self.ha_listen.as_deref()?);
        let is_direct = self.advertise.as_ref().is_none_or(|address| *address == self.listen);
        (is_direct && ip_of(host_of(&self.listen)).is_some() && !is_every_address(host))
            .then_some(host)
    }

    /// A consumer that is more than this many bytes behind is sent to a slave. `None` means that none is. May read files.
    pub(crate) fn slave_reads_limit(&self) -> Result<Option<u64>, ConfigError> {
        if !self.slave_reads {
            return Ok(None);
        }
        let usual = || Some(memory_bytes()? / 100 * IN_MEMORY_PERCENT);
        self.slave_reads_behind.or_else(usual).map(Some).ok_or_else(|| ConfigError {
            option: "slave-reads-behind",
            problem: "must be given: this system does not tell the size of its memory".to_owned(),
        })
    }

    pub(super) fn check_replication(&self) -> Result<(), ConfigError> {
        let error =
            |option, problem: &str| Err(ConfigError { option, problem: problem.to_owned() });
        let given = [
            ("min-in-sync", self.min_in_sync > 1),
            ("ha-listen", self.ha_listen.is_some()),
            ("ha-advertise", self.ha_advertise.is_some()),
            ("stock-slaves", self.stock_slaves),
            ("slave-reads", self.slave_reads),
        ];
        if self.slave_reads_behind.is_some() && !self.slave_reads {
            return error("slave-reads-behind", "needs `slave-reads`");
        }
        match (self.replicate, given.into_iter().find(|(_, is_given)| *is_given)) {
            (None, Some((option, _))) => {
                error(option, "needs `replicate`: without it there are no copies")
            }
            (None, None) => Ok(()),
            _ if self.leave_group => error("leave-group", "cannot stand beside `replicate`"),
            _ if self.slave_reads && self.stock_slaves => error(
                "slave-reads",
                "cannot stand beside `stock-slaves`: a stock slave refuses pulls by default, and a \
                 consumer that was sent there would not come back",
            ),
            _ if self.ha_advertise.as_deref().is_some_and(cannot_be_dialled) => {
                error("ha-advertise", "must be an address at which slaves reach this broker")
            }
            _ if self.min_in_sync > MEMBERS_MAX => {
                error("min-in-sync", "must be at most 64, the size of a group")
            }
            _ if self.slave_lag_max < Duration::from_millis(200) => {
                error("slave-lag-max", "must be at least 200ms")
            }
            _ if self.ha_listen_address().is_none() => {
                error("ha-listen", "must be given: there is no port after `listen`")
            }
            _ => Ok(()),
        }
    }
}

fn cannot_be_dialled(address: &str) -> bool {
    !signpost_client::types::is_address(address) || is_every_address(host_of(address))
}

/// The memory of the machine, or of the container if that is less. `None` means that the system does not tell.
fn memory_bytes() -> Option<u64> {
    let limits = LIMIT_FILES.map(|path| fs::read_to_string(path).unwrap_or_default());
    least_memory(&fs::read_to_string("/proc/meminfo").ok()?, &limits)
}

fn least_memory(meminfo: &str, limits: &[String]) -> Option<u64> {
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
    fn slaves_are_told_the_host_of_a_network_of_their_own() {
        for (options, host) in [
            ("--listen=10.0.0.1:1 --ha-listen=10.1.0.1:2", Some("10.1.0.1")),
            ("--listen=10.0.0.1:1 --ha-listen=0.0.0.0:2", None),
            ("--listen=10.0.0.1:1 --ha-listen=10.1.0.1:2 --advertise=a.example:1", None),
            ("--listen=a.example:1 --ha-listen=10.1.0.1:2", None),
        ] {
            let options = Vec::from_iter(options.split(' '));
            assert_eq!(crate::config::tests::config(&options).own_ha_host(), host);
        }
    }

    #[test]
    fn a_container_s_limit_counts_if_it_is_less() {
        let meminfo = "MemTotal:        8 kB\nMemFree:         1 kB\n";
        for (limit, expected) in [("max\n", 8192), ("", 8192), ("4096\n", 4096), ("9999\n", 8192)] {
            assert_eq!(least_memory(meminfo, &[limit.to_owned()]), Some(expected), "{limit}");
        }
        assert_eq!(least_memory("", &[]), None);
    }
}
