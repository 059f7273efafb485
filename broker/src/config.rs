//! The configuration of a broker. Each field is an option of `signpost broker`: its name, default and help text
//! are defined here and nowhere else.

mod replication;

use std::path::PathBuf;
use std::time::Duration;

use clap::{Parser, ValueEnum};
use signpost_client::types::{LEASE_TTL_MAX, LEASE_TTL_MIN};
use signpost_options::{Switch as _, count, parse_bytes, parse_duration, parse_host_port};

use crate::store::StoreOptions;
use crate::store::flush::Flush;
use crate::store::retention::Retention;
use crate::{clock, names};

/// The id of a master. The members of a group get their ids from the name cluster.
pub(crate) const MASTER_ID: u64 = 0;
/// RocketMQ reads a segment's size as a signed 32-bit integer.
const SEGMENT_MAX_BYTES: u64 = 1 << 30;
/// The maximum number of delay levels: each is a queue.
pub(crate) const DELAY_LEVELS_MAX: usize = 64;
const DELAY_MAX_MS: i64 = 30 * 24 * 3_600_000;
/// Bytes of a stored message besides its body, at most: properties, topic, fixed part, mark.
const MESSAGE_OVERHEAD_BYTES: u64 = 64 * 1024;

/// When a send is acknowledged (RocketMQ's `flushDiskType`).
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum FlushMode {
    /// Once it is on disk
    Sync,
    /// Once the operating system has it, before it is synced to disk
    Async,
}

/// When the master of a group acknowledges a send.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum ReplicateMode {
    /// Once all members that are in sync have it
    Sync,
    /// Once the master has it; a failover may lose the last messages
    Async,
}

/// Configuration of a broker.
#[derive(Debug, Clone, PartialEq, Parser)]
pub struct BrokerConfig {
    /// HTTP addresses of replicas of the name cluster; one is enough, and the broker starts even if none is up
    #[arg(long, value_name = "URL,…", value_delimiter = ',', required = true)]
    pub namesrv: Vec<String>,
    /// The RocketMQ cluster that this broker belongs to
    #[arg(long, value_name = "NAME", default_value = "DefaultCluster")]
    pub cluster: String,
    /// The broker name
    #[arg(long, value_name = "NAME")]
    pub name: String,
    /// The broker id, which must be 0 (the master); with --replicate the name cluster assigns the ids
    #[arg(long, value_name = "N", default_value = "0")]
    pub id: u64,
    /// Where to serve clients
    #[arg(long, value_name = "HOST:PORT", default_value = "0.0.0.0:10911",
          value_parser = parse_host_port)]
    pub listen: String,
    /// Where clients reach this broker [default: --listen; if its host is a wildcard, the local IP
    /// address from which this machine reaches the name cluster]
    #[arg(long, value_name = "HOST:PORT", value_parser = parse_host_port)]
    pub advertise: Option<String>,
    /// Directory that only this broker uses, for messages, topics, groups, offsets and its incarnation number
    #[arg(long, value_name = "DIR")]
    pub data_dir: PathBuf,
    /// How long this broker stays registered without a heartbeat [default: the name cluster's --lease-ttl].
    /// With --replicate, a silent master is replaced after 10s, or after this time if it is given and shorter
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    pub lease_ttl: Option<Duration>,
    /// Take this name and id over from a live broker at another address
    #[arg(long, switch = false)]
    pub takeover: bool,
    /// Form a group with the other brokers of this name: one is the master, the others copy its log
    /// and take over when it dies. The value says when a send is acknowledged [default: no copies]
    #[arg(long, value_name = "WHEN", value_enum)]
    pub replicate: Option<ReplicateMode>,
    /// With --replicate: refuse sends while fewer than this many members are in sync, the master included
    #[arg(long, value_name = "N", default_value = "1", value_parser = count(1..))]
    pub min_in_sync: usize,
    /// With --replicate: a slave that lags for longer than this is removed from the in-sync set; if --min-in-sync
    /// needs it, it stays, and sends are refused
    #[arg(long, value_name = "DURATION", value_parser = parse_duration, default_value = "3s")]
    pub slave_lag_max: Duration,
    /// With --replicate: where to serve slaves [default: --listen, with the next port]
    #[arg(long, value_name = "HOST:PORT", value_parser = parse_host_port)]
    pub ha_listen: Option<String>,
    /// With --replicate: where slaves reach this broker [default: the host of --advertise and the port of --ha-listen;
    /// but --ha-listen itself if it is no wildcard, and --listen has an IP address and is the advertised address]
    #[arg(long, value_name = "HOST:PORT", value_parser = parse_host_port)]
    pub ha_advertise: Option<String>,
    /// With --replicate: also serve the list of topics two ports below --listen, where Apache RocketMQ's
    /// slaves ask for it
    #[arg(long, switch = false)]
    pub stock_slaves: bool,
    /// With --replicate: send consumers that are far behind to a slave, until they have caught up
    /// (RocketMQ's slaveReadEnable)
    #[arg(long, switch = false)]
    pub slave_reads: bool,
    /// With --slave-reads: a consumer is far behind if its next message is more than this many bytes
    /// from the end of the log [default: 40% of the memory]
    #[arg(long, value_name = "BYTES", value_parser = parse_bytes::<u64>)]
    pub slave_reads_behind: Option<u64>,
    /// Run as a single broker on the data of a former group member; run `signpost groups clean` first
    #[arg(long, switch = false)]
    pub leave_group: bool,
    /// Create topics with their first message
    #[arg(long, switch = true)]
    pub auto_create_topics: bool,
    /// The maximum number of queues of an automatically created topic
    #[arg(long, value_name = "N", default_value = "4",
          value_parser = clap::value_parser!(u32).range(1..=1024))]
    pub default_topic_queues: u32,
    /// The maximum number of topics; a value above 200,000 counts as 200,000
    #[arg(long, value_name = "N", default_value = "10000", value_parser = count(16..))]
    pub topics_max: usize,
    /// The maximum number of consumer groups; no further ones are created
    #[arg(long, value_name = "N", default_value = "10000", value_parser = count(1..))]
    pub groups_max: usize,
    /// Delays of the delay levels from 1 on (RocketMQ's messageDelayLevel); retries use them from
    /// level 3 on
    #[arg(long, value_name = "DURATION,…", value_delimiter = ',', value_parser = parse_duration,
          default_value = "1s,5s,10s,30s,1m,2m,3m,4m,5m,6m,7m,8m,9m,10m,20m,30m,1h,2h")]
    pub delay_levels: Vec<Duration>,
    /// Largest body of a message, 8MiB at most
    #[arg(long, value_name = "BYTES", default_value = "4MiB", value_parser = parse_bytes::<u64>)]
    pub message_size_max: u64,
    /// The maximum bytes of messages that wait to be stored. Messages that wait for their topic have a
    /// separate limit of the same size. Beyond either limit, sends are answered SYSTEM_BUSY
    #[arg(long, value_name = "BYTES", default_value = "64MiB", value_parser = parse_bytes::<usize>)]
    pub pending_max: usize,
    /// The maximum number of message reads that run at the same time
    #[arg(long, value_name = "N", default_value = "64",
          value_parser = clap::value_parser!(u32).range(1..=1024))]
    pub reads_at_once: u32,
    /// The maximum number of reads, running and queued together; further ones are answered SYSTEM_BUSY.
    /// A query for the first offset of a new group gets no answer then
    #[arg(long, value_name = "N", default_value = "10000", value_parser = count(1..))]
    pub reads_max: usize,
    /// The maximum number of pulls that wait for messages; further ones are told to retry soon (FLOW_CONTROL)
    #[arg(long, value_name = "N", default_value = "100000", value_parser = count(1..))]
    pub held_pulls_max: usize,
    /// The maximum number of connections; further ones wait
    #[arg(long, value_name = "N", default_value = "10000", value_parser = count(1..))]
    pub connections_max: usize,
    /// The maximum number of requests in progress on one connection; further ones wait unread. Pulls
    /// that wait for messages count too, and may use at most three quarters of this number
    #[arg(long, value_name = "N", default_value = "4096", value_parser = count(4..))]
    pub in_flight_max: usize,
    /// Where to serve metrics for Prometheus, under /metrics, over HTTP [default: nowhere]
    #[arg(long, value_name = "HOST:PORT", value_parser = parse_host_port)]
    pub metrics_listen: Option<String>,
    /// Size of each new file of the message log, 1GiB at most
    #[arg(long, value_name = "BYTES", default_value = "1GiB", value_parser = parse_bytes::<u64>)]
    pub segment_size: u64,
    /// When a send is acknowledged
    #[arg(long, value_name = "WHEN", value_enum, default_value = "sync")]
    pub flush: FlushMode,
    /// With --flush async: how often the log is synced; a power cut may lose what was written since the last sync
    #[arg(long, value_name = "DURATION", value_parser = parse_duration, default_value = "500ms")]
    pub flush_interval: Duration,
    /// How often queues and index are synced to disk; a start replays the log that was written since the last time
    #[arg(long, value_name = "DURATION", value_parser = parse_duration, default_value = "5s")]
    pub checkpoint_interval: Duration,
    /// How long messages are kept at least; then they are deleted, a whole log file at a time
    #[arg(long, value_name = "DURATION", value_parser = parse_duration, default_value = "72h")]
    pub retention: Duration,
    /// With more than this share of the disk used, the oldest log files are deleted, whatever their age
    #[arg(long, value_name = "SHARE", default_value = "0.85")]
    pub disk_clean_above: f64,
    /// With more than this share of the disk used, sends are answered SERVICE_NOT_AVAILABLE
    #[arg(long, value_name = "SHARE", default_value = "0.9")]
    pub disk_refuse_above: f64,
    /// A connection on which nothing moves for this long is closed.
    #[arg(skip = Duration::from_secs(120))]
    pub idle: Duration,
    /// How long a stop waits for the name cluster, and then for answers that are under way.
    #[arg(skip = Duration::from_secs(5))]
    pub drain: Duration,
}

/// Why a broker cannot run with its configuration.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("`{option}` {problem}")]
pub struct ConfigError {
    /// The option, without its dashes.
    pub option: &'static str,
    /// What is wrong, and what would be right.
    pub problem: String,
}

impl StoreOptions {
    /// A broker's default store options, for the log with this id.
    pub fn of(log_id: u64) -> Self {
        // A broker must be given these options, but none of them matters to its store.
        let required = ["broker", "--namesrv=unused", "--name=unused", "--data-dir=unused"];
        BrokerConfig::parse_from(required).store_options(log_id)
    }
}

impl BrokerConfig {
    /// The options of the broker's store. `log_id` distinguishes its commit log from all others.
    pub(crate) fn store_options(&self, log_id: u64) -> StoreOptions {
        StoreOptions {
            segment_bytes: self.segment_size,
            max_pending_bytes: self.pending_max,
            log_id,
            flush: match self.flush {
                FlushMode::Sync => Flush::Sync,
                FlushMode::Async => Flush::Async { interval: self.flush_interval },
            },
            checkpoint_every: self.checkpoint_interval,
            write_out_at: 32 * 1024,
            unwritten_max: 128 * 1024,
            queue_file_entries: 300_000,
            index_entries: 512 * 1024,
            retention: Retention {
                age: self.retention,
                clean_above: self.disk_clean_above,
                refuse_above: self.disk_refuse_above,
            },
            wall_ms: clock::wall_ms,
        }
    }

    /// The delay of each level, beginning with level 1.
    pub(crate) fn delay_levels_ms(&self) -> Vec<i64> {
        let ms = |delay: &Duration| i64::try_from(delay.as_millis()).unwrap_or(i64::MAX);
        self.delay_levels.iter().map(ms).collect()
    }

    /// Checks how the options fit together, without touching files or the network. The range of a single number is
    /// checked when it is read.
    pub fn check(&self) -> Result<(), ConfigError> {
        let error = |option, problem: String| Err(ConfigError { option, problem });
        if self.namesrv.is_empty() {
            return error("namesrv", "must name at least one replica, as http://host:port".into());
        }
        if self.id != MASTER_ID {
            let why = "must be 0: for a slave, give all brokers of this name `replicate`, and the \
                       name cluster gives them their ids";
            return error("id", format!("{why} (got {})", self.id));
        }
        self.check_replication()?;
        if self.lease_ttl.is_some_and(|ttl| !(LEASE_TTL_MIN..=LEASE_TTL_MAX).contains(&ttl)) {
            return error("lease-ttl", "must be from 10ms to 24h, or left out".into());
        }
        for (option, name) in [("cluster", &self.cluster), ("name", &self.name)] {
            names::check(name).or_else(|problem| error(option, problem))?;
        }
        if !(1..=8 << 20).contains(&self.message_size_max) {
            return error("message-size-max", "must be from 1 to 8388608 (8 MiB)".into());
        }
        let least = self.message_size_max + MESSAGE_OVERHEAD_BYTES;
        if !(least..=SEGMENT_MAX_BYTES).contains(&self.segment_size) {
            let problem = format!(
                "must be from {least} (message-size-max plus a record's overhead) to \
                 {SEGMENT_MAX_BYTES} (1 GiB)"
            );
            return error("segment-size", problem);
        }
        if (self.pending_max as u64) < least {
            return error("pending-max", format!("must be at least {least}"));
        }
        let delays = self.delay_levels_ms();
        if !(1..=DELAY_LEVELS_MAX).contains(&delays.len())
            || delays.iter().any(|delay| !(1..=DELAY_MAX_MS).contains(delay))
        {
            let problem = format!(
                "must be from 1 to {DELAY_LEVELS_MAX} delays, each of at least 1 ms and at most 30 days"
            );
            return error("delay-levels", problem);
        }
        let longest_delay = delays.into_iter().max().unwrap_or_default();
        if self.retention.as_millis() <= u128::from(longest_delay.unsigned_abs()) {
            let problem =
                format!("must be longer than the longest delay level ({longest_delay} ms)");
            return error("retention", problem);
        }
        if self.flush_interval.as_millis() == 0 {
            return error("flush-interval", "must be at least 1 ms".into());
        }
        if self.checkpoint_interval.as_millis() == 0 {
            return error("checkpoint-interval", "must be at least 1 ms".into());
        }
        if !(0.0..=1.0).contains(&self.disk_clean_above)
            || !(self.disk_clean_above..=1.0).contains(&self.disk_refuse_above)
        {
            let (clean, refuse) = (self.disk_clean_above, self.disk_refuse_above);
            let problem = format!(
                "({clean}) must be at most `disk-refuse-above` ({refuse}), and both must be from 0 to 1"
            );
            return error("disk-clean-above", problem);
        }
        Ok(())
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use clap::{CommandFactory as _, FromArgMatches as _};

    use super::*;

    /// The configuration of a broker that is given only the required options and `options`.
    pub(crate) fn config(options: &[&str]) -> BrokerConfig {
        let line = ["broker", "--namesrv=n:8876", "--name=broker-a", "--data-dir=data"];
        let command = BrokerConfig::command().args_override_self(true);
        let read = command.get_matches_from([&line, options].concat());
        BrokerConfig::from_arg_matches(&read).unwrap()
    }

    #[test]
    fn what_cannot_be_is_refused_with_the_option_s_name() {
        assert_eq!(config(&[]).check(), Ok(()));
        for (wrong, named) in [
            ("--replicate=sync;--slave-reads;--stock-slaves", "slave-reads"),
            ("--replicate=sync;--leave-group", "leave-group"),
            ("--replicate=sync;--ha-advertise=0.0.0.0:1", "ha-advertise"),
            ("--replicate=sync;--ha-advertise=h:0", "ha-advertise"),
            ("--replicate=sync;--slave-reads-behind=1GiB", "slave-reads-behind"),
            ("--replicate=sync;--min-in-sync=65", "min-in-sync"),
            ("--replicate=sync;--slave-lag-max=199ms", "slave-lag-max"),
            ("--replicate=sync;--listen=h:65535", "ha-listen"),
            ("--id=1", "id"),
            ("--lease-ttl=9ms", "lease-ttl"),
            ("--lease-ttl=25h", "lease-ttl"),
            ("--min-in-sync=2", "min-in-sync"),
            ("--ha-listen=h:1", "ha-listen"),
            ("--slave-reads", "slave-reads"),
            ("--cluster=", "cluster"),
            ("--name=a b", "name"),
            ("--message-size-max=9MiB", "message-size-max"),
            ("--segment-size=4KiB", "segment-size"),
            ("--pending-max=4KiB", "pending-max"),
            ("--delay-levels=1s,0s", "delay-levels"),
            (&format!("--delay-levels=1s{}", ",1s".repeat(DELAY_LEVELS_MAX)), "delay-levels"),
            ("--retention=2h", "retention"),
            ("--flush-interval=0s", "flush-interval"),
            ("--checkpoint-interval=0s", "checkpoint-interval"),
            ("--disk-clean-above=0.95", "disk-clean-above"),
            ("--disk-refuse-above=1.5", "disk-clean-above"),
        ] {
            let options: Vec<_> = wrong.split(';').collect();
            assert_eq!(config(&options).check().unwrap_err().option, named, "{wrong}");
        }
    }
}
