//! Which member a consumer is told to pull from next. One that is far behind reads from the disk, so it is sent to a
//! slave, where it does not slow the master's sends. Source: RocketMQ `PullMessageProcessor.composeResponseHeader`.
//!
//! RocketMQ always names the group's `whichBrokerWhenConsumeSlowly`. But members keep their ids for life, so that member
//! may be the master, far behind, or gone. Here it is named only if it can serve; otherwise another slave is.

use super::in_sync::SlaveState;
use crate::config::MASTER_ID;
use crate::service::Service;
use crate::store::read::{Batch, Status};

impl Service {
    /// The id in routes of the member that should serve the pull after this batch. `wished` is the group's
    /// `whichBrokerWhenConsumeSlowly`. Reads files.
    pub(crate) fn next_server(&self, topic: &str, queue: i32, batch: &Batch, wished: i64) -> u64 {
        let (Some(limit), Some(replication)) = (self.slave_reads_behind, &self.replication) else {
            return MASTER_ID;
        };
        let has_more = matches!(batch.status, Status::Found | Status::NoMatch)
            && batch.next_offset < batch.max_offset;
        if !has_more || wished == 0 {
            return MASTER_ID;
        }
        let next = self.reader.position(topic, queue, batch.next_offset);
        let is_far_behind = |next: &u64| self.reader.confirmed_end().saturating_sub(*next) > limit;
        let Some(next) = next.filter(is_far_behind) else { return MASTER_ID };
        match replication.mastership() {
            Some(mastership) => choose(&mastership.slaves(), wished, next).unwrap_or(MASTER_ID),
            None => replication.member(),
        }
    }
}

/// A slave that keeps up and has the message at the log offset `next`: the wished one, or else the first.
fn choose(slaves: &[SlaveState], wished: i64, next: u64) -> Option<u64> {
    let able = slaves.iter().filter(|slave| slave.is_in_set && slave.keeps_up && slave.has > next);
    able.map(|slave| slave.id).min_by_key(|id| (id.cast_signed() != wished, *id))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_wished_slave_is_named_only_if_it_can_serve() {
        let able = |id| SlaveState { id, has: 100, is_in_set: true, keeps_up: true };
        let slaves = [
            SlaveState { is_in_set: false, ..able(2) },
            SlaveState { keeps_up: false, ..able(3) },
            SlaveState { has: 50, ..able(4) },
            able(5),
            able(6),
        ];
        assert_eq!(choose(&slaves, 6, 50), Some(6));
        for wished in [-1, 1, 2, 3, 4, 5, 7] {
            assert_eq!(choose(&slaves, wished, 50), Some(5), "{wished}");
        }
        assert_eq!(choose(&slaves, 1, 49), Some(4));
        assert_eq!(choose(&slaves, 6, 100), None);
    }
}
