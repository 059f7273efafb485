//! A *fence* is the highest (incarnation, seq) of a removed broker. It is kept to refuse that
//! broker's late writes (docs/GUARANTEES.md, claim 5).
//!
//! A live broker has no fence: its highest claim is in its registration. The number of fences is
//! bounded. The broker that was removed longest ago is forgotten first, on every replica alike.

use std::sync::Arc;

use imbl::{OrdMap, OrdSet};

use super::command::BrokerKey;
use super::row::{Fence, Row};

/// How many removed brokers are remembered (docs/GUARANTEES.md, claim 5).
pub(super) const FENCES_MAX: usize = 100_000;

/// What is remembered of brokers that are gone.
#[derive(Debug, Clone)]
pub(super) struct Fences {
    by_key: OrdMap<Arc<BrokerKey>, Fence>,
    /// Derived: the order in which fences are forgotten.
    by_removal: OrdSet<(u64, Arc<BrokerKey>)>,
    max: usize,
}

impl Fences {
    pub(super) fn new(max: usize) -> Self {
        Self { by_key: OrdMap::new(), by_removal: OrdSet::new(), max }
    }

    pub(super) fn max(&self) -> usize {
        self.max
    }

    pub(super) fn len(&self) -> usize {
        self.by_key.len()
    }

    pub(super) fn get(&self, key: &BrokerKey) -> Option<Fence> {
        self.by_key.get(key).copied()
    }

    /// The brokers that are gone, the latest first.
    pub(super) fn latest(&self) -> impl Iterator<Item = &Arc<BrokerKey>> {
        self.by_removal.iter().rev().map(|(_, key)| key)
    }

    /// Sets a fence. Returns the removed rows and the added row, for the digest.
    pub(super) fn set(&mut self, key: Arc<BrokerKey>, fence: Fence) -> (Vec<Row>, Row) {
        let mut went: Vec<Row> = self.remove(&key).into_iter().collect();
        self.by_removal.insert((fence.removed, key.clone()));
        self.by_key.insert(key.clone(), fence);
        if self.by_key.len() > self.max
            && let Some((_, oldest)) = self.by_removal.get_min().cloned()
        {
            went.extend(self.remove(&oldest));
        }
        // If the new fence was the oldest, it is returned as both added and removed, which cancels
        // out in the digest.
        (went, Row::Fence { key, fence })
    }

    pub(super) fn remove(&mut self, key: &BrokerKey) -> Option<Row> {
        let (key, fence) = self.by_key.remove_with_key(key)?;
        self.by_removal.remove(&(fence.removed, key.clone()));
        Some(Row::Fence { key, fence })
    }

    pub(super) fn into_rows(self) -> impl Iterator<Item = Row> + Send {
        self.by_key.into_iter().map(|(key, fence)| Row::Fence { key, fence })
    }
}
