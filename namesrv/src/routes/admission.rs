//! Decides by the tables alone whether a write may be made.
//!
//! The leader and `apply` check registrations and patches with the same functions. So they agree, unless the tables
//! change between the two checks (docs/GUARANTEES.md, "Registrations"). Only `apply` checks unregistrations,
//! and only the leader checks heartbeats.
//!
//! In the code below, a [`Claim`] is the pair (incarnation, seq) that orders a broker's writes.

#![expect(missing_docs, reason = "a field has a comment only where its name does not say enough")]

use std::collections::BTreeMap;

use signpost_raft::machine::Index;

use super::command::{
    Base, BrokerKey, Claim, DataVersion, Patch, Protocol, QueueMapping, Refusal, Register, Topic,
    Unregister,
};
use super::content::Difference;
use super::pace::{Pace, at_once};
use super::row::Registration;
use super::tables::RouteTables;

/// What an accepted registration means for the tables.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Admission<'a> {
    /// Nothing is written, and the lease is renewed. There are three cases: a retry; an unchanged registration that has
    /// no claim; on port 9876, a registration with an older data version.
    Unchanged { epoch: Index },
    /// The live registration changes and keeps its epoch.
    Change(Change<'a>),
    /// A new registration. Its epoch is the index at which it is applied. It has a claim, even if the command has none.
    NewEpoch { claim: Claim },
}

/// A change of a live registration.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Change<'a> {
    /// The epoch and content digest that the change was compared with.
    pub base: Base,
    /// Its incarnation and seq, even if the command names none.
    pub claim: Claim,
    pub difference: Difference<'a>,
    /// The mappings of static topics. A patch has none.
    pub mappings: Option<&'a BTreeMap<Topic, QueueMapping>>,
}

impl Change<'_> {
    /// Reduces `whole` to what differs from the live registration, and adds the base that it was compared with. The
    /// leader proposes the result instead of the whole registration.
    pub fn to_difference(&self, whole: &Register) -> Register {
        let topics = self.difference.topics.iter();
        let mapped = topics.clone().filter_map(|(topic, ..)| whole.mappings.get_key_value(*topic));
        Register {
            key: whole.key.clone(),
            address: whole.address.clone(),
            ha_address: whole.ha_address.clone(),
            filter_servers: whole.filter_servers.clone(),
            zone: whole.zone.clone(),
            base: Some(self.base),
            topics: topics.map(|(topic, queues, _)| (*topic, *queues)).collect(),
            gone: self.difference.gone.iter().map(|topic| topic.to_string()).collect(),
            mappings: mapped.map(|(topic, mapping)| (topic.clone(), mapping.clone())).collect(),
            ..*whole
        }
    }
}

impl Registration {
    /// The base of a difference from this registration.
    pub fn base(&self) -> Base {
        Base { epoch: self.epoch, content_digest: self.content_digest }
    }
}

impl DataVersion {
    /// Whether this version is certainly older than `other`. State versions are compared first. If they are equal,
    /// this version is older only if its counter or its timestamp is lower, and neither is higher. Both are compared
    /// because a lost disk resets the counter, and a clock can be set back.
    pub(crate) fn is_older_than(&self, other: &Self) -> bool {
        if self.state_version != other.state_version {
            return self.state_version < other.state_version;
        }
        self != other && self.timestamp <= other.timestamp && self.counter <= other.counter
    }
}

impl RouteTables {
    /// Decides about a registration. With a base, `register` holds only the difference; otherwise everything.
    ///
    /// # Errors
    /// The registration is refused. Then nothing is written, and no lease is renewed.
    pub fn admit<'a>(&self, register: &'a Register) -> Result<Admission<'a>, Refusal> {
        at_once(self.admit_in_steps(register, &mut Pace::default()))
    }

    /// Like [`Self::admit`], but works in steps, because it may compare many topics.
    pub(super) async fn admit_in_steps<'a>(
        &self,
        register: &'a Register,
        pace: &mut Pace,
    ) -> Result<Admission<'a>, Refusal> {
        self.refuse_replaced_master(register).map_or(Ok(()), Err)?;
        let live = self.registration(&register.key).map(|live| &**live);
        let highest = self.highest_claim(&register.key);
        let claim = register.claim.unwrap_or_else(|| implied_claim(register, live, highest));
        self.refuse_superseded(&register.key, Some(claim.incarnation))?;
        match (live, highest) {
            (Some(live), _) if live.claim.incarnation == claim.incarnation => {
                self.admit_change(live, claim, register, pace).await
            }
            (None, Some(highest)) if claim < highest => Err(Refusal::Stale { highest }),
            (None, Some(highest)) if claim == highest => Err(Refusal::NotRegistered),
            _ => {
                self.refuse_new_epoch(live, register).map_or(Ok(Admission::NewEpoch { claim }), Err)
            }
        }
    }

    async fn admit_change<'a>(
        &self,
        live: &Registration,
        claim: Claim,
        register: &'a Register,
        pace: &mut Pace,
    ) -> Result<Admission<'a>, Refusal> {
        let unchanged = Ok(Admission::Unchanged { epoch: live.epoch });
        let stale = Err(Refusal::Stale { highest: live.claim });
        if claim.seq < live.claim.seq {
            return stale;
        }
        let current = self.filter_servers(&register.key);
        let filter_servers = register.filter_servers.as_deref().unwrap_or(current);
        let has_its_queues =
            |topic: &str| self.queue(topic, &register.key.name).is_some_and(|row| row.registered);
        let difference =
            Difference::of_register(live, register, filter_servers, has_its_queues, pace).await;
        if claim.seq == live.claim.seq {
            return if difference.is_empty() { unchanged } else { stale };
        }
        if register.base.is_some_and(|base| base != live.base()) {
            return Err(Refusal::Moved { epoch: live.epoch });
        }
        let is_late = register.protocol == Protocol::Remoting
            && register.data_version.is_older_than(&live.data_version);
        if is_late || (register.claim.is_none() && difference.is_empty()) {
            return unchanged;
        }
        let mappings = Some(&register.mappings);
        Ok(Admission::Change(Change { base: live.base(), claim, difference, mappings }))
    }

    fn refuse_new_epoch(
        &self,
        live: Option<&Registration>,
        register: &Register,
    ) -> Option<Refusal> {
        if register.base.is_some() {
            let moved = live.map(|live| Refusal::Moved { epoch: live.epoch });
            return moved.or(Some(Refusal::NotRegistered));
        }
        if let Some(live) = live {
            let keeps_place = match register.protocol {
                Protocol::Http => !register.takeover,
                // As in RocketMQ 5.x, registerBroker: the new process replaces the registered one, unless the registered
                // one has a higher state version, which means that it became master later.
                Protocol::Remoting => {
                    live.data_version.state_version > register.data_version.state_version
                }
            };
            let is_elsewhere = *live.address != *register.address;
            return (is_elsewhere && keeps_place)
                .then(|| Refusal::LiveElsewhere { address: live.address.to_string() });
        }
        match register.protocol {
            Protocol::Http => {
                let other = self
                    .registrations_of(&register.key.name)
                    .find(|other| other.key.cluster != register.key.cluster)?;
                Some(Refusal::NameInOtherCluster { cluster: other.key.cluster.clone() })
            }
            Protocol::Remoting => {
                // RocketMQ 5.x, registerBroker: a first registration with only one topic is an incremental one that
                // arrived before the full one. If it were accepted, the broker's other topics would be missing.
                let row = self.broker(&register.key.name);
                let is_first = row.is_none_or(|row| !row.addresses.contains_key(&register.key.id));
                (is_first && register.topics.len() == 1).then_some(Refusal::NotRegistered)
            }
        }
    }

    /// Decides about a patch. `None` means that it is a retry, which changes nothing.
    pub(crate) fn admit_patch<'a>(&self, patch: &'a Patch) -> Result<Option<Change<'a>>, Refusal> {
        at_once(self.admit_patch_in_steps(patch, &mut Pace::default()))
    }

    /// Like [`Self::admit_patch`], but works in steps.
    pub(super) async fn admit_patch_in_steps<'a>(
        &self,
        patch: &'a Patch,
        pace: &mut Pace,
    ) -> Result<Option<Change<'a>>, Refusal> {
        let incarnation = Some(patch.claim.incarnation);
        let live = self.registration_in_epoch(&patch.key, incarnation, patch.epoch)?;
        let filter_servers = self.filter_servers(&patch.key);
        let difference = Difference::of_patch(live, patch, filter_servers, pace).await;
        if patch.claim.seq > live.claim.seq {
            let (base, claim) = (live.base(), patch.claim);
            return Ok(Some(Change { base, claim, difference, mappings: None }));
        }
        if patch.claim.seq == live.claim.seq && difference.is_empty() {
            return Ok(None);
        }
        Err(Refusal::Stale { highest: live.claim })
    }

    /// Decides about an unregistration. Returns false if the broker is not registered. The caller then still stores the
    /// claim as a fence, so that late registrations are refused. An unregistration without claim and epoch, such as an
    /// operator's, removes the current registration.
    pub(super) fn admit_unregister(&self, unregister: &Unregister) -> Result<bool, Refusal> {
        let Some(live) = self.registration(&unregister.key) else { return Ok(false) };
        self.refuse_superseded(&unregister.key, unregister.claim.map(|claim| claim.incarnation))?;
        if unregister.epoch.is_some_and(|epoch| epoch != live.epoch) {
            return Err(Refusal::Moved { epoch: live.epoch });
        }
        if unregister.claim.is_some_and(|claim| claim <= live.claim) {
            return Err(Refusal::Stale { highest: live.claim });
        }
        Ok(true)
    }

    /// Returns the live registration that a heartbeat, patch or expiry refers to.
    ///
    /// # Errors
    /// The broker is not registered, a newer process has registered, or `epoch` is not the current epoch.
    pub fn registration_in_epoch(
        &self,
        key: &BrokerKey,
        incarnation: Option<u64>,
        epoch: Index,
    ) -> Result<&Registration, Refusal> {
        self.refuse_superseded(key, incarnation)?;
        let live = self.registration(key).ok_or(Refusal::NotRegistered)?;
        if incarnation.is_some_and(|incarnation| incarnation > live.claim.incarnation) {
            return Err(Refusal::NotRegistered);
        }
        if live.epoch != epoch {
            return Err(Refusal::Moved { epoch: live.epoch });
        }
        Ok(live)
    }

    /// Refuses a process if a newer one is known.
    fn refuse_superseded(&self, key: &BrokerKey, incarnation: Option<u64>) -> Result<(), Refusal> {
        match self.highest_claim(key).zip(incarnation) {
            Some((highest, own)) if own < highest.incarnation => {
                Err(Refusal::Superseded { highest })
            }
            _ => Ok(()),
        }
    }
}

/// The claim of a registration that names none. At the same address it is the next write of the live process. Otherwise
/// it is the first write of a new process, one above the highest known incarnation.
fn implied_claim(
    register: &Register,
    live: Option<&Registration>,
    highest: Option<Claim>,
) -> Claim {
    match live {
        Some(live) if *live.address == *register.address => {
            Claim { incarnation: live.claim.incarnation, seq: live.claim.seq.saturating_add(1) }
        }
        _ => {
            let incarnation = highest.map_or(0, |highest| highest.incarnation).saturating_add(1);
            Claim { incarnation, seq: 1 }
        }
    }
}
