//! Wrappers around applying and restoring, which hold [planted bugs](signpost_raft::planted). Without a bug they change
//! nothing.

use std::sync::Arc;

use signpost_raft::machine::{Index, SectionIter};
use signpost_raft::planted::{Bug, planted};

use super::command::RouteCommand;
use super::group::{ElectionCause, GroupChange};
use super::row::Registration;
use super::tables::RouteTables;

/// The command that is applied. A bug changes it so that it passes a check which should refuse it.
pub(super) fn command(tables: &RouteTables, mut command: RouteCommand) -> RouteCommand {
    match &mut command {
        RouteCommand::Register(register) if planted(Bug::MovedBaseIgnored) => {
            if let (Some(base), Some(live)) =
                (&mut register.base, tables.registration(&register.key))
            {
                *base = live.base();
            }
        }
        RouteCommand::Unregister(unregister)
            if planted(Bug::LateUnregisterRemoves)
                && tables.registration(&unregister.key).is_some() =>
        {
            (unregister.claim, unregister.epoch) = (None, None);
        }
        RouteCommand::Expire(expire) | RouteCommand::ExpireAt { expire, .. }
            if planted(Bug::ExpiryIgnoresEpoch) =>
        {
            expire.epoch = tables.registration(&expire.key).map_or(expire.epoch, |live| live.epoch);
        }
        RouteCommand::ChangeGroup {
            name, change: GroupChange::Elect { id, cause, .. }, ..
        } if planted(Bug::ElectsOutOfSync) => {
            let group = tables.group(name).filter(|group| group.master().is_some());
            let behind =
                group.and_then(|group| group.members.keys().find(|id| !group.may_elect(**id)));
            if let Some(behind) = behind {
                (*id, *cause) = (*behind, ElectionCause::Forced);
            }
        }
        _ => {}
    }
    command
}

/// See [`RouteTables::restore`].
pub(crate) fn restore(
    tables: &mut RouteTables,
    index: Index,
    sections: SectionIter<'_>,
) -> Result<(), String> {
    tables.restore(index, sections)?;
    if planted(Bug::SnapshotDropsEpoch) {
        let forget = |live: &Registration| Arc::new(Registration { epoch: 0, ..live.clone() });
        tables.live = tables.live.iter().map(|(key, live)| (key.clone(), forget(live))).collect();
    }
    Ok(())
}
