//! A wrapper around [`Evidence::judge`], which holds a [planted bug](signpost_raft::planted).

use signpost_raft::planted::{Bug, planted};

use super::evidence::{Evidence, Judgement};

/// See [`Evidence::judge`].
pub(super) fn judge(evidence: &Evidence) -> Judgement {
    if planted(Bug::OneClosedConnectionExpires) && evidence.has_left_somewhere() {
        return Judgement::Gone;
    }
    evidence.judge()
}
