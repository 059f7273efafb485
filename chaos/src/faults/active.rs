//! A fault that goes on, as the code that makes it sees it.

use signpost_raft::machine::NodeId;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use super::schedule::PlannedFault;
use super::testbed::Testbed;

pub(super) struct ActiveFault<'a> {
    pub(super) testbed: &'a Testbed,
    pub(super) planned: PlannedFault,
    /// The place of its record.
    pub(super) record: usize,
    /// Ends it before its time.
    pub(super) stop: &'a CancellationToken,
}

impl ActiveFault<'_> {
    /// Records which replicas it affects, and what happens.
    pub(super) fn begins(&self, nodes: impl Into<Vec<NodeId>>, what: impl AsRef<str>) {
        self.testbed.change_record(self.record, |record| {
            record.nodes = nodes.into();
            record.note = what.as_ref().to_owned();
        });
    }

    /// The same, and lets it last for its time.
    pub(super) async fn lasts(&self, nodes: impl Into<Vec<NodeId>>, what: impl AsRef<str>) {
        self.begins(nodes, what);
        self.stop.run_until_cancelled(sleep(self.planned.hold)).await;
    }

    pub(super) fn add_note(&self, what: &str) {
        self.testbed.change_record(self.record, |record| record.add_note(what));
    }
}
