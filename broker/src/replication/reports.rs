//! What `mqadmin haStatus` (907) and `getBrokerEpoch` (1007) are told. Source: RocketMQ `AutoSwitchHAService.getRuntimeInfo`,
//! `AdminBrokerProcessor`.

use std::sync::Arc;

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
        let slave = self.replication.as_ref().filter(|replication| !replication.is_master());
        slave.map_or(MASTER_ID, |replication| replication.member())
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
        let (peer, traffic) = mastership.connections().get(&slave.id)?.clone();
        let counts = *traffic.counts();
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
    let in_sync_slave_nums = mastership.in_sync().size().saturating_sub(1);
    HaStatus { in_sync_slave_nums, ha_connection_info, ..master }
}

fn of_slave(replication: &Replication, end: u64) -> HaStatus {
    let counts = *replication.from_master.counts();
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
