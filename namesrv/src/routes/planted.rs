//! A wrapper around restoring, which holds a [planted bug](signpost_raft::planted).

use std::sync::Arc;

use signpost_raft::machine::{Index, Section};
use signpost_raft::planted::{Bug, planted};

use super::row::Registration;
use super::tables::RouteTables;

/// See [`RouteTables::restore`].
pub(crate) fn restore(
    tables: &mut RouteTables,
    index: Index,
    sections: &mut dyn Iterator<Item = Section>,
) -> Result<(), String> {
    tables.restore(index, sections)?;
    if planted(Bug::SnapshotDropsEpoch) {
        let forget = |live: &Registration| Arc::new(Registration { epoch: 0, ..live.clone() });
        tables.live = tables.live.iter().map(|(key, live)| (key.clone(), forget(live))).collect();
    }
    Ok(())
}
