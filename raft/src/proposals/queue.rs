//! These types form the queue of proposals.

use openraft::raft::WriteResult;
use tokio::sync::oneshot;

use crate::machine::{CommandClass, Term};
use crate::types::{Payload, TypeConfig};

pub(super) type Written = WriteResult<TypeConfig>;

/// A command that waits for its batch.
pub(crate) struct Proposal {
    pub(super) command: Payload,
    pub(super) class: CommandClass,
    /// The only term in which it may be appended.
    pub(super) term: Option<Term>,
    pub(super) answer: oneshot::Sender<Written>,
}
