//! The order in which the name cluster's changes of topics are made. A request that was given up and sent again may
//! arrive after a later change, and must not undo it. A deletion that has failed is tried again, so its topic takes no
//! message until the deletion can no longer happen. The functions are pure.

use std::collections::BTreeMap;

use signpost_remoting::ExtFields;
use signpost_remoting::broker::{CHANGE_CLUSTER, CHANGE_INDEX};
use tokio::time::Instant;

use crate::names;
use crate::refused::Refused;

/// The maximum number of topics whose last change is remembered.
const TOPICS_MAX: usize = 10_000;

/// Where a change stands in the name cluster's log. The changes of `mqadmin` have no such position.
#[derive(Clone, Copy)]
pub(crate) struct LogPosition<'a> {
    pub(crate) cluster: &'a str,
    pub(crate) index: u64,
}

impl<'a> LogPosition<'a> {
    /// The position that a request names. The cluster's id is bounded, because each unfinished deletion keeps a copy.
    pub(crate) fn of(ext: &'a ExtFields) -> Result<Option<Self>, Refused> {
        let Some(cluster) = ext.get(CHANGE_CLUSTER) else { return Ok(None) };
        names::check(cluster).map_err(|why| Refused::system(format!("{CHANGE_CLUSTER} {why}")))?;
        let index = ext.get(CHANGE_INDEX).and_then(|index| index.parse().ok());
        Ok(index.map(|index| Self { cluster, index }))
    }
}

/// A deletion that the name cluster has ordered and the broker has not finished.
#[derive(Debug)]
struct UnfinishedDeletion {
    cluster: String,
    index: u64,
    /// By this time the name cluster lists the deletion as pending, if it still wants it.
    listed_by: Instant,
}

/// The latest change of each topic that was made for the name cluster, and the deletions that are not finished.
#[derive(Debug, Default)]
pub(crate) struct TopicChanges {
    cluster: String,
    by_topic: BTreeMap<String, u64>,
    unfinished: BTreeMap<String, UnfinishedDeletion>,
}

impl TopicChanges {
    /// Whether this change, or a later one, has been made already.
    pub(crate) fn is_late(&self, topic: &str, position: Option<LogPosition<'_>>) -> bool {
        let last = self.by_topic.get(topic);
        position.is_some_and(|of| {
            of.cluster == self.cluster && last.is_some_and(|last| of.index <= *last)
        })
    }

    /// Remembers a change that has been made. It also ends an unfinished deletion, unless that is a later change.
    pub(crate) fn add(&mut self, topic: &str, position: Option<LogPosition<'_>>) {
        let Some(LogPosition { cluster, index }) = position else { return };
        if cluster != self.cluster {
            cluster.clone_into(&mut self.cluster);
            self.by_topic.clear();
        }
        if !self.has_later_deletion(topic, cluster, index) {
            self.unfinished.remove(topic);
        }
        self.by_topic.insert(topic.to_owned(), index);
        if self.by_topic.len() > TOPICS_MAX {
            let mut indices: Vec<u64> = self.by_topic.values().copied().collect();
            let (_, middle, _) = indices.select_nth_unstable(TOPICS_MAX / 2);
            self.by_topic.retain(|_, index| *index > *middle);
        }
    }

    /// Records a deletion as unfinished, until [`Self::add`] or [`Self::abandon_deletions`] ends it.
    pub(crate) fn begin_deletion(&mut self, topic: &str, at: LogPosition<'_>, listed_by: Instant) {
        let LogPosition { cluster, index } = at;
        if !self.has_later_deletion(topic, cluster, index) {
            let deletion = UnfinishedDeletion { cluster: cluster.to_owned(), index, listed_by };
            self.unfinished.insert(topic.to_owned(), deletion);
        }
    }

    pub(crate) fn is_being_deleted(&self, topic: &str) -> bool {
        self.unfinished.contains_key(topic)
    }

    /// Gives up the unfinished deletions that the name cluster did not list as pending when it was `asked`, and returns
    /// their topics. Each is recorded as made, so that a late request for it cannot delete newer messages.
    pub(crate) fn abandon_deletions(
        &mut self,
        cluster: &str,
        asked: Instant,
        is_listed: impl Fn(&str) -> bool,
    ) -> Vec<String> {
        let mut abandoned = Vec::new();
        for (topic, deletion) in std::mem::take(&mut self.unfinished) {
            if asked < deletion.listed_by || is_listed(&topic) {
                self.unfinished.insert(topic, deletion);
                continue;
            }
            if deletion.cluster == cluster {
                self.add(&topic, Some(LogPosition { cluster, index: deletion.index }));
            }
            abandoned.push(topic);
        }
        abandoned
    }

    fn has_later_deletion(&self, topic: &str, cluster: &str, index: u64) -> bool {
        let deletion = self.unfinished.get(topic);
        deletion.is_some_and(|deletion| deletion.cluster == cluster && deletion.index > index)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    fn position(index: u64) -> LogPosition<'static> {
        LogPosition { cluster: "c", index }
    }

    #[test]
    fn a_deletion_is_unfinished_until_it_or_a_later_change_is_made() {
        for (made, is_unfinished) in
            [(None, true), (Some(19), true), (Some(20), false), (Some(21), false)]
        {
            let mut changes = TopicChanges::default();
            changes.begin_deletion("T", position(20), Instant::now());
            changes.begin_deletion("T", position(15), Instant::now());
            changes.add("T", made.map(position));
            assert_eq!(changes.is_being_deleted("T"), is_unfinished, "{made:?}");
        }
    }

    #[test]
    fn a_deletion_that_is_not_listed_in_time_is_abandoned_for_good() {
        let (mut changes, now) = (TopicChanges::default(), Instant::now());
        let listed_by = now + Duration::from_secs(1);
        changes.begin_deletion("T", position(20), listed_by);
        assert!(
            changes.abandon_deletions("c", now, |_| false).is_empty(),
            "it may still be listed"
        );
        assert!(changes.abandon_deletions("c", listed_by, |_| true).is_empty());
        assert!(changes.is_being_deleted("T") && !changes.is_late("T", Some(position(20))));
        assert_eq!(changes.abandon_deletions("c", listed_by, |_| false), ["T"]);
        assert!(!changes.is_being_deleted("T") && changes.is_late("T", Some(position(20))));
    }

    #[test]
    fn a_change_that_arrives_late_is_known() {
        let mut changes = TopicChanges::default();
        let at = |cluster, index| Some(LogPosition { cluster, index });
        assert!(!changes.is_late("T", at("c", 5)));
        changes.add("T", at("c", 5));
        changes.add("T", None);
        for (topic, position, late) in [
            ("T", at("c", 4), true),
            ("T", at("c", 5), true),
            ("T", at("c", 6), false),
            ("U", at("c", 4), false),
            ("T", at("other", 4), false),
            ("T", None, false),
        ] {
            assert_eq!(changes.is_late(topic, position), late);
        }
        for index in 0..=TOPICS_MAX as u64 {
            changes.add(&format!("topic-{index}"), at("c", 10 + index));
        }
        assert!(changes.by_topic.len() <= TOPICS_MAX);
        let recent = format!("topic-{}", TOPICS_MAX - 2);
        assert!(changes.is_late(&recent, at("c", 10)), "only the older changes are forgotten");
        changes.add("T", at("other", 1));
        assert!(!changes.is_late(&recent, at("other", 2)), "each cluster has indices of its own");
    }
}
