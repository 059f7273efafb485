//! Every command changes the route tables through [`RouteTables::apply_in_steps`], a pure function of the tables, the
//! log index and the command. [`RouteTables::apply`] runs all its steps at once. Apart from commands, `note_members`
//! adds changes of membership to the history, and [`RouteTables::restore`] replaces the tables with a snapshot.
//!
//! Applying a command does not depend on time, randomness or the order of a hash map. So every replica comes to the same
//! tables and the same outcome (docs/GUARANTEES.md, claims 2 and 9). A refused command changes nothing. Only the times in
//! the history, which no digest covers, may differ between replicas.

use std::sync::Arc;

use signpost_raft::machine::Index;

use super::command::{Caller, Denial, Refusal, RouteCommand, RouteOutcome};
use super::events::{Action, Summary};
use super::pace::{Pace, at_once};
use super::planted;
use super::row::Row;
use super::tables::RouteTables;

/// For pacing, every command counts as this many rows: as many as a registration without topics changes.
const ROWS_OF_A_COMMAND: usize = 4;

impl RouteTables {
    /// Applies one committed command, whose log index is `index`.
    pub fn apply(&mut self, index: Index, command: RouteCommand) -> RouteOutcome {
        at_once(self.apply_in_steps(index, command, &mut Pace::default()))
    }

    /// Like [`Self::apply`], but works in steps: each poll touches a bounded number of rows. Until the future is ready,
    /// the tables are neither those before nor those after the command.
    pub async fn apply_in_steps(
        &mut self,
        index: Index,
        command: RouteCommand,
        pace: &mut Pace,
    ) -> RouteOutcome {
        pace.rows(ROWS_OF_A_COMMAND).await;
        if let Err(refusal) = self.admit_command(&command) {
            return RouteOutcome::Refused(refusal);
        }
        let (command, caller, time_ms) = match command {
            RouteCommand::By { caller, time_ms, command } => {
                (*command, Some(caller), Some(time_ms))
            }
            RouteCommand::ExpireAt { time_ms, .. } => (command, None, Some(time_ms)),
            _ => (command, None, None),
        };
        let summary = Summary::of(&command);
        let outcome =
            self.execute(index, planted::command(self, command), caller.as_ref(), pace).await;
        // A registration that changes no route, for example one with only a new data version, is left out of the history.
        let summary = summary.and_then(|summary| summary.after(&outcome)).filter(|summary| {
            let has_moved = || self.broker(&summary.subject).is_some_and(|of| of.modified == index);
            summary.action != Action::Changed || self.history.touched.1 > 0 || has_moved()
        });
        self.history.record(index, summary, caller, time_ms);
        outcome
    }

    async fn execute(
        &mut self,
        index: Index,
        command: RouteCommand,
        caller: Option<&Caller>,
        pace: &mut Pace,
    ) -> RouteOutcome {
        let unnamed = RouteOutcome::Refused(Refusal::Denied(Denial::Unnamed));
        match command {
            RouteCommand::Register(register) => {
                self.register(index, &Arc::new(register), pace).await
            }
            RouteCommand::Patch(patch) => self.patch(index, &patch, pace).await,
            RouteCommand::Unregister(unregister) => self.unregister(index, &unregister, pace).await,
            RouteCommand::Expire(expire) | RouteCommand::ExpireAt { expire, .. } => {
                self.expire(index, &expire, pace).await
            }
            RouteCommand::SetWritePermission { cluster, broker_name, writable } => {
                let cluster = cluster.as_deref();
                self.set_write_permission(index, cluster, broker_name, writable, pace).await
            }
            RouteCommand::PutTopic { topic, brokers } => {
                self.put_topic(index, &topic, brokers, pace).await
            }
            RouteCommand::DeleteTopic { topic, cluster } => {
                let changed = self.remove_queues(index, &topic, cluster.as_deref(), pace).await;
                RouteOutcome::Written { changed }
            }
            RouteCommand::PutKv { namespace, key, value, if_index } => {
                self.set_kv(index, &namespace, &key, Some(&value), if_index)
            }
            RouteCommand::DeleteKv { namespace, key, if_index } => {
                self.set_kv(index, &namespace, &key, None, if_index)
            }
            // The version only rises, so that a delayed duplicate does no harm.
            RouteCommand::SetClusterVersion(version) => {
                let (before, after) = (self.cluster_version, self.cluster_version.max(version));
                self.cluster_version = after;
                self.replace_in_digest(Some(before), Some(after), Row::ClusterVersion);
                RouteOutcome::Written { changed: u32::from(after > before) }
            }
            RouteCommand::ChangeAccess(change) => self.change_access(index, change),
            RouteCommand::ChangeDrain { broker, change } => {
                caller.map_or(unnamed, |caller| self.change_drain(index, &broker, change, caller))
            }
            RouteCommand::ChangeGroup { cluster, name, change } => {
                self.change_group(index, (&cluster, &name), &change, pace).await
            }
            // The outer `By` was removed above. A second one inside it is not allowed.
            RouteCommand::By { .. } => unnamed,
        }
    }
}
