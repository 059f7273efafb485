//! Reads of stock programs. They cannot say how fresh an answer must be, so the settings decide
//! (docs/GUARANTEES.md, "Reads on 9876").

use std::sync::Arc;

use signpost_remoting::{RemotingCommand, Reply};
use tokio::time::Instant;

use super::{Handled, Shared, failed};
use crate::config::RemotingReads;
use crate::errors::ServiceError;
use crate::machine::View;
use crate::reads::{Consistency, ReadOptions};
use crate::routes::command::Topic;

/// The field that marks an answer that was not read linearizably.
const CONSISTENCY_FIELD: &str = "signpostConsistency";

/// Which topics a request reads. Only a request that reads all must wait until a command with many topics is fully
/// applied.
pub(super) enum Needed {
    NoTopic,
    Topic(Topic),
    AllTopics,
}

impl Shared {
    /// Answers from the tables: at once if that needs no wait, without a task or a timer.
    pub(super) fn read(
        self: &Arc<Self>,
        needed: Needed,
        look: impl FnOnce(&Self, &View) -> RemotingCommand + Send + 'static,
    ) -> Handled {
        if self.answers_locally() {
            return Ok(Reply::Now(self.look_locally(look)));
        }
        let shared = Arc::clone(self);
        Ok(Reply::later(async move {
            let deadline = Instant::now() + shared.config.read_patience;
            let read =
                ReadOptions { consistency: Consistency::Linearizable, min_index: None, deadline };
            let reads = shared.service.reads();
            let view = match &needed {
                Needed::NoTopic => reads.view(Some(&[]), &read).await,
                Needed::Topic(topic) => reads.view(Some(std::slice::from_ref(topic)), &read).await,
                Needed::AllTopics => reads.view(None, &read).await,
            };
            match view {
                Ok(view) => look(&shared, &view),
                Err(error) if shared.falls_back_on(&error) => shared.look_locally(look),
                Err(error) => failed(&error),
            }
        }))
    }

    /// Whether a read will be local, as far as that is known without asking other replicas.
    pub(super) fn answers_locally(&self) -> bool {
        match self.config.reads {
            RemotingReads::Linearizable => false,
            RemotingReads::Local => true,
            RemotingReads::Fallback => matches!(self.service.rounds.leader(), Ok(None)),
        }
    }

    /// Whether stock clients get a local answer instead of this error. They do if no quorum confirms the read,
    /// unless this replica is no member, has no data yet, or is stopping.
    fn falls_back_on(&self, error: &ServiceError) -> bool {
        self.config.reads == RemotingReads::Fallback
            && (error.lacks_leader() || matches!(error, ServiceError::Overloaded { .. }))
    }

    fn look_locally(&self, look: impl FnOnce(&Self, &View) -> RemotingCommand) -> RemotingCommand {
        match self.service.reads().with_local_view(|view| look(self, view)) {
            Ok(answer) => local(answer),
            Err(error) => failed(&error),
        }
    }
}

/// Marks an answer as read locally.
pub(super) fn local(mut answer: RemotingCommand) -> RemotingCommand {
    answer.ext.insert(CONSISTENCY_FIELD, "local");
    answer
}
