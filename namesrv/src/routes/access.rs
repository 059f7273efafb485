//! The access table as a part of the replicated tables, and what it decides about commands.

use std::sync::Arc;

use signpost_raft::machine::Index;

use super::command::{Refusal, RouteCommand, RouteOutcome};
use super::group::GroupChange;
use super::row::Row;
use super::tables::RouteTables;
use crate::access::{
    ACCESS_VERSION, AccessChange, AccessMode, AccessSettings, AccessTable, AccessWrite, Denial,
    Identity, Need,
};

impl RouteCommand {
    /// The rights that a caller needs for this command. `None` means that nobody can ask for it.
    fn need(&self) -> Option<Need<'_>> {
        Some(match self {
            Self::Register(register) => Need::broker(&register.key),
            Self::Patch(patch) => Need::broker(&patch.key),
            Self::Unregister(unregister) => Need::broker(&unregister.key),
            // Brokers of 5.x list their own topics in this way.
            Self::PutTopic { brokers, .. } => Need::names(brokers.keys()),
            Self::SetWritePermission { .. }
            | Self::DeleteTopic { .. }
            | Self::PutKv { .. }
            | Self::DeleteKv { .. }
            | Self::ChangeDrain { .. } => Need::Admin,
            Self::ChangeGroup { cluster, name, change } => match change {
                GroupChange::ClaimId { .. }
                | GroupChange::Join { .. }
                | GroupChange::SetInSync { .. } => Need::group(Some(cluster), name),
                _ => Need::Admin,
            },
            Self::ChangeAccess(_) | Self::SetClusterVersion(_) => Need::AdminAlways,
            Self::Expire(_) | Self::ExpireAt { .. } | Self::By { .. } => return None,
        })
    }
}

impl RouteTables {
    /// Who may do what.
    pub fn access(&self) -> &Arc<AccessTable> {
        &self.access
    }

    /// Like [`AccessTable::judge`], but a broker name without a cluster stands for the brokers of this name in all
    /// clusters.
    pub(crate) fn judge(&self, identity: &Identity, need: &Need<'_>) -> Result<(), Denial> {
        self.access.judge(identity, need)?;
        let Need::Broker(claimed) = need else { return Ok(()) };
        for broker in claimed.iter().filter(|broker| broker.cluster.is_none()) {
            for live in self.registrations_of(broker.name) {
                self.access.judge(identity, &Need::broker(&live.key))?;
            }
        }
        Ok(())
    }

    /// Like [`Self::judge`], but refuses only where the present mode enforces the rules.
    pub(crate) fn admit_caller(&self, identity: &Identity, need: &Need<'_>) -> Result<(), Denial> {
        if self.access.enforces(need) { self.judge(identity, need) } else { Ok(()) }
    }

    /// Refuses what earlier releases could not read, while they may still be members.
    pub(crate) fn require_finished_upgrade(&self) -> Result<(), Refusal> {
        let current = self.cluster_version;
        if current < ACCESS_VERSION { Err(Refusal::ClusterVersion { current }) } else { Ok(()) }
    }

    /// Decides whether a command may be applied. The caller was allowed to ask for it when it was proposed, but its
    /// credential may have been removed since.
    pub(super) fn admit_command(&self, command: &RouteCommand) -> Result<(), Refusal> {
        let unnamed = Err(Refusal::Denied(Denial::Unnamed));
        match command {
            RouteCommand::By { caller, command, .. } => {
                self.require_finished_upgrade()?;
                let Some(need) = command.need() else { return unnamed };
                self.admit_caller(&caller.identity, &need).map_err(Refusal::Denied)
            }
            // Only a leader proposes these, for itself.
            RouteCommand::Expire(_)
            | RouteCommand::ExpireAt { .. }
            | RouteCommand::SetClusterVersion(_) => Ok(()),
            RouteCommand::ChangeAccess(_)
            | RouteCommand::ChangeDrain { .. }
            | RouteCommand::ChangeGroup { .. } => unnamed,
            // The command was proposed before log entries named their callers.
            _ if self.access.mode() == AccessMode::Enforced => unnamed,
            _ => Ok(()),
        }
    }

    pub(super) fn change_access(&mut self, index: Index, change: AccessChange) -> RouteOutcome {
        match self.access.decide(index, change) {
            Ok(Some(AccessWrite::Settings(settings))) => {
                let (went, came) = (settings_row(self.access.settings()), settings_row(&settings));
                Arc::make_mut(&mut self.access).set_settings(settings);
                self.replace_in_digest(went, came, |row| row);
            }
            Ok(Some(AccessWrite::Credential(name, credential))) => {
                let came = credential.map(Arc::new);
                let went = Arc::make_mut(&mut self.access).set_credential(&name, came.clone());
                let row = |credential| Row::Credential { name: name.clone(), credential };
                self.replace_in_digest(went, came, row);
            }
            Ok(None) => return RouteOutcome::Written { changed: 0 },
            Err(conflict) => return RouteOutcome::Refused(Refusal::Access(conflict)),
        }
        RouteOutcome::Written { changed: 1 }
    }
}

/// The rows of the access table. A cluster that has never used it has none, so that its snapshots and digests are those
/// of earlier releases.
pub(super) fn access_rows(table: &AccessTable) -> impl Iterator<Item = Row> + Send + use<> {
    let credentials = table.frozen_credentials().into_iter();
    let credentials = credentials.map(|(name, credential)| Row::Credential { name, credential });
    settings_row(table.settings()).into_iter().chain(credentials)
}

fn settings_row(settings: &AccessSettings) -> Option<Row> {
    (*settings != AccessSettings::default()).then(|| Row::AccessSettings(settings.clone()))
}
