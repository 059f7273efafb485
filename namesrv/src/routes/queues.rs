//! The setters of topics and their queues. `write.rs` has those of the other rows.
//!
//! A registration may have 200,000 topics, so each lookup and each copy matters here.

use std::sync::Arc;

use signpost_raft::machine::Index;

use super::pace::Pace;
use super::row::{Name, QueueRow, TopicRow, queue_share, topic_share};
use super::tables::RouteTables;

impl RouteTables {
    /// Removes a topic that a broker no longer has. Queues that an operator has made stay.
    pub(super) fn unregister_queue(&mut self, index: Index, topic: &Name, broker: &Name) {
        let row = self.topic(topic).and_then(|row| row.queue(broker));
        if row.is_some_and(|row| row.registered) && self.take_queue(index, topic, broker) {
            self.update_index(broker, |names| names.topics.remove(topic));
        }
    }

    /// Sets a broker's queues of a topic. Returns whether clients see a change.
    pub(super) fn put_queue(
        &mut self,
        index: Index,
        topic: &Name,
        broker: &Name,
        row: QueueRow,
    ) -> bool {
        let Some(existing) = self.topics.get(topic) else {
            self.put_first_queue(index, topic.clone(), broker.clone(), row);
            return true;
        };
        let place = existing.place_of(broker);
        let visible = match place {
            Ok(place) => {
                let before = &existing.queues[place].1;
                if *before == row {
                    return false;
                }
                let visible = before.queues != row.queues || before.mapping != row.mapping;
                self.remove_share(queue_share(topic, broker, before));
                visible
            }
            Err(_) => {
                self.names.entry(broker.clone()).or_default().topics.insert(topic.clone());
                true
            }
        };
        self.add_share(queue_share(topic, broker, &row));
        self.update_topic(index, topic, visible, |queues| match place {
            Ok(place) => queues[place].1 = row,
            Err(place) => {
                // Without this the capacity would double, and most topics get no further broker.
                queues.reserve_exact(1);
                queues.insert(place, (broker.clone(), row));
            }
        });
        visible
    }

    fn put_first_queue(&mut self, index: Index, topic: Name, broker: Name, row: QueueRow) {
        self.add_share(queue_share(&topic, &broker, &row));
        let queues = vec![(broker.clone(), row)];
        let row = TopicRow { queues, modified: index, order_conf_modified: 0 };
        self.add_share(topic_share(&topic, &row));
        self.topics.insert(topic.clone(), Arc::new(row));
        self.names.entry(broker).or_default().topics.insert(topic.clone());
        self.deletions.forget(&topic);
        self.note_topic(topic);
    }

    /// Removes a broker's queues from a topic, and the topic with its last queues. Returns whether there were any.
    /// The caller updates the derived index.
    pub(super) fn take_queue(&mut self, index: Index, topic: &Name, broker: &Name) -> bool {
        let Some(existing) = self.topics.get(topic) else { return false };
        let Ok(place) = existing.place_of(broker) else { return false };
        // From here on there must be no second reference to the row. Otherwise each removal would copy the whole
        // list, even if no reader sees the row.
        let is_last = existing.queues.len() == 1;
        self.remove_share(queue_share(topic, broker, &existing.queues[place].1));
        if is_last {
            self.remove_topic(index, topic);
        } else {
            self.update_topic(index, topic, true, |queues| drop(queues.remove(place)));
        }
        true
    }

    /// Removes the queues of several brokers, sorted by name, from a topic. Returns how many had queues.
    pub(super) async fn remove_queues(
        &mut self,
        index: Index,
        topic: &Name,
        brokers: &[Name],
        pace: &mut Pace,
    ) -> u32 {
        let Some(existing) = self.topics.get(topic) else { return 0 };
        let is_gone = |(name, _): &(Name, QueueRow)| brokers.binary_search(name).is_ok();
        let mut gone = Vec::with_capacity(brokers.len());
        for (broker, row) in existing.queues.iter().filter(|queue| is_gone(queue)) {
            pace.row().await;
            gone.push((broker.clone(), queue_share(topic, broker, row)));
        }
        if gone.len() == existing.queues.len() {
            self.remove_topic(index, topic);
        } else if !gone.is_empty() {
            // All are removed at once. One by one, each would move all rows behind it.
            self.update_topic(index, topic, true, |queues| queues.retain(|queue| !is_gone(queue)));
        }
        for (broker, share) in &gone {
            pace.row().await;
            self.remove_share(*share);
            self.update_index(broker, |names| names.topics.remove(topic));
        }
        u32::try_from(gone.len()).unwrap_or(u32::MAX)
    }

    fn remove_topic(&mut self, index: Index, topic: &Name) {
        if let Some(row) = self.topics.remove(topic) {
            self.remove_share(topic_share(topic, &row));
        }
        self.deletions.add(topic.clone(), index, ());
        self.note_topic(topic.clone());
    }

    /// Notes that clients see a change of this topic's queues.
    fn note_topic(&mut self, topic: Name) {
        self.history.touch(&topic);
        self.changes.add_topic(topic);
    }

    /// Notes that a topic's order configuration has changed, if the topic exists.
    pub(super) fn stamp_order_conf(&mut self, index: Index, topic: &str) {
        let Some(row) = self.topics.get_mut(topic) else { return };
        let row = Arc::make_mut(row);
        let before = topic_share(topic, row);
        row.order_conf_modified = index;
        let after = topic_share(topic, row);
        self.remove_share(before);
        self.add_share(after);
    }

    fn update_topic(
        &mut self,
        index: Index,
        topic: &Name,
        visible: bool,
        update: impl FnOnce(&mut Vec<(Name, QueueRow)>),
    ) {
        let Some(row) = self.topics.get_mut(topic) else { return };
        let row = Arc::make_mut(row);
        update(&mut row.queues);
        if visible {
            let before = topic_share(topic, row);
            row.modified = index;
            let after = topic_share(topic, row);
            self.remove_share(before);
            self.add_share(after);
            self.note_topic(topic.clone());
        }
    }
}
