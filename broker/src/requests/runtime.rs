//! What operators ask of the broker itself: its statistics, its configuration, and the removal of old
//! messages. Source: RocketMQ `AdminBrokerProcessor`, `StoreStatsService`.

use std::sync::Arc;

use signpost_remoting::RemotingCommand;
use signpost_remoting::body::KvTable;
use signpost_remoting::broker::StatsHeader;
use signpost_remoting::command::PROTOCOL_VERSION;
use signpost_remoting::message::properties;

use crate::config::{FlushMode, ReplicateMode};
use crate::refused::{Answer, Refused, done};
use crate::service::Service;
use crate::statistics::Totals;

impl Service {
    /// GET_BROKER_RUNTIME_INFO (28): what `mqadmin clusterList` and `brokerStatus` show.
    pub(super) async fn runtime_info(self: Arc<Self>) -> Answer {
        let disk = self.blocking(|service| {
            let earliest = service.reader.earliest_store_time().map_err(Refused::not_read)?;
            Ok((earliest, service.reader.stats(), service.capacity()))
        });
        let (earliest_ms, stats, capacity) = disk.await?;
        let zero = || "0".to_owned();
        let metrics = &self.metrics;
        let Totals { messages: put, bytes: put_bytes, .. } = metrics.broker_put.totals();
        let got = metrics.broker_got.totals().messages;
        let average = put_bytes as f64 / put.max(1) as f64;
        let [put_rate, got_rate, found_rate, missed_rate] = metrics.rates();
        let three = |rates: [f64; 3]| rates.map(|rate| format!("{rate:.2}")).join(" ");
        let table = [
            ("brokerActive", (!self.is_slave()).to_string()),
            ("brokerVersion", PROTOCOL_VERSION.to_string()),
            ("brokerVersionDesc", concat!("SIGNPOST_", env!("CARGO_PKG_VERSION")).to_owned()),
            ("bootTimestamp", metrics.started_ms.to_string()),
            ("putTps", three(put_rate)),
            // The first name is what 4.9's tools read, the second 5.x's.
            ("getTransferedTps", three(got_rate)),
            ("getTransferredTps", three(got_rate)),
            ("getFoundTps", three(found_rate)),
            ("getMissTps", three(missed_rate)),
            ("getTotalTps", three([0, 1, 2].map(|at| found_rate[at] + missed_rate[at]))),
            ("putMessageTimesTotal", put.to_string()),
            ("putMessageSizeTotal", put_bytes.to_string()),
            ("putMessageAverageSize", format!("{average:.2}")),
            ("putMessageEntireTimeMax", metrics.put_times.longest_ms().to_string()),
            ("putMessageDistributeTime", metrics.put_times.to_string()),
            ("getMessageEntireTimeMax", metrics.get_times.longest_ms().to_string()),
            // Sends are limited by their bytes, and have no queue. Queries share one limit with pulls.
            ("sendThreadPoolQueueSize", zero()),
            ("sendThreadPoolQueueCapacity", zero()),
            ("sendThreadPoolQueueHeadWaitTimeMills", zero()),
            ("queryThreadPoolQueueSize", self.reads.taken().to_string()),
            ("queryThreadPoolQueueCapacity", self.config.reads_max.to_string()),
            ("queryThreadPoolQueueHeadWaitTimeMills", zero()),
            ("pullThreadPoolQueueSize", self.reads.taken().to_string()),
            ("pullThreadPoolQueueCapacity", self.config.reads_max.to_string()),
            ("pullThreadPoolQueueHeadWaitTimeMills", zero()),
            ("heldPulls", self.held.count().to_string()),
            ("pageCacheLockTimeMills", zero()),
            ("earliestMessageTimeStamp", earliest_ms.unwrap_or(-1).to_string()),
            ("commitLogDiskRatio", format!("{:.4}", stats.disk_used_ratio)),
            ("consumeQueueDiskRatio", format!("{:.4}", stats.disk_used_ratio)),
            ("commitLogDirCapacity", capacity),
            ("startAcceptSendRequestTimeStamp", metrics.started_ms.to_string()),
            ("commitLogMinOffset", stats.log_start.to_string()),
            ("commitLogMaxOffset", stats.log_end.to_string()),
            // A message is in its queue before it is acknowledged or counted here, so dispatching never lags.
            ("dispatchBehindBytes", zero()),
            ("dispatchMaxBuffer", zero()),
            // There is no pool of buffers beside the log.
            ("remainTransientStoreBufferNumbs", zero()),
            ("remainHowManyDataToFlush", format!("{} B", stats.unsynced_bytes)),
            // The broker keeps no daily totals, so "today" counts from its start.
            ("msgPutTotalYesterdayMorning", zero()),
            ("msgPutTotalTodayMorning", zero()),
            ("msgPutTotalTodayNow", put.to_string()),
            ("msgGetTotalYesterdayMorning", zero()),
            ("msgGetTotalTodayMorning", zero()),
            ("msgGetTotalTodayNow", got.to_string()),
        ];
        let table = table.into_iter().map(|(key, value)| (key.into(), value.into())).collect();
        Ok(done().with_body(KvTable { table }.to_json()))
    }

    /// GET_BROKER_CONFIG (26), with RocketMQ's names.
    pub(super) fn broker_config(&self) -> Answer {
        let config = &self.config;
        let flush = match config.flush {
            FlushMode::Sync => "SYNC_FLUSH",
            FlushMode::Async => "ASYNC_FLUSH",
        };
        let role = match config.replicate {
            _ if self.is_slave() => "SLAVE",
            Some(ReplicateMode::Sync) => "SYNC_MASTER",
            Some(ReplicateMode::Async) | None => "ASYNC_MASTER",
        };
        let levels: Vec<_> = config.delay_levels_ms().into_iter().map(delay).collect();
        let table = [
            ("allAckInSyncStateSet", config.waits_for_slaves().to_string()),
            ("autoCreateTopicEnable", config.auto_create_topics.to_string()),
            ("brokerClusterName", config.cluster.clone()),
            ("brokerIP1", self.store_host.ip().to_string()),
            ("brokerId", self.id_in_routes().to_string()),
            ("brokerName", config.name.clone()),
            ("brokerRole", role.to_owned()),
            ("defaultTopicQueueNums", config.default_topic_queues.to_string()),
            ("enablePropertyFilter", false.to_string()),
            ("fileReservedTime", (config.retention.as_secs() / 3_600).to_string()),
            ("flushDiskType", flush.to_owned()),
            ("flushIntervalCommitLog", config.flush_interval.as_millis().to_string()),
            ("listenPort", self.store_host.port().to_string()),
            ("mappedFileSizeCommitLog", config.segment_size.to_string()),
            ("maxMessageSize", config.message_size_max.to_string()),
            ("messageDelayLevel", levels.join(" ")),
            ("regionId", properties::DEFAULT_REGION.to_owned()),
            ("rejectTransactionMessage", true.to_string()),
            ("slaveReadEnable", config.slave_reads.to_string()),
            ("storePathRootDir", config.data_dir.display().to_string()),
            ("timerWheelEnable", false.to_string()),
            ("traceOn", true.to_string()),
        ];
        // In Java's properties format a backslash is written twice.
        let lines = table.map(|(name, value)| format!("{name}={}\n", value.replace('\\', "\\\\")));
        Ok(done().with_body(lines.concat()))
    }

    /// VIEW_BROKER_STATS_DATA (315).
    pub(super) fn statistics(&self, request: &RemotingCommand) -> Answer {
        let StatsHeader { name, key } = StatsHeader::from_ext(&request.ext)?;
        let unknown = || Refused::system(format!("The stats <{name}> <{key}> not exist"));
        let passed = self.metrics.passed(&name, &key).ok_or_else(unknown)?;
        Ok(done().with_body(passed.to_json()))
    }

    /// CLEAN_EXPIRED_CONSUMEQUEUE (306), CLEAN_UNUSED_TOPIC (316), DELETE_EXPIRED_COMMITLOG (329):
    /// removes now what the retention no longer keeps. Queues go together with their part of the log.
    pub(super) async fn remove_old(self: Arc<Self>) -> Answer {
        self.clean().await;
        Ok(done())
    }

    /// The size of the disk with the log, as RocketMQ writes it.
    fn capacity(&self) -> String {
        match rustix::fs::statvfs(&self.config.data_dir) {
            Ok(disk) => {
                let [total, free] = [disk.f_blocks, disk.f_bfree]
                    .map(|blocks| blocks.saturating_mul(disk.f_frsize) as f64 / GIB);
                format!("Total : {total:.1} GiB, Free : {free:.1} GiB.")
            }
            Err(error) => {
                tracing::warn!(%error, "cannot tell how large the disk is");
                String::new()
            }
        }
    }
}

const GIB: f64 = (1_u64 << 30) as f64;

/// A delay as RocketMQ's configuration writes it, such as `10m`.
fn delay(delay_ms: i64) -> String {
    let units = [(86_400_000, "d"), (3_600_000, "h"), (60_000, "m"), (1_000, "s")];
    match units.into_iter().find(|(unit_ms, _)| delay_ms % unit_ms == 0) {
        Some((unit_ms, name)) => format!("{}{name}", delay_ms / unit_ms),
        None => format!("{delay_ms}ms"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn delays_have_the_largest_unit_that_fits() {
        let delays = [1_000, 90_000, 600_000, 7_200_000, 86_400_000, 1_500].map(delay);
        assert_eq!(delays, ["1s", "90s", "10m", "2h", "1d", "1500ms"]);
    }
}
