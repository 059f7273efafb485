//! Names of the API's headers. They are in lower case because constants of the crate `http` must be.

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};

/// Applied log index at which the answer was read.
pub const INDEX: &str = "signpost-index";
/// Routes: log index of their last change. A route's deletion counts as a change.
pub const MODIFIED: &str = "signpost-modified";
/// Node id of the leader; absent while none is known.
pub const LEADER: &str = "signpost-leader";
/// Raft term of the answering replica.
pub const TERM: &str = "signpost-term";
/// Node id of the answering replica.
pub const NODE: &str = "signpost-node";
/// The cluster's uuid. A replica refuses a request that names another cluster (409 `other-history`).
pub const CLUSTER: &str = "signpost-cluster";
/// Log index of the membership that the answering replica knows. When it rises, members were added,
/// removed or moved to another address; `GET /v1/cluster` lists them.
pub const MEMBERS: &str = "signpost-members";
/// `linearizable` or `local`: how the answer was read.
pub const CONSISTENCY: &str = "signpost-consistency";
/// Milliseconds since the start of the latest read-index round whose index this replica applied.
pub const QUORUM_AGE_MS: &str = "signpost-quorum-age-ms";
/// In a request: how many milliseconds the caller will wait. A replica that forwards the call passes on the time left.
pub const DEADLINE_MS: &str = "signpost-deadline-ms";

/// Media type of [`super::Problem`] (RFC 9457).
pub const PROBLEM_JSON: &str = "application/problem+json";
/// Media type of a backup.
pub const BACKUP: &str = "application/vnd.signpost.backup";

/// Percent-encodes one path segment or query value: all bytes but RFC 3986's unreserved characters.
/// RocketMQ's names contain `%` and `|` (`%RETRY%group`).
#[must_use]
pub fn encode_name(name: &str) -> String {
    const ENCODED: &AsciiSet =
        &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');
    utf8_percent_encode(name, ENCODED).collect()
}
