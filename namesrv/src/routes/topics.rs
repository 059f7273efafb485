//! Operators' changes of topics and permissions (`REGISTER_TOPIC_IN_NAMESRV`, `WIPE_WRITE_PERM_OF_BROKER` and
//! `ADD_WRITE_PERM_OF_BROKER`). The removal of a broker changes its queues here too. A deletion
//! (`DELETE_TOPIC_IN_NAMESRV`) needs only the setter [`RouteTables::remove_queues`].
//!
//! Operators change the tables, but not what brokers have registered. So an unchanged registration does not undo a change.

use std::collections::BTreeMap;

use signpost_raft::machine::Index;
use signpost_remoting::perm::{READ, WRITE};

use super::command::{BrokerName, QueueConfig, Refusal, RouteOutcome};
use super::early::EarlyTables;
use super::pace::Pace;
use super::row::{Name, QueueRow};
use super::tables::RouteTables;

/// How a broker name's queues change in all its topics.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum BrokerQueuesChange {
    Removed,
    Writable,
    ReadOnly,
}

impl RouteTables {
    pub(super) async fn put_topic(
        &mut self,
        index: Index,
        topic: &str,
        brokers: BTreeMap<BrokerName, QueueConfig>,
        pace: &mut Pace,
    ) -> RouteOutcome {
        if let Some(unknown) = brokers.keys().find(|name| self.broker(name).is_none()) {
            let broker_name = unknown.clone();
            return RouteOutcome::Refused(Refusal::UnknownBroker { broker_name });
        }
        let topic = self.topic_name(topic);
        let mut changed = 0;
        for (broker, queues) in brokers {
            pace.row().await;
            let broker = self.name(&broker);
            let before = self.queue(&topic, &broker);
            let registered = before.is_some_and(|row| row.registered);
            let mapping = before.and_then(|row| row.mapping.clone());
            let row = QueueRow { queues, registered, mapping };
            changed += u32::from(self.put_queue(index, &topic, &broker, row));
        }
        RouteOutcome::Written { changed }
    }

    pub(super) async fn set_write_permission(
        &mut self,
        index: Index,
        cluster: Option<&str>,
        broker_name: BrokerName,
        writable: bool,
        pace: &mut Pace,
    ) -> RouteOutcome {
        if cluster.is_some_and(|cluster| !self.is_in_cluster(cluster, &broker_name)) {
            return RouteOutcome::Refused(Refusal::UnknownBroker { broker_name });
        }
        let broker = self.name(&broker_name);
        let change =
            if writable { BrokerQueuesChange::Writable } else { BrokerQueuesChange::ReadOnly };
        self.show_early(index, &broker, change, pace);
        RouteOutcome::Written { changed: self.change_queues(index, &broker, change, pace).await }
    }

    /// Shows early tables to readers, if this change of a broker's topics takes several steps. `self` must have
    /// everything else that the command does.
    pub(super) fn show_early(
        &self,
        index: Index,
        broker: &Name,
        change: BrokerQueuesChange,
        pace: &Pace,
    ) {
        if let Some(show) = pace.early_publisher(self.topics_of_len(broker)) {
            let broker = broker.clone();
            let change = move |tables: &mut Self, topic: &Name| {
                tables.change_queue(index, topic, &broker, change);
            };
            show(EarlyTables::new(index, self.clone(), Box::new(change)));
        }
    }

    /// Changes a broker name's queues in all its topics. Returns how many topics have changed.
    pub(super) async fn change_queues(
        &mut self,
        index: Index,
        broker: &Name,
        change: BrokerQueuesChange,
        pace: &mut Pace,
    ) -> u32 {
        let topics = self.names.get(broker).map(|names| names.topics.clone()).unwrap_or_default();
        if change == BrokerQueuesChange::Removed {
            // The set of this broker's topics is emptied in one step, instead of topic by topic.
            self.update_index(broker, |names| names.topics.clear());
        }
        let mut changed = 0;
        for topic in &topics {
            pace.row().await;
            changed += u32::from(self.change_queue(index, topic, broker, change));
        }
        changed
    }

    /// Like [`Self::change_queues`], but for one topic.
    fn change_queue(
        &mut self,
        index: Index,
        topic: &Name,
        broker: &Name,
        change: BrokerQueuesChange,
    ) -> bool {
        if change == BrokerQueuesChange::Removed {
            return self.take_queue(index, topic, broker);
        }
        let writable = change == BrokerQueuesChange::Writable;
        let Some(mut row) = self.queue(topic, broker).cloned() else { return false };
        // As in RocketMQ, an inherit bit is lost when the write permission is restored.
        row.queues.perm = if writable { READ | WRITE } else { row.queues.perm & !WRITE };
        self.put_queue(index, topic, broker, row)
    }
}
