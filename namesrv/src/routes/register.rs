//! Applies a registration or a patch that `admission.rs` has admitted.
//!
//! The order of steps is that of RocketMQ's `RouteInfoManager.registerBroker` (5.3.3), with the differences that
//! docs/GUARANTEES.md, "Registrations", describes.

use std::sync::Arc;

use signpost_raft::blocking::run_blocking;
use signpost_raft::machine::Index;

use super::admission::{Admission, Change};
use super::changes::RegistrationEvent;
use super::command::{
    BrokerKey, Claim, Patch, Protocol, QueueConfig, QueueMapping, Register, RouteOutcome, TopicList,
};
use super::content::{Content, Difference, rest_hash_of, topic_hash, unlisted};
use super::early::EarlyTables;
use super::pace::Pace;
use super::row::{BrokerRow, Name, Registration, Slot};
use super::tables::RouteTables;
use super::topics::WRITE;
use super::write::stored_name;

/// The topics that a registration adds or changes, and those that it no longer has.
struct TopicsOfRegistration<'a> {
    topics: Vec<(Name, &'a QueueConfig, Option<&'a QueueMapping>)>,
    gone: Vec<Name>,
}

impl RouteTables {
    pub(super) async fn register(
        &mut self,
        index: Index,
        register: &Arc<Register>,
        pace: &mut Pace,
    ) -> RouteOutcome {
        match self.admit_in_steps(register, pace).await {
            Admission::Refused(refusal) => RouteOutcome::Refused(refusal),
            Admission::Unchanged { epoch } => self.registered(&register.key, epoch, false, false),
            Admission::Change(change) => self.change(index, register, &change, pace).await,
            Admission::NewEpoch { claim } => self.begin(index, register, claim, pace).await,
        }
    }

    pub(super) async fn patch(
        &mut self,
        index: Index,
        patch: &Patch,
        pace: &mut Pace,
    ) -> RouteOutcome {
        let change = match self.admit_patch_in_steps(patch, pace).await {
            Admission::Change(change) => change,
            Admission::Unchanged { epoch } => {
                return self.registered(&patch.key, epoch, false, false);
            }
            Admission::Refused(refusal) => return RouteOutcome::Refused(refusal),
            Admission::NewEpoch { .. } => unreachable!("a patch never begins a registration"),
        };
        let live = self.live.get(&patch.key).expect("a patch is admitted to a live registration");
        let mut registration = Registration::clone(live);
        registration.claim = change.claim;
        registration.data_version = patch.data_version.unwrap_or(registration.data_version);
        self.show_early_change(index, &registration, &change, pace, |tables| {
            tables.put_live(registration.clone());
        });
        let listing = self.update_content(&mut registration, &change, pace).await;
        self.put_live(registration.clone());
        self.contribute(index, &registration, listing, pace).await;
        self.registered(&patch.key, registration.epoch, false, true)
    }

    /// A change of a live registration.
    async fn change(
        &mut self,
        index: Index,
        register: &Register,
        change: &Change<'_>,
        pace: &mut Pace,
    ) -> RouteOutcome {
        let live = self.live.get(&register.key).expect("a change is admitted to a live one");
        let mut registration = self.registration_of(register, change.claim, live.epoch);
        registration.content = live.content.clone();
        if self.others_at_address(&registration).next().is_none() {
            self.show_early_change(index, &registration, change, pace, |tables| {
                tables.put_registration(index, register, &registration);
            });
        }
        let listing = self.update_content(&mut registration, change, pace).await;
        self.put_registration(index, register, &registration);
        self.drop_others_at_address(index, &registration, pace).await;
        self.contribute(index, &registration, listing, pace).await;
        self.registered(&register.key, registration.epoch, false, true)
    }

    /// Begins a new epoch, with the whole content.
    async fn begin(
        &mut self,
        index: Index,
        register: &Arc<Register>,
        claim: Claim,
        pace: &mut Pace,
    ) -> RouteOutcome {
        self.show_early_begin(index, register, claim, pace);
        let mut registration = self.registration_of(register, claim, index);
        let mut listing = TopicsOfRegistration { topics: Vec::new(), gone: Vec::new() };
        for (topic, queues) in register.topics.iter() {
            pace.row().await;
            let name = self.topic_name(topic);
            let mapping = register.mappings.get(topic);
            registration.content.set(name.clone(), topic_hash(queues, mapping));
            listing.topics.push((name, queues, mapping));
        }
        if register.protocol == Protocol::Http {
            let all = self.topics_of(&register.key.name);
            listing.gone = unlisted(all, register.topics.names(), pace).await;
        }
        let current = self.filter_servers(&register.key);
        let filter_servers = register.filter_servers.as_deref().unwrap_or(current);
        registration.rest_hash = rest_hash_of(register, filter_servers);
        registration.content_digest = registration.content.digest(registration.rest_hash);

        if let Some(before) = self.live.get(&register.key).cloned() {
            self.note(index, &before, RegistrationEvent::Superseded);
        }
        self.note(index, &registration, RegistrationEvent::Began);
        self.remove_fence(&register.key);
        self.put_registration(index, register, &registration);
        self.drop_others_at_address(index, &registration, pace).await;
        self.contribute(index, &registration, listing, pace).await;
        self.registered(&register.key, index, true, true)
    }

    /// Shows early tables to readers, if this new registration takes several steps.
    fn show_early_begin(&self, index: Index, register: &Arc<Register>, claim: Claim, pace: &Pace) {
        let topics = register.topics.len().max(self.topics_of_len(&register.key.name));
        let Some(show) = pace.early_publisher(topics) else { return };
        let registration = self.registration_of(register, claim, index);
        if self.others_at_address(&registration).next().is_some() {
            // Replacing another registration would change a topic twice, which early tables cannot show. It is rare.
            return;
        }
        let mut tables = self.clone();
        tables.remove_fence(&register.key);
        tables.put_registration(index, register, &registration);
        let perm_mask = tables.queue_permissions(&registration);
        let (broker, register) = (tables.name(&register.key.name), Arc::clone(register));
        let change = move |tables: &mut Self, topic: &Name| {
            let Some(perm_mask) = perm_mask else { return };
            if let Some(queues) = register.topics.get(topic) {
                let mapping = register.mappings.get(&**topic);
                tables.register_queue(index, topic, &broker, (queues, mapping), perm_mask);
            } else if register.protocol == Protocol::Http {
                tables.unregister_queue(index, topic, &broker);
            }
        };
        show(EarlyTables::new(index, tables, Box::new(change)));
    }

    /// Like [`Self::show_early_begin`], but for a change of a live registration. `put` makes the
    /// command's changes in all tables except that of topics.
    fn show_early_change(
        &self,
        index: Index,
        registration: &Registration,
        change: &Change<'_>,
        pace: &Pace,
        put: impl FnOnce(&mut RouteTables),
    ) {
        let Difference { topics, gone, .. } = &change.difference;
        let Some(show) = pace.early_publisher(topics.len() + gone.len()) else { return };
        let mut tables = self.clone();
        put(&mut tables);
        let (perm_mask, mut gone) = (tables.queue_permissions(registration), gone.clone());
        gone.sort_unstable();
        // This work blocks the thread instead of running in steps, because readers wait for it and steps would take
        // longer.
        let (topics, mappings): (TopicList, _) = run_blocking(|| {
            let topics = topics.iter().map(|(topic, queues, _)| (topic, *queues));
            (topics.collect(), change.mappings.cloned().unwrap_or_default())
        });
        let broker = tables.name(&registration.key.name);
        let change = move |tables: &mut Self, topic: &Name| {
            let Some(perm_mask) = perm_mask else { return };
            if let Some(queues) = topics.get(topic) {
                let mapping = mappings.get(&**topic);
                tables.register_queue(index, topic, &broker, (queues, mapping), perm_mask);
            } else if gone.binary_search(topic).is_ok() {
                tables.unregister_queue(index, topic, &broker);
            }
        };
        show(EarlyTables::new(index, tables, Box::new(change)));
    }

    /// The registration that this command describes, still without its content.
    fn registration_of(&self, register: &Register, claim: Claim, epoch: Index) -> Registration {
        let known = self.live.get_key_value(&register.key).map(|(key, _)| key.clone());
        Registration {
            key: known.unwrap_or_else(|| Arc::new(register.key.clone())),
            claim,
            epoch,
            address: register.address.as_str().into(),
            ha_address: register.ha_address.as_str().into(),
            data_version: register.data_version,
            lease_ttl_ms: register.lease_ttl_ms,
            protocol: register.protocol,
            enable_acting_master: register.enable_acting_master,
            zone: register.zone.as_deref().map(Name::from),
            rest_hash: 0,
            content_digest: 0,
            content: Content::default(),
        }
    }

    /// Applies the difference to the hashes in `registration`. Returns the topics that have changed or are gone.
    async fn update_content<'a>(
        &self,
        registration: &mut Registration,
        change: &Change<'a>,
        pace: &mut Pace,
    ) -> TopicsOfRegistration<'a> {
        let difference = &change.difference;
        let mut topics = Vec::with_capacity(difference.topics.len());
        for (topic, queues, hash) in &difference.topics {
            pace.row().await;
            let name = self.topic_name(topic);
            registration.content.set(name.clone(), *hash);
            topics.push((name, *queues, change.mappings.and_then(|of| of.get(*topic))));
        }
        for topic in &difference.gone {
            pace.row().await;
            registration.content.remove(topic);
        }
        registration.rest_hash = difference.rest_hash;
        registration.content_digest = registration.content.digest(difference.rest_hash);
        TopicsOfRegistration { topics, gone: difference.gone.clone() }
    }

    /// Puts a registration into all tables except that of topics.
    fn put_registration(&mut self, index: Index, register: &Register, registration: &Registration) {
        let filters_changed = match &register.filter_servers {
            Some(servers) => self.put_filter_servers(&registration.key, servers),
            None => false,
        };
        let name = self.name(&registration.key.name);
        let cluster = stored_name(&self.clusters, &registration.key.cluster);
        let known = self.brokers.get(&name);
        let mut row = BrokerRow {
            cluster: known.map_or(&cluster, |row| &row.cluster).clone(),
            addresses: known.map(|row| row.addresses.clone()).unwrap_or_default(),
            enable_acting_master: registration.enable_acting_master.unwrap_or(false),
            zone: registration.zone.clone(),
            modified: known.map_or(index, |row| row.modified),
        };
        let slot = Slot { address: registration.address.clone(), cluster };
        row.addresses.insert(registration.key.id, slot);
        self.put_broker(index, &name, row, filters_changed);
        self.put_live(registration.clone());
    }

    /// Live registrations of the same name that this one replaces, because it has their address.
    fn others_at_address<'t>(
        &'t self,
        registration: &'t Registration,
    ) -> impl Iterator<Item = &'t Arc<Registration>> {
        self.registrations_of(&registration.key.name)
            .filter(|other| other.key != registration.key && other.address == registration.address)
    }

    /// Removes registrations that have the same name and address but another id or cluster, because only one process can
    /// listen at an address. (A registration of another *name* at this address stays until its own lease ends.)
    async fn drop_others_at_address(
        &mut self,
        index: Index,
        registration: &Registration,
        pace: &mut Pace,
    ) {
        let others: Vec<Arc<BrokerKey>> =
            self.others_at_address(registration).map(|other| other.key.clone()).collect();
        for key in others {
            let removed = self.remove(index, &key, None, RegistrationEvent::AddressReused);
            if let Some((broker, change)) = removed {
                self.change_queues(index, &broker, change, pace).await;
            }
        }
    }

    /// Puts the broker's queues into its topics, if it contributes any.
    async fn contribute(
        &mut self,
        index: Index,
        registration: &Registration,
        listing: TopicsOfRegistration<'_>,
        pace: &mut Pace,
    ) {
        let Some(perm_mask) = self.queue_permissions(registration) else { return };
        let broker = self.name(&registration.key.name);
        for topic in &listing.gone {
            pace.row().await;
            self.unregister_queue(index, topic, &broker);
        }
        for (topic, queues, mapping) in listing.topics {
            pace.row().await;
            self.register_queue(index, &topic, &broker, (queues, mapping), perm_mask);
        }
    }

    /// The permissions that this registration may give its queues. `None` means that it contributes no queues.
    ///
    /// A master contributes queues. On 9876 a slave of RocketMQ 5 does so, too, if it has the smallest id of its name
    /// ("prime slave"), but without the write bit if it may act as master.
    fn queue_permissions(&self, registration: &Registration) -> Option<u32> {
        if registration.key.id == 0 {
            return Some(u32::MAX);
        }
        let acting = registration.enable_acting_master?;
        let smallest = self.broker(&registration.key.name)?.addresses.keys().next();
        let is_prime = smallest == Some(&registration.key.id);
        let perm_mask = if acting { !WRITE } else { u32::MAX };
        (registration.protocol == Protocol::Remoting && is_prime).then_some(perm_mask)
    }

    /// The answer to a registration. A slave learns its master.
    fn registered(
        &self,
        key: &BrokerKey,
        epoch: Index,
        new_epoch: bool,
        changed: bool,
    ) -> RouteOutcome {
        RouteOutcome::Registered { epoch, new_epoch, changed, master: self.master_of(key) }
    }

    /// The address and HA address of a slave's live master.
    pub(crate) fn master_of(&self, slave: &BrokerKey) -> Option<(String, String)> {
        let routed = || if slave.id == 0 { None } else { self.live_master(&slave.name) };
        let master = self.elected_master_of(slave).or_else(routed)?;
        Some((master.address.to_string(), master.ha_address.to_string()))
    }
}
