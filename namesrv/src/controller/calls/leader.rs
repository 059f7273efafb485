//! The leader carries out the calls about groups here. One call about a group is handled at a time.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use signpost_raft::machine::Index;
use tokio::time::Instant;

use super::{GroupCall, GroupState};
use crate::access::{ACCESS_VERSION, Caller};
use crate::answers::Written;
use crate::controller::evidence::GroupEvidence;
use crate::controller::gather::NamedGroup;
use crate::controller::plan::{next_change, successor};
use crate::errors::{ServiceError, Unavailable};
use crate::routes::command::{BrokerName, ClusterName, RouteCommand};
use crate::routes::group::{ElectionCause, Group, GroupChange, GroupRefusal};
use crate::service::NameService;
use crate::service::request::Answer;

/// How many changes follow from one look at a group, at most. The next look makes the others.
const CHANGES_AT_ONCE: usize = 8;

impl NameService {
    pub(crate) async fn lead_group_states(
        &self,
        names: Option<BTreeSet<BrokerName>>,
        deadline: Instant,
    ) -> Result<Vec<GroupState>, ServiceError> {
        self.reads.rounds().confirm_as_leader(deadline).await?;
        let (index, groups) = {
            let view = self.reads.view_unchecked();
            let all = view.tables.groups();
            let wanted =
                all.filter(|(name, _)| names.as_ref().is_none_or(|names| names.contains(&***name)));
            let groups: Vec<NamedGroup> =
                wanted.map(|(name, group)| (name.to_string(), Arc::clone(group))).collect();
            (view.applied, groups)
        };
        let evidence = self.gather_groups(&groups).await;
        let state = |((name, group), evidence)| GroupState {
            name,
            group,
            evidence,
            index,
            is_elected: false,
        };
        Ok(groups.into_iter().zip(evidence).map(state).collect())
    }

    pub(crate) async fn lead_group_call(
        &self,
        caller: &Caller,
        (cluster, name): (Option<ClusterName>, BrokerName),
        call: GroupCall,
        deadline: Instant,
    ) -> Result<Answer, ServiceError> {
        let _guard = self.controller.locks.lock(&name, deadline).await?;
        self.reads.rounds().confirm_as_leader(deadline).await?;
        let current = self.access.cluster_version();
        if current < ACCESS_VERSION {
            let why = Unavailable::ClusterVersion { current };
            // Only the broker's own log would tell why it waits.
            self.controller
                .too_early
                .call_once(|| tracing::warn!(broker = name, "broker group: {why}"));
            return Err(why.into());
        }
        let known =
            self.reads.view_unchecked().tables.group(&name).map(|group| group.cluster.clone());
        let cluster = match (cluster, known) {
            (Some(said), Some(known)) if said != known => {
                return Err(refused(&name, GroupRefusal::OtherCluster(known)));
            }
            (said, known) => {
                said.or(known).ok_or_else(|| refused(&name, GroupRefusal::UnknownGroup))?
            }
        };
        let locked = LockedGroup { service: self, caller, cluster, name: &name, deadline };
        Ok(match call {
            GroupCall::ClaimId { id, check_code } => {
                locked.write(GroupChange::ClaimId { id, check_code }).await?.into()
            }
            GroupCall::Register { id, address } => locked.register(id, address).await?.into(),
            GroupCall::AskForMaster { id } => locked.ask_for_master(id).await?.into(),
            GroupCall::SetInSync { master, master_epoch, in_sync_epoch, members } => {
                let mut state = locked.look().await?;
                // A slave may end while its master asks to add it. Each send would then wait for it in vain.
                let added = members.iter().filter(|id| !state.group.in_sync.contains(id));
                let mut known = added.filter(|id| state.group.members.contains_key(id));
                let is_master = state.group.master() == Some(master);
                if let Some(id) =
                    known.find(|id| is_master && !state.evidence.is_alive(&state.group, **id))
                {
                    return Err(refused(&name, GroupRefusal::NotAlive(*id)));
                }
                locked
                    .change(
                        &mut state,
                        GroupChange::SetInSync { master, master_epoch, in_sync_epoch, members },
                    )
                    .await?;
                state.into()
            }
            GroupCall::Elect { id, force } => locked.elect(id, force).await?.into(),
            GroupCall::Prefer(id) => {
                let mut state = locked.look().await?;
                locked.change(&mut state, GroupChange::Prefer(id)).await?;
                state.into()
            }
            GroupCall::Clean { ids, force } => locked.clean(ids, force).await?.into(),
        })
    }

    /// Makes the changes that follow from the evidence about a group, whose lock the caller holds.
    pub(in crate::controller) async fn reconcile_group(
        &self,
        state: &mut GroupState,
        asker: Option<u64>,
        deadline: Instant,
    ) -> Result<(), ServiceError> {
        let (caller, name) = (self.own_caller("controller"), state.name.clone());
        let cluster = state.group.cluster.clone();
        let locked = LockedGroup { service: self, caller: &caller, cluster, name: &name, deadline };
        for _ in 0..CHANGES_AT_ONCE {
            let Some(change) = self.next_group_change(&name, &state.group, &state.evidence, asker)
            else {
                break;
            };
            locked.change(state, change).await?;
        }
        Ok(())
    }

    pub(in crate::controller) fn next_group_change(
        &self,
        name: &str,
        group: &Group,
        evidence: &GroupEvidence,
        asker: Option<u64>,
    ) -> Option<GroupChange> {
        let view = self.reads.view_unchecked();
        let epochs =
            view.tables.registrations_in(&group.cluster, name).map(|live| live.master_epoch());
        next_change(group, evidence, epochs.max().unwrap_or_default(), asker)
    }
}

/// One group whose lock is held, with the caller and the deadline of the work on it.
struct LockedGroup<'a> {
    service: &'a NameService,
    caller: &'a Caller,
    cluster: ClusterName,
    name: &'a str,
    deadline: Instant,
}

impl LockedGroup<'_> {
    async fn register(&self, id: u64, address: String) -> Result<GroupState, ServiceError> {
        let mut former_epoch = None;
        if let Ok(GroupState { group, evidence, .. }) = self.look().await {
            let elsewhere = evidence.of(&group, id).filter(|heard| heard.beat.address != address);
            if let Some(heard) = elsewhere.filter(|heard| heard.is_alive()) {
                let address = heard.beat.address.clone();
                return Err(refused(self.name, GroupRefusal::AliveElsewhere { id, address }));
            }
            former_epoch = (group.master() == Some(id)).then_some(group.master_epoch);
        }
        let is_known = self.group().is_ok_and(|(group, _)| {
            group.members.get(&id).is_some_and(|member| member.address == address)
        });
        if !is_known {
            self.write(GroupChange::Join { id, address }).await?;
        }
        let mut state = self.look().await?;
        if let Some(epoch) = former_epoch {
            state.evidence.master_end = Some((epoch, ElectionCause::Restarted));
        }
        self.service.reconcile_group(&mut state, None, self.deadline).await?;
        Ok(state)
    }

    async fn ask_for_master(&self, id: u64) -> Result<GroupState, ServiceError> {
        let mut state = self.look().await?;
        state.group.require_members([&id]).map_err(|why| refused(self.name, why))?;
        self.service.reconcile_group(&mut state, Some(id), self.deadline).await?;
        match state.why_no_master() {
            Some(why) => Err(refused(self.name, GroupRefusal::NoCandidate(why))),
            None => Ok(state),
        }
    }

    async fn elect(&self, id: Option<u64>, force: bool) -> Result<GroupState, ServiceError> {
        let mut state = self.look().await?;
        let GroupState { group, evidence, .. } = &state;
        let nobody = || {
            let why =
                state.why_no_master().unwrap_or("no other member that is in sync is alive".into());
            refused(self.name, GroupRefusal::NoCandidate(why))
        };
        let id = id.or_else(|| successor(group, evidence)).ok_or_else(nobody)?;
        group.require_members([&id]).map_err(|why| refused(self.name, why))?;
        if !evidence.is_alive(group, id) {
            return Err(refused(self.name, GroupRefusal::NotAlive(id)));
        }
        if group.master() != Some(id) {
            let is_forced = force && !group.may_elect(id);
            let cause = if is_forced { ElectionCause::Forced } else { ElectionCause::Operator };
            let former_epoch = group.master_epoch;
            self.change(&mut state, GroupChange::Elect { id, former_epoch, cause }).await?;
        }
        Ok(state)
    }

    async fn clean(
        &self,
        ids: Option<BTreeSet<u64>>,
        force: bool,
    ) -> Result<Written, ServiceError> {
        let GroupState { group, evidence, .. } = self.look().await?;
        let mut meant =
            group.members.keys().filter(|id| ids.as_ref().is_none_or(|ids| ids.contains(id)));
        if let Some(id) = meant.find(|id| !force && evidence.is_alive(&group, **id)) {
            return Err(refused(self.name, GroupRefusal::Alive(*id)));
        }
        self.write(GroupChange::Forget(ids)).await
    }

    fn group(&self) -> Result<(Arc<Group>, Index), ServiceError> {
        let view = self.service.reads.view_unchecked();
        let group = view
            .tables
            .group(self.name)
            .ok_or_else(|| refused(self.name, GroupRefusal::UnknownGroup))?;
        Ok((Arc::clone(group), view.applied))
    }

    async fn look(&self) -> Result<GroupState, ServiceError> {
        let (group, index) = self.group()?;
        let named = [(self.name.to_owned(), group)];
        let evidence = self.service.gather_groups(&named).await.pop().unwrap_or_default();
        let [(name, group)] = named;
        Ok(GroupState { name, group, evidence, index, is_elected: false })
    }

    async fn write(&self, change: GroupChange) -> Result<Written, ServiceError> {
        let (cluster, name) = (self.cluster.clone(), self.name.to_owned());
        let command = RouteCommand::ChangeGroup { cluster, name, change };
        self.service.proposals.write(self.caller, command, self.deadline).await
    }

    /// Makes a change, and brings `state` up to date.
    async fn change(
        &self,
        state: &mut GroupState,
        change: GroupChange,
    ) -> Result<(), ServiceError> {
        let index = self.write(change.clone()).await?.index;
        (state.group, state.index) = self.group()?;
        if let GroupChange::Elect { id, cause, .. } = change {
            let (address, epoch) = (state.group.master_address(), state.group.master_epoch);
            tracing::info!(
                broker = self.name,
                member = id,
                address,
                epoch,
                index,
                cause = cause.name(),
                "master elected"
            );
            state.is_elected = true;
            self.service.controller.elections.fetch_add(1, Ordering::Relaxed);
            self.service.controller.news.notify_one();
        }
        Ok(())
    }
}

fn refused(name: &str, why: GroupRefusal) -> ServiceError {
    ServiceError::Group { name: name.to_owned(), why }
}
