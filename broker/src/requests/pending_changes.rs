//! Fetches the changes of topics that the name cluster still has for this broker, and makes them.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use signpost_client::types::TopicTodo;
use signpost_remoting::response;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

use crate::name_cluster::{
    BACKGROUND_TIMEOUT, CONFIRM_TIMEOUT, LOOKUP_TIMEOUT, PendingTopicChanges, RouteAnswer,
};
use crate::refused::Refused;
use crate::service::Service;
use crate::topic_changes::LogPosition;

/// The pause between two requests for pending changes.
const ASK_EVERY: Duration = Duration::from_secs(1);
/// The pause between those requests while a caller waits for a deletion to be confirmed.
const ASK_AGAIN_AFTER: Duration = Duration::from_millis(50);

impl Service {
    /// Fetches and applies this broker's pending topic changes, until the token is cancelled. Usually a replica has
    /// called this broker already, but replicas cannot call a broker behind a NAT, or one that is registered under a
    /// host name.
    pub(crate) async fn follow_topic_changes(self: Arc<Self>, stop: CancellationToken) {
        let names = &self.name_cluster;
        let (mut lease, mut epoch) = (names.lease.clone(), None);
        loop {
            let registered = async {
                let status =
                    lease.wait_for(|status| status.epoch.is_some_and(|_| status.epoch != epoch));
                status.await.map(|status| status.epoch)
            };
            tokio::select! {
                () = stop.cancelled() => return,
                Ok(new) = registered => epoch = new,
                () = sleep(ASK_EVERY) => {
                    stop.run_until_cancelled(self.repeat_new_topics()).await;
                }
            }
            let asking = async {
                names
                    .fetch_pending_changes(names.catching_up.lock().await, BACKGROUND_TIMEOUT)
                    .await
            };
            let Some(pending) = stop.run_until_cancelled(asking).await else { return };
            self.make_all_changes(pending).await;
        }
    }

    /// Makes the changes that this broker has missed while it was not registered. Its registration may have brought a
    /// deleted topic back into the routes, and messages for that topic would be lost when the broker deletes it.
    ///
    /// # Errors
    /// The broker holds a valid lease, and cannot fetch the changes.
    pub(super) async fn apply_missed_topic_changes(&self) -> Result<(), Refused> {
        let names = &self.name_cluster;
        if !names.may_have_missed_changes() {
            return Ok(());
        }
        // If the broker gets a new epoch during the first attempt, it must ask once more.
        for _ in 0..2 {
            self.ask_for_changes_if(|| names.may_have_missed_changes()).await;
            if !(names.may_have_missed_changes() && names.holds_lease()) {
                return Ok(());
            }
        }
        let text = "the broker has just registered, and the name cluster cannot say now which of its topics were deleted; retry";
        Err(Refused::new(response::SERVICE_NOT_AVAILABLE, text))
    }

    /// Waits until no earlier deletion can remove this topic after it has been created.
    pub(super) async fn wait_until_creatable(&self, topic: &str) -> Result<(), Refused> {
        self.apply_missed_topic_changes().await?;
        self.wait_for_deletion(topic).await?;
        self.wait_until_deletion_is_confirmed(topic).await
    }

    /// If the name cluster lists this topic's deletion as pending, waits until it is taken off that list.
    pub(super) async fn wait_until_deletion_is_confirmed(
        &self,
        topic: &str,
    ) -> Result<(), Refused> {
        let is_listed = || self.name_cluster.listed_deletions.has(topic);
        let until = Instant::now() + CONFIRM_TIMEOUT;
        while is_listed() {
            if Instant::now() >= until {
                let text = format!(
                    "topic[{topic}] was deleted, and the name cluster has not confirmed that yet; retry"
                );
                return Err(Refused::new(response::SERVICE_NOT_AVAILABLE, text));
            }
            sleep(ASK_AGAIN_AFTER).await;
            self.ask_for_changes_if(is_listed).await;
        }
        Ok(())
    }

    /// Fetches and makes the pending changes. All callers that wait share the next request.
    async fn ask_for_changes_if(&self, is_needed: impl Fn() -> bool) {
        let came = Instant::now();
        let last_begun = self.name_cluster.catching_up.lock().await;
        if is_needed() && last_begun.is_none_or(|begun| begun < came) {
            let pending = self.name_cluster.fetch_pending_changes(last_begun, LOOKUP_TIMEOUT).await;
            self.make_all_changes(pending).await;
        }
    }

    async fn make_all_changes(&self, mut pending: PendingTopicChanges<'_>) {
        self.abandon_unlisted_deletions(&pending).await;
        let (cluster, listed) = pending.listed.take().unwrap_or_default();
        let logged = std::mem::take(&mut *self.name_cluster.failed_changes.lock());
        for (topic, todo) in listed {
            let Err(refused) = self.make_changes(&cluster, &topic, todo).await else { continue };
            let reason = refused.remark;
            // A broker that is stopping refuses all changes. They stay pending, so that is no fault.
            if logged.get(&topic) != Some(&reason) && !self.stopping.load(Ordering::Relaxed) {
                tracing::warn!(topic, reason, "cannot change a topic as the name cluster has it");
            }
            self.name_cluster.failed_changes.lock().insert(topic, reason);
        }
        self.name_cluster.caught_up(pending);
    }

    /// Lets a topic take messages again if its deletion failed here and is no longer pending. In a group, another member
    /// may have deleted the topic.
    async fn abandon_unlisted_deletions(&self, pending: &PendingTopicChanges<'_>) {
        let Some((cluster, listed)) = &pending.listed else { return };
        let is_listed = |topic: &str| listed.get(topic).is_some_and(|todo| todo.delete.is_some());
        // Avoid the lock if there is nothing to do: a change that waits for the slaves may hold it for long.
        if self.name_cluster.being_deleted.all().iter().all(|topic| is_listed(topic)) {
            return;
        }
        let mut changes = self.topic_changes.lock().await;
        for topic in changes.abandon_deletions(cluster, pending.began, is_listed) {
            self.name_cluster.being_deleted.remove(&topic);
        }
    }

    /// Reports a new topic again if the name cluster has acknowledged it but has no route for it. The name cluster ignores
    /// a topic while it waits for this broker to delete it, and so it may miss that the topic was created anew.
    async fn repeat_new_topics(&self) {
        let names = &self.name_cluster;
        for topic in names.new_group_topics.all() {
            if self.topics.get(&topic).is_none() {
                names.new_group_topics.remove(&topic);
            }
        }
        for new in [&names.unconfirmed, &names.new_group_topics] {
            for topic in new.all() {
                if !names.lease.borrow().settled {
                    return;
                }
                // Skip a topic whose report is still under way: repeating it could briefly remove its new route.
                if self.topics.get(&topic).is_none() || !self.topics.is_acknowledged(&topic).await {
                    continue;
                }
                match names.fetch_route(&topic, BACKGROUND_TIMEOUT).await {
                    RouteAnswer::OnThisBroker(_) => new.remove(&topic),
                    RouteAnswer::NotOnThisBroker => self.topics.report_again(&topic).await,
                    RouteAnswer::Unknown => return,
                }
            }
        }
    }

    async fn make_changes(
        &self,
        cluster: &str,
        topic: &str,
        todo: TopicTodo,
    ) -> Result<(), Refused> {
        // A topic is created again only when its deletion is no longer pending: the name cluster must first see it gone.
        if let Some(index) = todo.delete {
            self.drop_topic(topic, Some(LogPosition { cluster, index }), Instant::now()).await?;
        } else if let Some(put) = todo.put {
            let attributes = put.attributes().unwrap_or_default();
            let position = Some(LogPosition { cluster, index: put.index });
            let set =
                |attributes| self.set_topic(topic, put.queues.clone().into(), attributes, position);
            match set(&attributes).await {
                // This broker lacks the type that the topic has elsewhere. A refusal would stay pending for ever.
                Err(Refused { code: response::INVALID_PARAMETER, remark: reason }) => {
                    tracing::warn!(topic, reason, "the topic does not get its message type");
                    set("").await?;
                }
                made => made?,
            }
        }
        Ok(())
    }
}
