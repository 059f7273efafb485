//! Claim 3: a read's index is at least the `min_index` that it asked for, on any replica.

use crate::history::Operation;

/// Checks each read that asked for an index, or waited for a change after one.
pub(super) fn check(operations: &[Operation]) -> Vec<String> {
    let below = |operation: &&Operation| {
        let asked = operation.read().and_then(|read| read.min_index.max(read.after));
        matches!((asked, operation.answer()), (Some(asked), Some(answer)) if answer.index < asked)
    };
    operations.iter().filter(below).map(Operation::line).collect()
}
