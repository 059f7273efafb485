//! A master writes each change of a topic or a group, and each offset reset, into its log, where it is confirmed like a
//! message. A slave's periodic copy of the tables (`tables.rs`) would lack what changed just before a failover.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use signpost_remoting::body::{SubscriptionGroup, json};

use crate::attributes::Attributes;
use crate::refused::Refused;
use crate::service::Service;
use crate::topics::Topic;

/// The most queues in one record of a reset. This many fit into the smallest segment.
const RESET_QUEUES_MAX: usize = 1024;

/// A change as the log has it. `None` means that the topic or the group was deleted.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) enum TableChange {
    Topic(String, Option<Topic>, Attributes),
    Group(String, Option<SubscriptionGroup>),
    Reset { group: String, topic: String, offsets: BTreeMap<i32, i64> },
}

impl Service {
    /// Writes a topic's current state into the log, if this broker is in a group. That happens at once; the future only
    /// waits until the slaves have it.
    pub(crate) fn share_topic(&self, name: &str) -> impl Future<Output = Result<(), Refused>> {
        self.share(|| {
            TableChange::Topic(name.to_owned(), self.topics.get(name), self.attributes.of(name))
        })
    }

    /// Like `share_topic`, for a consumer group.
    pub(crate) fn share_group(&self, name: &str) -> impl Future<Output = Result<(), Refused>> {
        self.share(|| TableChange::Group(name.to_owned(), self.groups.get(name)))
    }

    /// Writes a new retry topic into the log. A retry first waits as a delayed message, outside that topic, and the next
    /// master drops the retry unless the topic comes before it in the log.
    pub(crate) async fn share_topic_if_new(&self, name: &str) {
        if self.replication.is_some() && !self.topics.is_acknowledged(name).await {
            drop(self.share_topic(name));
        }
    }

    /// Resets a consumer group's offsets in a topic, and waits until the slaves have that.
    pub(crate) async fn reset_and_share(
        &self,
        group: &str,
        topic: &str,
        offsets: &BTreeMap<i32, i64>,
    ) -> Result<(), Refused> {
        self.change_offsets(topic, |table| table.reset(group, topic, offsets))?;
        self.held.wake(topic, None);
        let current = |id: &i32| Some((*id, self.offsets.get(group, topic, *id)?));
        for queues in Vec::from_iter(offsets.keys().copied()).chunks(RESET_QUEUES_MAX) {
            let shared = self.share(|| {
                let offsets = queues.iter().filter_map(current).collect();
                TableChange::Reset { group: group.to_owned(), topic: topic.to_owned(), offsets }
            });
            shared.await?;
        }
        Ok(())
    }

    fn share(&self, look: impl Fn() -> TableChange) -> impl Future<Output = Result<(), Refused>> {
        let stored = self.replication.as_ref().map(|replication| {
            // Of two records about one name the later one must have the later state.
            let _in_order = replication.sharing.lock();
            self.begin_append(|store| store.append_table_change(json::standard(&look()).into()))
        });
        async move {
            let Some(stored) = stored else { return Ok(()) };
            Ok(stored?.wait().await.map(drop)?)
        }
    }

    /// Makes a change that the master has written into the log.
    pub(super) async fn apply_table_change(&self, change: TableChange) -> Result<(), Refused> {
        match change {
            // Only the deletion's own record removes a topic. Otherwise a failover could leave its messages behind.
            TableChange::Topic(_, None, _) => Ok(()),
            TableChange::Topic(name, Some(topic), attributes) => {
                self.attributes.set(&name, attributes).await?;
                self.topics.change(&name, |_| Ok(Some(topic))).await.map(drop)
            }
            TableChange::Group(_, Some(group)) => self.groups.set(group).await,
            TableChange::Group(name, None) => self.groups.remove(&name).await,
            TableChange::Reset { group, topic, offsets } => {
                self.offsets.reset(&group, &topic, &offsets)?;
                self.offsets.flushed().await
            }
        }
    }
}
