//! Keeps encoded routes, so that a lookup rarely has to encode one. The cache is bounded in bytes.

use std::collections::{HashMap, VecDeque};
use std::sync::PoisonError;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use crossbeam_utils::sync::{ShardedLock, ShardedLockReadGuard};
use signpost_raft::machine::Index;

use super::forms::{self, RouteForm};
use crate::machine::View;
use crate::routes::Name;

/// The approximate memory that a cached topic needs besides its encoded routes: key, pointers and counters.
const ENTRY_OVERHEAD_BYTES: usize = 256;

/// The encoded routes of one replica. When it is full, the oldest topics go first.
#[derive(Debug)]
pub(super) struct RouteCache {
    /// Sharded, because all threads read it at once and it is hardly ever written.
    entries: ShardedLock<Entries>,
    bytes_max: usize,
    with_order_conf: bool,
}

#[derive(Debug, Default)]
struct Entries {
    by_topic: HashMap<Name, EncodedRoute>,
    /// The cached topics in the order in which they were added. The oldest is evicted first.
    order: VecDeque<Name>,
    bytes: usize,
}

/// One route in the forms that were asked for.
#[derive(Debug, Default)]
struct EncodedRoute {
    modified: Index,
    /// The highest applied index at which this route was checked and found current. It is 0 before the first check.
    checked_at: AtomicU64,
    /// The majority of routes are asked for in one form only.
    forms: Vec<(RouteForm, Bytes)>,
}

impl EncodedRoute {
    fn bytes(&self) -> usize {
        self.forms.iter().map(|(_, bytes)| bytes.len()).sum()
    }

    fn get(&self, wanted: RouteForm) -> Option<Bytes> {
        self.forms.iter().find(|(form, _)| *form == wanted).map(|(_, bytes)| bytes.clone())
    }
}

impl RouteCache {
    pub(super) fn new(bytes_max: usize, with_order_conf: bool) -> Self {
        Self { entries: ShardedLock::default(), bytes_max, with_order_conf }
    }

    /// A topic's route in this form, if the topic exists, and the index of its last change.
    pub(super) fn route(
        &self,
        topic: &str,
        form: RouteForm,
        view: &View,
    ) -> (Option<Bytes>, Index) {
        if let Some((modified, bytes)) = self.get_checked(topic, form, view.applied) {
            return (Some(bytes), modified);
        }
        let modified = view.tables.route_modified(topic, self.with_order_conf);
        let encode = || {
            let route = view.tables.route(topic, self.with_order_conf)?;
            let bytes = forms::encode(topic, route, form);
            self.put(topic, form, modified, bytes.clone());
            Some(bytes)
        };
        let exists = view.tables.topic(topic).is_some();
        let bytes = if exists { self.get(topic, form, modified).or_else(encode) } else { None };
        if bytes.is_some() {
            self.set_checked(topic, modified, view.applied);
        }
        (bytes, modified)
    }

    /// The cached route and its `modified`, if it was already checked against the tables at index `applied`. This saves
    /// the lookup in the tables until the next entry is applied.
    fn get_checked(&self, topic: &str, form: RouteForm, applied: Index) -> Option<(Index, Bytes)> {
        let entries = self.read();
        let encoded = entries.by_topic.get(topic)?;
        if applied == 0 || encoded.checked_at.load(Ordering::Relaxed) != applied {
            return None;
        }
        Some((encoded.modified, encoded.get(form)?))
    }

    /// If the cached route has the version `modified`, marks it as current at index `applied`.
    fn set_checked(&self, topic: &str, modified: Index, applied: Index) {
        if let Some(encoded) = self.read().by_topic.get(topic)
            && encoded.modified == modified
        {
            encoded.checked_at.fetch_max(applied, Ordering::Relaxed);
        }
    }

    /// Returns the cached JSON if it encodes the route's version `modified`.
    fn get(&self, topic: &str, form: RouteForm, modified: Index) -> Option<Bytes> {
        let entries = self.read();
        let encoded = entries.by_topic.get(topic).filter(|of| of.modified == modified)?;
        encoded.get(form)
    }

    /// Keeps an answer, unless a newer one is kept already.
    fn put(&self, topic: &str, form: RouteForm, modified: Index, bytes: Bytes) {
        let mut entries = self.entries.write().unwrap_or_else(PoisonError::into_inner);
        let entries = &mut *entries;
        let encoded = entries.by_topic.entry(topic.into()).or_insert_with_key(|topic| {
            entries.bytes += topic.len() + ENTRY_OVERHEAD_BYTES;
            entries.order.push_back(Name::clone(topic));
            EncodedRoute::default()
        });
        if encoded.modified > modified {
            return;
        }
        entries.bytes -= encoded.bytes();
        if encoded.modified < modified {
            *encoded = EncodedRoute { modified, ..EncodedRoute::default() };
        }
        encoded.forms.retain(|(kept, _)| *kept != form);
        encoded.forms.reserve_exact(1);
        encoded.forms.push((form, bytes));
        entries.bytes += encoded.bytes();
        while entries.bytes > self.bytes_max
            && let Some(oldest) = entries.order.pop_front()
        {
            if let Some(encoded) = entries.by_topic.remove(&oldest) {
                entries.bytes -= encoded.bytes() + oldest.len() + ENTRY_OVERHEAD_BYTES;
            }
        }
    }

    /// Forgets everything: the tables were replaced as a whole.
    pub(super) fn clear(&self) {
        *self.entries.write().unwrap_or_else(PoisonError::into_inner) = Entries::default();
    }

    pub(super) fn bytes(&self) -> usize {
        self.read().bytes
    }

    fn read(&self) -> ShardedLockReadGuard<'_, Entries> {
        self.entries.read().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const STANDARD: RouteForm = RouteForm::PLAIN;
    const LEGACY: RouteForm = RouteForm { legacy: true, acting_master: false };

    #[test]
    fn what_was_checked_at_an_index_is_answered_at_that_index_only() {
        let cache = RouteCache::new(10_000, false);
        cache.put("t", STANDARD, 5, Bytes::from_static(b"five"));
        assert_eq!(cache.get_checked("t", STANDARD, 0), None, "nobody has checked");
        cache.set_checked("t", 5, 7);
        assert_eq!(cache.get_checked("t", STANDARD, 7), Some((5, Bytes::from_static(b"five"))));
        assert_eq!(cache.get_checked("t", LEGACY, 7), None);
        assert_eq!(cache.get_checked("t", STANDARD, 8), None);
        cache.set_checked("t", 8, 9);
        assert_eq!(cache.get_checked("t", STANDARD, 9), None, "what is kept is older");
        cache.put("t", STANDARD, 8, Bytes::from_static(b"eight"));
        assert_eq!(cache.get_checked("t", STANDARD, 7), None, "another answer was checked");
    }

    #[test]
    fn only_the_latest_change_is_kept_in_each_form_that_was_asked_for() {
        let cache = RouteCache::new(10_000, false);
        cache.put("t", STANDARD, 5, Bytes::from_static(b"standard"));
        assert_eq!((cache.get("t", LEGACY, 5), cache.get("t", STANDARD, 6)), (None, None));
        cache.put("t", STANDARD, 4, Bytes::from_static(b"late"));
        cache.put("t", LEGACY, 5, Bytes::from_static(b"legacy"));
        assert_eq!(cache.get("t", STANDARD, 5).as_deref(), Some(&b"standard"[..]));
        assert_eq!(cache.get("t", LEGACY, 5).as_deref(), Some(&b"legacy"[..]));
        cache.put("t", LEGACY, 6, Bytes::from_static(b"newer"));
        assert_eq!(cache.get("t", STANDARD, 5), None);
        assert_eq!(cache.get("t", STANDARD, 6), None);
    }

    #[test]
    fn it_stays_within_its_bytes() {
        let cache = RouteCache::new(2_000, false);
        for number in 0..500_u64 {
            let form = if number % 3 == 0 { LEGACY } else { STANDARD };
            cache.put(&format!("topic-{}", number % 50), form, number, vec![0; 90].into());
            assert!(cache.bytes() <= 2_000, "{} bytes", cache.bytes());
        }
        assert!(cache.get("topic-49", STANDARD, 499).is_some());
        cache.clear();
        assert_eq!(cache.bytes(), 0);
    }
}
