//! The end of a rolling upgrade: from then on the log may hold what earlier releases cannot read.

use std::time::Duration;

use futures_util::future::join_all;
use signpost_raft::machine::{Index, NodeId};
use tokio::time::Instant;

use super::NameService;
use super::forwarding::answer_in;
use super::request::Request;
use crate::access::{ACCESS_VERSION, Caller};
use crate::answers::UpgradeFinished;
use crate::errors::{ServiceError, Unavailable};
use crate::routes::command::RouteCommand;

/// The highest version of the cluster that this release supports.
pub(crate) const SUPPORTED_VERSION: u32 = ACCESS_VERSION;

/// The version of the releases that cannot read [`Request::SupportedVersion`].
const FIRST_VERSION: u32 = 1;

/// How long a member has to answer.
const PATIENCE: Duration = Duration::from_secs(2);

impl NameService {
    /// Refuses a call whose log entry earlier releases could not read, while they may still be members.
    pub(crate) fn require_finished_upgrade(&self) -> Result<(), ServiceError> {
        Ok(self.published.peek().tables.require_finished_upgrade()?)
    }

    pub(super) async fn lead_finish_upgrade(
        &self,
        caller: &Caller,
        deadline: Instant,
    ) -> Result<UpgradeFinished, ServiceError> {
        let _permit = self.rounds.read_limit.acquire()?;
        let round = self.rounds.confirm_as_leader(deadline).await?;
        let cluster_version = self.access.cluster_version();
        if cluster_version >= SUPPORTED_VERSION {
            return Ok(UpgradeFinished { index: round.index, cluster_version });
        }
        let until = deadline.min(Instant::now() + PATIENCE);
        let asked = self.other_members().into_iter().map(|id| self.why_not_upgraded(id, until));
        let reasons: Vec<String> = join_all(asked).await.into_iter().flatten().collect();
        if !reasons.is_empty() {
            let why = format!("the upgrade is not complete: {}", reasons.join("; "));
            return Err(Unavailable::Refused(why).into());
        }
        let command = RouteCommand::SetClusterVersion(SUPPORTED_VERSION);
        let written = self.proposals.write(caller, command, None, deadline).await?;
        tracing::info!(
            by = %caller.identity, index = written.index, cluster_version = SUPPORTED_VERSION,
            "the upgrade is finished: earlier releases cannot read the log any more"
        );
        Ok(UpgradeFinished { index: written.index, cluster_version: SUPPORTED_VERSION })
    }

    /// Promotes a learner, unless it runs an earlier release. It would stop at the next write, which could cost the quorum.
    pub(super) async fn lead_promotion(
        &self,
        id: NodeId,
        deadline: Instant,
    ) -> Result<Index, ServiceError> {
        let (needed, until) =
            (self.access.cluster_version(), deadline.min(Instant::now() + PATIENCE));
        if needed > FIRST_VERSION && self.version_of(id, until).await.is_ok_and(|its| its < needed)
        {
            let why = format!("replica {id} runs an earlier release: upgrade it first");
            return Err(Unavailable::Refused(why).into());
        }
        Ok(self.log.promote(id, deadline).await?)
    }

    /// Asks a member for the highest version that it supports.
    async fn version_of(&self, id: NodeId, until: Instant) -> Result<u32, String> {
        match self.send(id, Request::SupportedVersion, until).await {
            Ok(Err(error)) if error.is_unreadable_call() => Ok(FIRST_VERSION),
            reply => answer_in(reply),
        }
    }

    async fn why_not_upgraded(&self, id: NodeId, until: Instant) -> Option<String> {
        match self.version_of(id, until).await {
            Ok(SUPPORTED_VERSION..) => None,
            Ok(_) => Some(format!("replica {id} runs an earlier release")),
            Err(why) => Some(format!("replica {id} does not say what it supports: {why}")),
        }
    }
}
