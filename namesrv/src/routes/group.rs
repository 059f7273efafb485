//! A broker group: the brokers of one name that copy one log, and which of them is the master. This file has the rules
//! by which a group changes. They are pure, and every replica checks them again when it applies a change.
//!
//! These hold at every log index (docs/GROUPS.md):
//! - A master epoch belongs to one election, and epochs only rise.
//! - The in-sync set holds the master.
//! - A master comes from the in-sync set, unless it is the first one, or an operator has forced it.

#![expect(missing_docs, reason = "a field has a comment only where its name does not say enough")]

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use signpost_raft::machine::Index;

use super::command::ClusterName;
use super::row::Registration;

/// How many brokers a group may have. A broker that loses its disk comes back under a new id.
const MEMBERS_MAX: usize = 64;
/// The highest id. JSON and Java hold it exactly.
pub(crate) const MEMBER_ID_MAX: u64 = i32::MAX as u64;
/// How many of its last elections a group keeps.
const ELECTIONS_KEPT: usize = 8;
/// Brokers ignore epochs that are not above their own, and do not report all their epochs. So in a group that another
/// controller has led, the master epoch rises by this step, and the in-sync epoch to the new master epoch times this step.
const ADOPTION_STEP: i32 = 1_000;
/// Higher epochs of another controller count as this one, so that there is room above them.
pub(crate) const ADOPTED_EPOCH_MAX: i32 = 1_000_000;

/// The brokers of one name.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Group {
    pub cluster: ClusterName,
    /// The key is the member id.
    pub members: BTreeMap<u64, GroupMember>,
    /// No id is given twice.
    pub next_id: u64,
    pub mastership: Mastership,
    pub master_epoch: i32,
    /// The members that hold all acknowledged messages, as the master says.
    pub in_sync: BTreeSet<u64>,
    pub in_sync_epoch: i32,
    /// The member that is made the master whenever it is in sync.
    pub preferred: Option<u64>,
    /// The last elections, the oldest first.
    pub elections: Vec<Election>,
    /// How much of the master's log each member is known to have had. No member cuts this part, so one that reports less
    /// has lost messages.
    pub logs: BTreeMap<u64, Progress>,
}

/// One broker of a group.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupMember {
    pub address: String,
    /// Identifies a repeated claim of the id. It is empty if the broker already had an id when it joined.
    pub check_code: String,
}

/// Where a broker's log ends. A later epoch counts more than a greater length.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Progress {
    /// The last master epoch in which the log has grown. -1: none.
    pub epoch: i32,
    pub max_offset: i64,
}

/// Who is the master, or may become the first one.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Mastership {
    /// This member is the master. It stays the master after its death, until another one can be elected.
    Held(u64),
    /// The group is new, and has no messages yet.
    FirstToAsk,
    /// The group has worked without this controller, and its master was at this address.
    Awaited(String),
    /// The group has worked without this controller, and nobody knows which broker has all messages. An operator must
    /// choose, unless a running master registers.
    #[default]
    Unknown,
}

/// An election that has taken place.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Election {
    pub index: Index,
    pub master: u64,
    pub master_epoch: i32,
    pub cause: ElectionCause,
}

/// Why a master was elected. The HTTP API, logs and the history show the names of these variants.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, derive_more::Display)]
#[display(rename_all = "lowercase")]
pub enum ElectionCause {
    /// The group had no master.
    First,
    /// The former master's connections were closed, and its port refused new ones.
    Gone,
    /// The former master has unregistered.
    Stopped,
    /// The former master was silent for its whole time-out.
    Silent,
    /// The former master has started again, and may have lost the end of its log.
    Restarted,
    Preferred,
    Operator,
    /// An operator has accepted that messages may be lost.
    Forced,
}

/// A change of a group. The log stores it: variants are only ever appended.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum GroupChange {
    /// A new broker claims an id. `check_code` is its address, `;` and a time or its store's id.
    ClaimId { id: u64, check_code: String },
    /// A broker is at this address. An unknown id was given by another controller.
    Join { id: u64, address: String },
    /// A broker reports a master epoch above the group's, so the group is out of date. If the epoch equals the group's,
    /// this records that the unknown master has registered.
    Adopt { master_epoch: i32 },
    /// `former_epoch` is the master epoch that the evidence for `cause` belongs to.
    Elect { id: u64, former_epoch: i32, cause: ElectionCause },
    /// The master asks for another in-sync set, and names the epochs that it knows.
    SetInSync { master: u64, master_epoch: i32, in_sync_epoch: i32, members: BTreeSet<u64> },
    /// This member is made the master whenever it is in sync. `None` means that no member is preferred.
    Prefer(Option<u64>),
    /// Forgets these members. `None` means the whole group.
    Forget(Option<BTreeSet<u64>>),
    /// Raises [`Group::logs`] to what members have reported under the master of this epoch.
    RecordLogs { master_epoch: i32, logs: BTreeMap<u64, Progress> },
}

/// Why a group was not changed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum GroupRefusal {
    #[error("there is no such group; `signpost groups` lists all groups")]
    UnknownGroup,
    #[error("it has no member {0}")]
    UnknownMember(u64),
    #[error("it belongs to the cluster {0}; name that cluster, or choose another broker name")]
    OtherCluster(ClusterName),
    #[error(
        "there is no room for more; `signpost groups clean` removes what is not needed any more"
    )]
    Full,
    #[error("the id {0} is taken")]
    IdTaken(u64),
    #[error(
        "member {id} is alive at {address}, and has the same id; stop the one that lacks the group's messages"
    )]
    AliveElsewhere { id: u64, address: String },
    #[error("the caller is not its master")]
    NotMaster,
    #[error("its master epoch is {0} by now")]
    MasterEpoch(i32),
    #[error("the epoch of its in-sync set is {0} by now")]
    InSyncEpoch(i32),
    #[error("the in-sync set must hold the master, and differ from the present one")]
    InSyncSet,
    #[error(
        "member {0} is not known to hold all acknowledged messages; you can force the election with `signpost groups \
         elect --force`, and some may be lost"
    )]
    NotInSync(u64),
    #[error("member {0} sends no heartbeats, has sent none for half its time-out, or is stopping")]
    NotAlive(u64),
    #[error("nobody can be elected: {0}")]
    NoCandidate(String),
    #[error("member {0} is alive; stop it first, or use `signpost groups clean --force`")]
    Alive(u64),
    #[error("member {0} is the master; elect another one first, or remove the whole group")]
    IsMaster(u64),
    #[error(
        "it has begun without this broker, whose id {0} is another controller's; as a slave it would lose its messages. To \
         keep them, stop the old brokers and then the new ones, run `signpost groups clean` for this group, and start the old ones first"
    )]
    ForeignId(u64),
}

impl Group {
    /// The id of its master.
    pub fn master(&self) -> Option<u64> {
        match self.mastership {
            Mastership::Held(id) => Some(id),
            _ => None,
        }
    }

    /// The address of its master.
    pub fn master_address(&self) -> Option<&str> {
        Some(&self.members.get(&self.master()?)?.address)
    }

    /// Whether it has this member at this address.
    pub(crate) fn is_at(&self, id: u64, address: &str) -> bool {
        self.members.get(&id).is_some_and(|member| member.address == address)
    }

    /// Whether this member may become the master without an operator's consent to losses.
    pub(crate) fn may_elect(&self, id: u64) -> bool {
        let Some(member) = self.members.get(&id) else { return false };
        match &self.mastership {
            Mastership::Held(_) => self.in_sync.contains(&id),
            Mastership::FirstToAsk => true,
            Mastership::Awaited(address) => member.address == *address,
            Mastership::Unknown => false,
        }
    }

    /// Whether the group has had a master under this controller, and has worked without the controller since, as after
    /// a restore.
    pub(crate) fn is_out_of_date(&self) -> bool {
        self.master().is_none() && !self.elections.is_empty()
    }

    /// Whether a broker with this id has another history than the master: the group was never taken over or restored, and
    /// has not given the id.
    pub(crate) fn is_foreign(&self, id: u64) -> bool {
        let was_adopted = self.in_sync_epoch >= ADOPTION_STEP * ADOPTION_STEP;
        self.master().is_some() && !was_adopted && id >= self.next_id
    }

    /// Whether the group's master is unknown, and this registration shows who it is.
    pub(crate) fn learns_master_from(&self, live: &Registration) -> bool {
        let is_master = live.key.id == 0 && live.master_epoch() >= self.master_epoch.max(1);
        is_master && self.mastership == Mastership::Unknown
    }

    /// Whether a broker that says it is the master in this epoch has been replaced.
    pub(crate) fn has_replaced(&self, address: &str, master_epoch: i64) -> bool {
        self.master_address().is_some_and(|elected| elected != address)
            && master_epoch <= self.master_epoch.into()
    }

    /// The group after a change at this log index. `None` means that there is no such group. `registered` is the broker
    /// that is registered as the master of the group's name, whoever has made it that.
    ///
    /// # Errors
    /// The change does not fit the group.
    pub(crate) fn after(
        before: Option<&Self>,
        (index, cluster, change): (Index, &str, &GroupChange),
        registered: Option<&Registration>,
    ) -> Result<Option<Self>, GroupRefusal> {
        let mut group = match (before, change) {
            (Some(group), _) if group.cluster != cluster => {
                return Err(GroupRefusal::OtherCluster(group.cluster.clone()));
            }
            (Some(group), _) => group.clone(),
            (None, GroupChange::ClaimId { .. } | GroupChange::Join { .. }) => {
                Self::new(cluster, registered)
            }
            (None, _) => return Err(GroupRefusal::UnknownGroup),
        };
        match change {
            GroupChange::ClaimId { id, check_code } => group.claim_id(*id, check_code)?,
            GroupChange::Join { id, address } => group.join(*id, address)?,
            GroupChange::Adopt { master_epoch } => group.adopt(*master_epoch, registered),
            GroupChange::Elect { id, former_epoch, cause } => {
                group.elect(index, *id, *former_epoch, *cause)?;
            }
            GroupChange::SetInSync { master, master_epoch, in_sync_epoch, members } => {
                group.set_in_sync(*master, (*master_epoch, *in_sync_epoch), members)?;
            }
            GroupChange::Prefer(id) => {
                group.require_members(id)?;
                group.preferred = *id;
            }
            GroupChange::Forget(Some(ids)) => group.forget(ids)?,
            GroupChange::Forget(None) => return Ok(None),
            GroupChange::RecordLogs { master_epoch, logs } => group.record(*master_epoch, logs)?,
        }
        Ok(Some(group))
    }

    fn new(cluster: &str, registered: Option<&Registration>) -> Self {
        let awaited = |master: &Registration| Mastership::Awaited(master.address.to_string());
        Self {
            cluster: cluster.to_owned(),
            next_id: 1,
            mastership: registered.map_or(Mastership::FirstToAsk, awaited),
            master_epoch: registered.map_or(0, |master| master.master_epoch()),
            ..Self::default()
        }
    }

    fn claim_id(&mut self, id: u64, check_code: &str) -> Result<(), GroupRefusal> {
        if self.members.get(&id).is_some_and(|member| member.check_code == check_code) {
            return Ok(());
        }
        if id < self.next_id {
            return Err(GroupRefusal::IdTaken(id));
        }
        self.add(id, check_code.split(';').next().unwrap_or_default(), check_code)
    }

    fn join(&mut self, id: u64, address: &str) -> Result<(), GroupRefusal> {
        if let Some(member) = self.members.get_mut(&id) {
            address.clone_into(&mut member.address);
            return Ok(());
        }
        if self.mastership == Mastership::FirstToAsk {
            self.mastership = Mastership::Unknown;
        }
        self.add(id, address, "")
    }

    fn add(&mut self, id: u64, address: &str, check_code: &str) -> Result<(), GroupRefusal> {
        if self.members.len() >= MEMBERS_MAX || !(1..=MEMBER_ID_MAX).contains(&id) {
            return Err(GroupRefusal::Full);
        }
        self.members
            .insert(id, GroupMember { address: address.into(), check_code: check_code.into() });
        self.next_id = self.next_id.max(id + 1);
        Ok(())
    }

    fn adopt(&mut self, master_epoch: i32, registered: Option<&Registration>) {
        let is_known = self.mastership != Mastership::Unknown;
        if master_epoch < self.master_epoch || (master_epoch == self.master_epoch && is_known) {
            return;
        }
        self.mastership = match registered.filter(|master| master.master_epoch() >= master_epoch) {
            Some(master) => Mastership::Awaited(master.address.to_string()),
            None => Mastership::Unknown,
        };
        self.master_epoch = master_epoch;
        self.in_sync.clear();
        self.logs.clear();
    }

    fn elect(
        &mut self,
        index: Index,
        id: u64,
        former_epoch: i32,
        cause: ElectionCause,
    ) -> Result<(), GroupRefusal> {
        self.require_members([&id])?;
        if former_epoch != self.master_epoch {
            return Err(GroupRefusal::MasterEpoch(self.master_epoch));
        }
        if cause != ElectionCause::Forced && !self.may_elect(id) {
            return Err(GroupRefusal::NotInSync(id));
        }
        let is_adopted = matches!(self.mastership, Mastership::Awaited(_) | Mastership::Unknown);
        let step = if is_adopted { ADOPTION_STEP } else { 1 };
        self.master_epoch = self.master_epoch.checked_add(step).ok_or(GroupRefusal::Full)?;
        if is_adopted {
            self.in_sync_epoch = self.in_sync_epoch.max(self.master_epoch.saturating_mul(step));
        }
        self.mastership = Mastership::Held(id);
        // The others may hold messages that the new master lacks, and must cut them off first.
        self.replace_in_sync([id].into())?;
        match self.logs.get(&id).copied().filter(|_| cause != ElectionCause::Forced) {
            Some(kept) => self.logs.values_mut().for_each(|log| *log = kept.min(*log)),
            None => self.logs.clear(),
        }
        if self.elections.len() == ELECTIONS_KEPT {
            self.elections.remove(0);
        }
        self.elections.push(Election { index, master: id, master_epoch: self.master_epoch, cause });
        Ok(())
    }

    /// The checks are in RocketMQ's order.
    fn set_in_sync(
        &mut self,
        master: u64,
        (master_epoch, in_sync_epoch): (i32, i32),
        members: &BTreeSet<u64>,
    ) -> Result<(), GroupRefusal> {
        if *members == self.in_sync {
            return Err(GroupRefusal::InSyncSet);
        }
        if self.master() != Some(master) {
            return Err(GroupRefusal::NotMaster);
        }
        if master_epoch != self.master_epoch {
            return Err(GroupRefusal::MasterEpoch(self.master_epoch));
        }
        if in_sync_epoch != self.in_sync_epoch {
            return Err(GroupRefusal::InSyncEpoch(self.in_sync_epoch));
        }
        self.require_members(members)?;
        if !members.contains(&master) {
            return Err(GroupRefusal::InSyncSet);
        }
        self.replace_in_sync(members.clone())
    }

    fn record(&mut self, epoch: i32, logs: &BTreeMap<u64, Progress>) -> Result<(), GroupRefusal> {
        if epoch != self.master_epoch {
            return Err(GroupRefusal::MasterEpoch(self.master_epoch));
        }
        self.require_members(logs.keys())?;
        for (id, log) in logs {
            self.logs.insert(*id, *self.logs.get(id).unwrap_or(log).max(log));
        }
        Ok(())
    }

    fn forget(&mut self, ids: &BTreeSet<u64>) -> Result<(), GroupRefusal> {
        self.require_members(ids)?;
        if let Some(master) = self.master().filter(|master| ids.contains(master)) {
            return Err(GroupRefusal::IsMaster(master));
        }
        self.members.retain(|id, _| !ids.contains(id));
        self.logs.retain(|id, _| !ids.contains(id));
        self.preferred = self.preferred.filter(|id| !ids.contains(id));
        match self.in_sync.is_disjoint(ids) {
            true => Ok(()),
            false => self.replace_in_sync(&self.in_sync - ids),
        }
    }

    fn replace_in_sync(&mut self, members: BTreeSet<u64>) -> Result<(), GroupRefusal> {
        self.in_sync_epoch = self.in_sync_epoch.checked_add(1).ok_or(GroupRefusal::Full)?;
        self.in_sync = members;
        Ok(())
    }

    pub(crate) fn require_members<'a>(
        &self,
        ids: impl IntoIterator<Item = &'a u64>,
    ) -> Result<(), GroupRefusal> {
        let unknown = ids.into_iter().find(|id| !self.members.contains_key(id));
        unknown.map_or(Ok(()), |id| Err(GroupRefusal::UnknownMember(*id)))
    }

    /// Whether the group's invariants hold: it refers only to its members, and the in-sync set fits the master.
    pub(super) fn is_sound(&self) -> bool {
        self.require_members(self.in_sync.iter().chain(&self.preferred)).is_ok()
            && self.require_members(self.logs.keys()).is_ok()
            && self.members.keys().all(|id| *id < self.next_id)
            && self.master().map_or(self.in_sync.is_empty(), |id| self.in_sync.contains(&id))
    }
}
