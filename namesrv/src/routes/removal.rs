//! Removes a registration from the tables of registrations, filter servers and addresses. If it was the last of its
//! broker name, the name is also removed from the cluster table and from every topic (RocketMQ's
//! `RouteInfoManager.unRegisterBroker`, 5.3.3).
//!
//! Its highest (incarnation, seq) is kept as a *fence* (for the latest 100,000 removed brokers), so that its late
//! writes are refused (docs/GUARANTEES.md, claim 5).

use signpost_raft::machine::Index;

use super::changes::RegistrationEvent;
use super::command::{BrokerKey, Claim, Expire, RouteOutcome, Unregister};
use super::pace::Pace;
use super::row::{BrokerRow, Name, Slot};
use super::tables::RouteTables;
use super::topics::BrokerQueuesChange;

impl RouteTables {
    pub(super) async fn unregister(
        &mut self,
        index: Index,
        unregister: &Unregister,
        pace: &mut Pace,
    ) -> RouteOutcome {
        let key = &unregister.key;
        let removed = match self.admit_unregister(unregister) {
            Ok(removed) => removed,
            Err(refusal) => return RouteOutcome::Refused(refusal),
        };
        if removed {
            let why = RegistrationEvent::Unregistered;
            self.remove_with_queues(index, key, unregister.claim, why, pace).await;
        } else if let Some(claim) = unregister.claim
            && self.highest_claim(key) < Some(claim)
        {
            // A delayed registration that was sent before this removal must be refused.
            self.put_fence(index, key.clone().into(), claim);
        }
        RouteOutcome::Unregistered { removed }
    }

    pub(super) async fn expire(
        &mut self,
        index: Index,
        expire: &Expire,
        pace: &mut Pace,
    ) -> RouteOutcome {
        if let Err(refusal) = self.registration_in_epoch(&expire.key, None, expire.epoch) {
            return RouteOutcome::Refused(refusal);
        }
        let why = RegistrationEvent::Expired(expire.cause);
        self.remove_with_queues(index, &expire.key, None, why, pace).await;
        RouteOutcome::Expired
    }

    /// Removes a registration, and then updates the queues of its broker name in all topics. This must be the last
    /// change that a command makes, because it may show early tables, which must contain all other changes.
    pub(super) async fn remove_with_queues(
        &mut self,
        index: Index,
        key: &BrokerKey,
        claim: Option<Claim>,
        why: RegistrationEvent,
        pace: &mut Pace,
    ) {
        if let Some((broker, change)) = self.remove(index, key, claim, why) {
            self.show_early(index, &broker, change, pace);
            self.change_queues(index, &broker, change, pace).await;
        }
    }

    /// Removes a live registration from all tables except that of topics. Returns the change of the broker name's
    /// queues that the caller must make.
    pub(super) fn remove(
        &mut self,
        index: Index,
        key: &BrokerKey,
        claim: Option<Claim>,
        why: RegistrationEvent,
    ) -> Option<(Name, BrokerQueuesChange)> {
        let gone = self.remove_live(key)?;
        let claim = claim.map_or(gone.claim, |claim| claim.max(gone.claim));
        self.put_fence(index, gone.key.clone(), claim);
        let filters_changed = self.put_filter_servers(&gone.key, &[]);
        self.note(index, &gone, why);

        let (name, id) = (&key.name, key.id);
        let (name, row) = self.brokers.get_key_value(name.as_str())?;
        if row.addresses.get(&id).is_none_or(|slot| *slot.cluster != *key.cluster) {
            return None; // This name and id now lead to a broker of another cluster.
        }
        let (name, mut row) = (name.clone(), BrokerRow::clone(row));
        // On 9876 another cluster may use the same name and id. Then the routes get the address of
        // the newest such registration.
        let displaced = self.registrations_of(&name).filter(|other| other.key.id == id);
        let successor = displaced.max_by_key(|other| other.epoch).map(|other| Slot {
            address: other.address.clone(),
            cluster: other.key.cluster.as_str().into(),
        });
        match successor {
            Some(slot) => row.addresses.insert(id, slot),
            None => row.addresses.remove(&id),
        };
        if row.addresses.is_empty() {
            self.remove_broker(&name);
            return Some((name, BrokerQueuesChange::Removed));
        }
        let is_led_by_slave = row.enable_acting_master && !row.addresses.contains_key(&0);
        self.put_broker(index, &name, row, filters_changed);
        is_led_by_slave.then_some((name, BrokerQueuesChange::ReadOnly))
    }
}
