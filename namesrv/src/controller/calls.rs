//! What brokers and operators ask for, and how the leader carries it out. It handles one call about a group at a time.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use signpost_raft::machine::{Index, Term};
use tokio::time::Instant;

use super::evidence::GroupEvidence;
use super::heartbeats::Heard;
use super::plan::{may_join, may_lack_messages, next_change, successor, why_no_master};
use crate::access::Caller;
use crate::answers::Written;
use crate::errors::ServiceError;
use crate::routes::command::{BrokerName, ClusterName, RouteCommand};
use crate::routes::group::{ElectionCause, Group, GroupChange, GroupRefusal};
use crate::service::request::{Answer, Request};
use crate::service::{AdmittedCaller, NameService, explain_old_leader};

/// One check of a group makes at most this many changes. The next check makes the others.
const CHANGES_AT_ONCE: usize = 8;
/// A stock broker's request for a master may overtake its first heartbeat. After a refusal it would pause for 5 s.
const FIRST_HEARTBEAT_WITHIN: Duration = Duration::from_millis(300);

/// A call about one group. Sent between replicas: variants are only ever appended.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum GroupCall {
    /// `CONTROLLER_APPLY_BROKER_ID` (1013): a broker claims an id. The answer is [`Written`].
    ClaimId { id: u64, check_code: String },
    /// `CONTROLLER_REGISTER_BROKER` (1003): a broker has started.
    Register { id: u64, address: String },
    /// `CONTROLLER_ELECT_MASTER` (1002), when a broker sends it.
    AskForMaster { id: u64 },
    /// `CONTROLLER_ALTER_SYNC_STATE_SET` (1001): the master changes the in-sync set.
    SetInSync { master: u64, master_epoch: i32, in_sync_epoch: i32, members: BTreeSet<u64> },
    /// An operator elects this member, or the best one. `force`: even if it is not in sync.
    Elect { id: Option<u64>, force: bool },
    /// An operator prefers this member as the master. `None` removes the preference.
    Prefer(Option<u64>),
    /// An operator removes these members, or the whole group. `force`: even if they are alive. The answer is [`Written`].
    Clean { ids: Option<BTreeSet<u64>>, force: bool },
}

impl GroupCall {
    pub(crate) fn is_of_operator(&self) -> bool {
        matches!(self, Self::Elect { .. } | Self::Prefer(_) | Self::Clean { .. })
    }
}

/// A group as the leader sees it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct GroupState {
    pub(crate) name: BrokerName,
    pub(crate) group: Arc<Group>,
    pub(crate) evidence: GroupEvidence,
    /// The log index of the tables that it was read from.
    pub(crate) index: Index,
    /// Whether the call has elected a master.
    pub(crate) is_elected: bool,
}

impl GroupState {
    pub(super) fn new(name: &str, group: Arc<Group>, index: Index) -> Self {
        let evidence = GroupEvidence::default();
        Self { name: name.to_owned(), group, evidence, index, is_elected: false }
    }

    /// Why it has no master that serves, and what helps.
    pub(crate) fn why_no_master(&self) -> Option<String> {
        why_no_master(&self.name, &self.group, &self.evidence)
    }
}

impl AdmittedCaller {
    /// Makes a call about a group. `T` is [`GroupState`], unless the call says otherwise.
    pub(crate) async fn call_group<T: TryFrom<Answer>>(
        &self,
        (cluster, name): (Option<ClusterName>, BrokerName),
        call: GroupCall,
        deadline: Instant,
    ) -> Result<T, ServiceError> {
        self.call(Request::CallGroup { cluster, name, call }, deadline)
            .await
            .map_err(explain_old_leader)
    }
}

impl NameService {
    /// These groups, or all, as the leader sees them. Unknown names are left out.
    pub(crate) async fn group_states(
        self: &Arc<Self>,
        names: Option<BTreeSet<BrokerName>>,
        deadline: Instant,
    ) -> Result<Vec<GroupState>, ServiceError> {
        self.call(None, Request::Groups(names), deadline).await.map_err(explain_old_leader)
    }

    pub(crate) async fn lead_group_states(
        &self,
        names: Option<BTreeSet<BrokerName>>,
        deadline: Instant,
    ) -> Result<Vec<GroupState>, ServiceError> {
        self.rounds.confirm_as_leader(deadline).await?;
        let mut groups =
            self.select_groups(|name, _| names.as_ref().is_none_or(|names| names.contains(name)));
        self.gather_groups(&mut groups).await;
        Ok(groups)
    }

    pub(crate) async fn lead_group_call(
        &self,
        caller: &Caller,
        (said, name): (Option<ClusterName>, BrokerName),
        call: GroupCall,
        deadline: Instant,
    ) -> Result<Answer, ServiceError> {
        let _guard = self.controller.locks.lock(&name, deadline).await?;
        let term = self.rounds.confirm_as_leader(deadline).await?.term;
        if let Err(why) = self.require_finished_upgrade() {
            // Without this warning, only the broker's own log would show why the broker waits.
            let warn = || tracing::warn!(broker = name, "broker group: {why}");
            self.controller.too_early.call_once(warn);
            return Err(why);
        }
        let known =
            self.reads.view_unchecked().tables.group(&name).map(|group| group.cluster.clone());
        let unknown = || refused(&name, GroupRefusal::UnknownGroup);
        let cluster = known.or(said.clone()).ok_or_else(unknown)?;
        if said.is_some_and(|said| said != cluster) {
            return Err(refused(&name, GroupRefusal::OtherCluster(cluster)));
        }
        let locked = LockedGroup { service: self, caller, cluster, name: &name, term, deadline };
        Ok(match call {
            GroupCall::ClaimId { id, check_code } => {
                locked.write(GroupChange::ClaimId { id, check_code }).await?.into()
            }
            GroupCall::Register { id, address } => locked.register(id, address).await?.into(),
            GroupCall::AskForMaster { id } => locked.ask_for_master(id).await?.into(),
            GroupCall::SetInSync { master, master_epoch, in_sync_epoch, members } => {
                let mut state = locked.look().await?;
                // After a restore the former master repeats this request until an election. It must write no log entries.
                if state.group.is_out_of_date() {
                    return Err(refused(&name, GroupRefusal::NotMaster));
                }
                // A slave may end while its master asks to add it. Each send would then wait for it in vain.
                let added = members.iter().filter(|id| !state.group.in_sync.contains(id));
                let mut known = added.filter(|id| state.group.members.contains_key(id));
                let is_master = state.group.master() == Some(master);
                if let Some(id) =
                    known.find(|id| is_master && !state.evidence.is_alive(&state.group, **id))
                {
                    return Err(refused(&name, GroupRefusal::NotAlive(*id)));
                }
                let set = GroupChange::SetInSync { master, master_epoch, in_sync_epoch, members };
                locked.change(&mut state, set).await?;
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
    pub(super) async fn reconcile_group(
        &self,
        state: &mut GroupState,
        asker: Option<u64>,
        term: Term,
        deadline: Instant,
    ) -> Result<(), ServiceError> {
        let (caller, name) = (self.own_caller("controller"), state.name.clone());
        let cluster = state.group.cluster.clone();
        let locked =
            LockedGroup { service: self, caller: &caller, cluster, name: &name, term, deadline };
        for _ in 0..CHANGES_AT_ONCE {
            let Some(change) = self.next_group_change(&name, &state.group, &state.evidence, asker)
            else {
                break;
            };
            locked.change(state, change).await?;
        }
        Ok(())
    }

    pub(super) fn next_group_change(
        &self,
        name: &str,
        group: &Group,
        evidence: &GroupEvidence,
        asker: Option<u64>,
    ) -> Option<GroupChange> {
        let view = self.reads.view_unchecked();
        let registered = || view.tables.registrations_in(&group.cluster, name);
        let epoch = registered().map(|live| live.master_epoch()).max().unwrap_or_default();
        let change = next_change(group, evidence, epoch, asker);
        change.or_else(|| evidence.next_record(group, true)).or_else(|| {
            let has_master = registered().any(|live| group.learns_master_from(live));
            has_master.then_some(GroupChange::Adopt { master_epoch: group.master_epoch })
        })
    }
}

/// One group whose lock is held, with the caller and the deadline of the work on it.
struct LockedGroup<'a> {
    service: &'a NameService,
    caller: &'a Caller,
    cluster: ClusterName,
    name: &'a str,
    /// The term in which the evidence is gathered. After another leader's term it may be out of date.
    term: Term,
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
            if !may_join(&group, &evidence, id) {
                return Err(refused(self.name, GroupRefusal::ForeignId(id)));
            }
            former_epoch = (group.master() == Some(id)).then_some(group.master_epoch);
        }
        self.write(GroupChange::Join { id, address }).await?;
        let mut state = self.look().await?;
        if let Some(epoch) = former_epoch {
            state.evidence.master_end = Some((epoch, ElectionCause::Restarted));
        }
        self.service.reconcile_group(&mut state, None, self.term, self.deadline).await?;
        // A master that was not elected again must not continue in its old epoch.
        match state.why_no_master().filter(|_| former_epoch == Some(state.group.master_epoch)) {
            Some(why) => Err(refused(self.name, GroupRefusal::NoCandidate(why))),
            None => Ok(state),
        }
    }

    async fn ask_for_master(&self, id: u64) -> Result<GroupState, ServiceError> {
        let mut state = self.look().await?;
        if state.evidence.has_lost_messages(&state.group, id) {
            tokio::time::sleep(FIRST_HEARTBEAT_WITHIN).await;
            state = self.look().await?;
        }
        state.group.require_members([&id]).map_err(|why| refused(self.name, why))?;
        if state.evidence.is_unchecked(&state.group, id) {
            return Err(refused(self.name, GroupRefusal::NotAlive(id)));
        }
        self.service.reconcile_group(&mut state, Some(id), self.term, self.deadline).await?;
        match state.why_no_master() {
            Some(why) => Err(refused(self.name, GroupRefusal::NoCandidate(why))),
            None => Ok(state),
        }
    }

    async fn elect(&self, id: Option<u64>, force: bool) -> Result<GroupState, ServiceError> {
        let mut state = self.look().await?;
        let GroupState { group, evidence, .. } = &state;
        let nobody = || {
            let why = "no other member that is in sync sends heartbeats".to_owned();
            refused(self.name, GroupRefusal::NoCandidate(state.why_no_master().unwrap_or(why)))
        };
        let id = id.or_else(|| successor(group, evidence)).ok_or_else(nobody)?;
        group.require_members([&id]).map_err(|why| refused(self.name, why))?;
        // A member whose log does not fit the master's unregisters, so it looks like one that stops.
        let may_be_forced = |of: &Heard| of.is_alive() || (of.is_running() && !group.may_elect(id));
        if !evidence.of(group, id).is_some_and(|of| of.is_recent() || (force && may_be_forced(of)))
        {
            return Err(refused(self.name, GroupRefusal::NotAlive(id)));
        }
        let needs_force = may_lack_messages(group, evidence, id);
        if needs_force && !force {
            return Err(refused(self.name, GroupRefusal::NotInSync(id)));
        }
        if needs_force || group.master() != Some(id) {
            let is_forced = needs_force || (force && !group.may_elect(id));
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
        let unknown = || refused(self.name, GroupRefusal::UnknownGroup);
        let group = view.tables.group(self.name).ok_or_else(unknown)?;
        Ok((Arc::clone(group), view.applied))
    }

    async fn look(&self) -> Result<GroupState, ServiceError> {
        let (group, index) = self.group()?;
        let mut state = GroupState::new(self.name, group, index);
        self.service.gather_groups(std::slice::from_mut(&mut state)).await;
        Ok(state)
    }

    async fn write(&self, change: GroupChange) -> Result<Written, ServiceError> {
        // A broker that waits for a master repeats its requests. That must not fill the log.
        if let GroupChange::ClaimId { .. } | GroupChange::Join { .. } = change
            && let Ok((group, index)) = self.group()
            && let Ok(Some(after)) = Group::after(Some(&group), (0, &self.cluster, &change), None)
            && after == *group
        {
            return Ok(Written { index, changed: 0 });
        }
        let (cluster, name) = (self.cluster.clone(), self.name.to_owned());
        let command = RouteCommand::ChangeGroup { cluster, name, change };
        self.service.proposals.write(self.caller, command, Some(self.term), self.deadline).await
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
            let (broker, cause) = (self.name, cause.to_string());
            tracing::info!(broker, member = id, address, epoch, index, cause, "master elected");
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
