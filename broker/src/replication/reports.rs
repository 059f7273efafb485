//! The answers to `mqadmin haStatus` (907) and `getBrokerEpoch` (1007), and the metrics of a member.
//! Source: RocketMQ `AutoSwitchHAService.getRuntimeInfo`, `AdminBrokerProcessor`.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use prometheus_client::metrics::counter::ConstCounter;
use prometheus_client::metrics::gauge::ConstGauge;
use prometheus_client::registry::Registry;
use signpost_remoting::body::json;
use signpost_remoting::body::replication::{
    BrokerEpochs, EpochRange, HaStatus, MasterConnection, SlaveConnection,
};

use super::Replication;
use super::in_sync::SlaveState;
use super::mastership::Mastership;
use crate::clock;
use crate::config::MASTER_ID;
use crate::refused::{Answer, Refused, done};
use crate::service::Service;

impl Service {
    /// The id under which routes name this broker.
    pub(crate) fn id_in_routes(&self) -> u64 {
        let slave = self.replication.as_ref().filter(|_| self.is_slave());
        slave.map_or(MASTER_ID, |replication| replication.member())
    }

    /// Adds the metrics of a group's member. A broker that is in no group counts as a master that is alone.
    pub(crate) fn register_replication(&self, registry: &mut Registry) {
        let (mut epoch, mut in_sync, mut truncated, mut slaves) = (0, 1, 0, Vec::new());
        if let Some(replication) = &self.replication {
            let roles = replication.roles.borrow().clone();
            (epoch, in_sync) = (roles.master_epoch, roles.in_sync.len());
            truncated = replication.truncated_bytes.load(Ordering::Relaxed);
            if let Some(mastership) = replication.mastership() {
                in_sync = mastership.in_sync.lock().size();
                slaves = mastership.slaves();
            }
        }
        let (end, confirmed) = (self.reader.written(), self.reader.confirmed_end());
        let behind = |has: u64| end.saturating_sub(has) as i64;
        let slowest = slaves.iter().map(|slave| slave.has).min().unwrap_or(end);
        for (name, help, value) in [
            ("master", "1 at the master of a group, 0 at a slave", i64::from(!self.is_slave())),
            ("master_epoch", "The latest master epoch that this broker knows", epoch.into()),
            ("in_sync_members", "Members of the in-sync set", in_sync as i64),
            ("unconfirmed_bytes", "Bytes beyond the confirm offset", behind(confirmed)),
            ("slaves", "Slaves that are connected", slaves.len() as i64),
            ("slave_behind_bytes", "Bytes that the slowest connected slave lacks", behind(slowest)),
        ] {
            registry.register(format!("replication_{name}"), help, ConstGauge::new(value));
        }
        let help = "Bytes that this broker has cut off its log as a slave";
        registry.register("replication_truncated_bytes", help, ConstCounter::new(truncated));
    }

    /// GET_BROKER_HA_STATUS (907). A broker that is in no group is a master without slaves.
    pub(crate) fn ha_status(&self) -> Answer {
        let end = self.reader.written();
        let alone =
            HaStatus { master: true, master_commit_log_max_offset: end, ..HaStatus::default() };
        let status = match &self.replication {
            None => alone,
            Some(replication) => match replication.mastership() {
                Some(mastership) => with_slaves(alone, &mastership),
                None => of_slave(replication, end),
            },
        };
        Ok(done().with_body(json::standard(&status)))
    }

    /// GET_BROKER_EPOCH_CACHE (1007).
    pub(crate) async fn epochs(self: Arc<Self>) -> Answer {
        if self.replication.is_none() {
            let text = "this request only for controllerMode: a broker has epochs with --replicate";
            return Err(Refused::system(text));
        }
        let log = self.store.log_state().await?;
        let epochs = log.epochs.all();
        let ends = epochs.iter().skip(1).map(|next| next.start).chain([log.end]);
        let ranges = epochs.iter().zip(ends).map(|(epoch, end_offset)| EpochRange {
            epoch: epoch.number,
            start_offset: epoch.start,
            end_offset,
        });
        Ok(done().with_body(json::standard(&BrokerEpochs {
            cluster_name: self.config.cluster.clone(),
            broker_name: self.config.name.clone(),
            broker_id: self.id_in_routes(),
            epoch_list: ranges.collect(),
            max_offset: log.end,
        })))
    }
}

fn with_slaves(master: HaStatus, mastership: &Mastership) -> HaStatus {
    let (end, now_ms) = (master.master_commit_log_max_offset, clock::wall_ms());
    let connection = |slave: SlaveState| {
        let (peer, traffic) = mastership.connections.lock().get(&slave.id)?.clone();
        let counts = *traffic.lock();
        Some(SlaveConnection {
            addr: peer.to_string(),
            slave_ack_offset: slave.has,
            diff: end.saturating_sub(slave.has),
            in_sync: slave.is_in_set,
            transferred_byte_in_second: counts.bytes_a_second(now_ms),
            // Before the first block the slave's own offset is the next one.
            transfer_from_where: counts.next_offset.max(slave.has),
        })
    };
    let ha_connection_info = mastership.slaves().into_iter().filter_map(connection).collect();
    let in_sync_slave_nums = mastership.in_sync.lock().size().saturating_sub(1);
    HaStatus { in_sync_slave_nums, ha_connection_info, ..master }
}

fn of_slave(replication: &Replication, end: u64) -> HaStatus {
    let counts = *replication.from_master.lock();
    let ha_client_runtime_info = MasterConnection {
        master_addr: replication.roles.borrow().ha_address.clone(),
        transferred_byte_in_second: counts.bytes_a_second(clock::wall_ms()),
        max_offset: end,
        last_read_timestamp: counts.last_block_ms,
        last_write_timestamp: counts.last_report_ms,
        master_flush_offset: 0,
    };
    HaStatus { ha_client_runtime_info, ..HaStatus::default() }
}

/// The traffic on one connection of the HA port. Times are those of the wall clock, in ms. 0: never.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Traffic {
    pub(super) last_block_ms: i64,
    pub(super) last_report_ms: i64,
    /// The log offset after the last block.
    pub(super) next_offset: u64,
    /// The bytes in the second of the last block, and in the second before it.
    bytes: (u64, u64),
}

impl Traffic {
    /// Counts a block with this many bytes of the log, which ends at this offset. A heartbeat has no bytes.
    pub(super) fn add(&mut self, bytes: usize, next_offset: u64, now_ms: i64) {
        let (this, last) = self.bytes_at(now_ms);
        (self.bytes, self.next_offset) = ((this + bytes as u64, last), next_offset);
        self.last_block_ms = now_ms;
    }

    /// The bytes of the last whole second.
    pub(super) fn bytes_a_second(&self, now_ms: i64) -> u64 {
        self.bytes_at(now_ms).1
    }

    fn bytes_at(&self, now_ms: i64) -> (u64, u64) {
        match now_ms / 1000 - self.last_block_ms / 1000 {
            0 => self.bytes,
            1 => (0, self.bytes.0),
            _ => (0, 0),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_rate_is_that_of_the_last_whole_second() {
        let mut counts = Traffic::default();
        counts.add(10, 10, 5_100);
        counts.add(20, 30, 5_900);
        assert_eq!([5_999, 6_000, 7_000].map(|ms| counts.bytes_a_second(ms)), [0, 30, 0]);
        counts.add(5, 35, 6_500);
        assert_eq!([6_600, 7_000, 1_000].map(|ms| counts.bytes_a_second(ms)), [30, 5, 0]);
    }
}
