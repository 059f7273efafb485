//! Which master has written which part of the log, and so where two logs diverge. The functions are pure.
//!
//! One epoch has one master, which only appends. So two logs that have the same epoch at the same offset are equal up to
//! where the shorter of them leaves that epoch. Source: RocketMQ `EpochFileCache`.

use serde::{Deserialize, Serialize};

/// The most epochs that a log remembers, and that a handshake holds. Source: RocketMQ `AutoSwitchHAConnection`.
pub(crate) const EPOCHS_MAX: usize = 1000;

/// A master epoch, and the log offset at which its master began to write.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Epoch {
    pub(crate) number: i32,
    pub(crate) start: u64,
}

/// The epochs of a log, the oldest first. Numbers rise, and starts do not fall.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Epochs(Vec<Epoch>);

impl Epochs {
    /// `None` means that they are not in order.
    pub(crate) fn of(all: impl IntoIterator<Item = Epoch>) -> Option<Self> {
        let mut epochs = Self::default();
        all.into_iter().all(|epoch| epochs.push(epoch)).then_some(epochs)
    }

    pub(crate) fn all(&self) -> &[Epoch] {
        &self.0
    }

    pub(crate) fn last(&self) -> Option<Epoch> {
        self.0.last().copied()
    }

    /// Adds an epoch, if it follows the last one. Returns whether it does.
    pub(crate) fn push(&mut self, epoch: Epoch) -> bool {
        if self.last().is_some_and(|last| last.number >= epoch.number || last.start > epoch.start) {
            return false;
        }
        if self.0.len() == EPOCHS_MAX {
            self.0.remove(0);
        }
        self.0.push(epoch);
        true
    }

    /// The epochs of a copy of this log that ends at this offset.
    pub(crate) fn up_to(&self, end: u64) -> Self {
        Self(self.0.iter().copied().take_while(|epoch| epoch.start <= end).collect())
    }

    /// The epoch of the byte at this offset, and where the next epoch begins, if there is one.
    pub(crate) fn at(&self, offset: u64) -> Option<(Epoch, Option<u64>)> {
        let next = self.0.partition_point(|epoch| epoch.start <= offset).max(1);
        Some((*self.0.get(next - 1)?, self.0.get(next).map(|epoch| epoch.start)))
    }

    /// Up to which offset this log, which ends at `end`, equals another one. `None` means that they have no epoch in
    /// common.
    pub(crate) fn common_end(&self, end: u64, other: &Self, other_end: u64) -> Option<u64> {
        let mut newest_first = self.0.iter().enumerate().rev();
        newest_first.find_map(|(here, epoch)| {
            let there = other.0.iter().position(|theirs| theirs == epoch)?;
            let ours = self.0.get(here + 1).map_or(end, |next| next.start);
            let theirs = other.0.get(there + 1).map_or(other_end, |next| next.start);
            Some(ours.min(theirs))
        })
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// A log whose every byte is the number of the epoch that has written it.
    #[derive(Debug, Clone, Default)]
    struct Log {
        bytes: Vec<i32>,
        epochs: Epochs,
    }

    proptest! {
        /// Any member may become the master, also one that lacks much, and slaves copy any part.
        #[test]
        fn the_common_end_is_exactly_where_two_logs_part(
            steps in prop::collection::vec((0..3_usize, any::<bool>(), 0..6_usize), 1..60),
        ) {
            let mut logs = [Log::default(), Log::default(), Log::default()];
            let (mut master, mut number) = (usize::MAX, 0);
            for (member, is_elected, bytes) in steps {
                if is_elected || number == 0 {
                    (master, number) = (member, number + 1);
                    let start = logs[member].bytes.len() as u64;
                    let epoch = Epoch { number, start };
                    prop_assert!(logs[member].epochs.push(epoch));
                }
                if member == master {
                    logs[member].bytes.extend(vec![number; bytes]);
                    continue;
                }
                let (theirs, ours) = (logs[master].clone(), &mut logs[member]);
                let equal = ours.bytes.iter().zip(&theirs.bytes).take_while(|(a, b)| a == b).count();
                let (end, their_end) = (ours.bytes.len() as u64, theirs.bytes.len() as u64);
                let common = ours.epochs.common_end(end, &theirs.epochs, their_end);
                prop_assert_eq!(common.unwrap_or(0), equal as u64);
                ours.bytes = theirs.bytes[..theirs.bytes.len().min(equal + bytes)].to_vec();
                ours.epochs = theirs.epochs.up_to(ours.bytes.len() as u64);
                for (offset, written_in) in ours.bytes.iter().enumerate() {
                    prop_assert_eq!(ours.epochs.at(offset as u64).unwrap().0.number, *written_in);
                }
            }
        }
    }

    #[test]
    fn epochs_are_in_order_and_bounded() {
        let epoch = |number, start| Epoch { number, start };
        assert!(Epochs::of([epoch(2, 0), epoch(2, 5)]).is_none());
        assert!(Epochs::of([epoch(1, 5), epoch(2, 4)]).is_none());
        let many = Epochs::of((1..=1200).map(|number| epoch(number, number as u64))).unwrap();
        assert_eq!((many.all().len(), many.last()), (EPOCHS_MAX, Some(epoch(1200, 1200))));
        assert_eq!(
            many.at(0),
            Some((epoch(201, 201), Some(202))),
            "the oldest stands for all before"
        );
    }
}
