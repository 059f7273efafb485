//! What a crash leaves of rows and marks. The functions are pure.

use std::collections::BTreeMap;

use crate::disk::Table;

/// What happens at a crash to the writes that were not synchronised. The first three kinds keep the contract of
/// `Disk`. `Torn` breaks it in a way that checksums must detect, and `Reordered` breaks the order of writes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Loss {
    /// All are lost.
    Lost,
    /// All are kept.
    Kept,
    /// The first few are kept, as many as the seed says.
    Prefix,
    /// All are kept, but the last value is cut short.
    Torn,
    /// A random subset is kept, regardless of the order of the writes.
    Reordered,
}

impl Loss {
    /// Every kind of loss.
    pub const ALL: [Loss; 5] = [Loss::Lost, Loss::Kept, Loss::Prefix, Loss::Torn, Loss::Reordered];
}

pub(super) type StoredRows = BTreeMap<(Table, Vec<u8>), Vec<u8>>;

/// A row's table and key, and its new value. Without a value the row is removed.
pub(super) type Write = ((Table, Vec<u8>), Option<Vec<u8>>);

/// The marks that a crash may leave: the one that was synchronised last, and those put since.
#[derive(Debug, Clone, Default)]
pub(super) struct Marks {
    pub(super) durable: Option<Vec<u8>>,
    pub(super) put: Vec<Vec<u8>>,
}

impl Marks {
    pub(super) fn now(&self) -> Option<&Vec<u8>> {
        self.put.last().or(self.durable.as_ref())
    }

    pub(super) fn synced(&mut self) {
        self.durable = self.put.pop().or(self.durable.take());
        self.put.clear();
    }

    /// What a crash leaves: the worst mark for this loss of rows. Writes of marks have no order
    /// relative to those of rows.
    pub(super) fn survivor(self, loss: Loss, chance: u64) -> Option<Vec<u8>> {
        let chosen = match loss {
            Loss::Lost => self.put.len(),
            Loss::Kept => 0,
            _ => (chance % (self.put.len() as u64 + 1)) as usize,
        };
        match chosen {
            0 => self.durable,
            chosen => self.put.into_iter().nth(chosen - 1),
        }
    }
}

pub(super) fn perform(rows: &mut StoredRows, (row, value): &Write) {
    match value {
        Some(value) => rows.insert(row.clone(), value.clone()),
        None => rows.remove(row),
    };
}

/// The rows that a crash leaves of `durable` ones and `unsynced` writes.
pub(super) fn survivors(
    mut durable: StoredRows,
    unsynced: &[Write],
    loss: Loss,
    chance: &mut u64,
) -> StoredRows {
    let kept = match loss {
        Loss::Lost => 0,
        Loss::Kept | Loss::Torn | Loss::Reordered => unsynced.len(),
        Loss::Prefix => (next(chance) % (unsynced.len() as u64 + 1)) as usize,
    };
    for (number, write) in unsynced[..kept].iter().enumerate() {
        match write {
            _ if loss == Loss::Reordered && next(chance).is_multiple_of(2) => {}
            (row, Some(value)) if loss == Loss::Torn && number + 1 == kept => {
                let cut = (next(chance) % value.len().max(1) as u64) as usize;
                durable.insert(row.clone(), value[..cut].to_vec());
            }
            write => perform(&mut durable, write),
        }
    }
    durable
}

/// The next number of the seed's sequence (SplitMix64).
pub(super) fn next(seed: &mut u64) -> u64 {
    *seed = seed.wrapping_add(0x9e37_79b9_7f4a_7c15);
    let mixed = (*seed ^ (*seed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    mixed ^ (mixed >> 31)
}
