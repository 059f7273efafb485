//! A command waits in this form in the queue for the next batch.

use openraft::raft::WriteResult;
use tokio::sync::oneshot;

use crate::types::{Payload, TypeConfig};

pub(super) type Written = WriteResult<TypeConfig>;

/// A command that waits for its batch.
pub(crate) struct Proposal {
    pub(super) command: Payload,
    pub(super) takes_long: bool,
    pub(super) answer: oneshot::Sender<Written>,
}
