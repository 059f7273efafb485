//! Registrations, changes of topics by their brokers, and what is removed together with a broker.

use std::collections::BTreeSet;

use signpost_namesrv::fake_log::queues;
use signpost_namesrv::routes::command::RouteOutcome::Refused;
use signpost_namesrv::routes::command::*;

use super::{Living, Model, Topics};

impl Model {
    fn ok(&self, key: &BrokerKey, new_epoch: bool, changed: bool) -> RouteOutcome {
        let master = self.brokers[&key.name].routed.get(&0).filter(|_| key.id != 0);
        let master = master.map(|key| &self.live[key]);
        let master = master.map(|live| (live.address.clone(), live.ha_address.clone()));
        RouteOutcome::Registered { epoch: self.live[key].epoch, new_epoch, changed, master }
    }

    pub(super) fn register(&mut self, index: u64, r: &Register) -> RouteOutcome {
        let live = self.live.get(&r.key).cloned();
        let highest = self.highest(&r.key);
        let claim = r.claim.unwrap_or_else(|| match &live {
            Some(live) if live.address == r.address => {
                Claim { incarnation: live.claim.incarnation, seq: live.claim.seq + 1 }
            }
            _ => Claim { incarnation: highest.map_or(1, |h| h.incarnation + 1), seq: 1 },
        });
        if let Some(highest) = highest.filter(|highest| claim.incarnation < highest.incarnation) {
            return Refused(Refusal::Superseded { highest });
        }
        let is_same_process = highest.is_some_and(|h| h.incarnation == claim.incarnation);
        let filters_before = live.as_ref().map(|live| live.filters.clone());
        let mut after = Living {
            claim,
            epoch: index,
            address: r.address.clone(),
            ha_address: r.ha_address.clone(),
            version: r.data_version,
            ttl_ms: r.lease_ttl_ms,
            protocol: r.protocol,
            acting: r.enable_acting_master,
            zone: r.zone.clone(),
            filters: r.filter_servers.clone().or(filters_before).unwrap_or_default(),
            topics: r.topics.iter().map(|(topic, of)| (topic.to_owned(), of.clone())).collect(),
        };
        match live {
            Some(live) if is_same_process => {
                after.epoch = live.epoch;
                if r.base.is_some() || r.protocol == Protocol::Remoting {
                    after.topics = live.topics.clone();
                    after.topics.retain(|t, _| r.topics.contains(t) || !r.gone.contains(t));
                    for (topic, config) in r.topics.iter() {
                        let same_version =
                            r.protocol == Protocol::Remoting && r.data_version == live.version;
                        if !(same_version && live.topics.contains_key(topic)) {
                            after.topics.insert(topic.to_owned(), config.clone());
                        }
                    }
                }
                let is_same = after.content() == live.content();
                if claim.seq == live.claim.seq && is_same {
                    return self.ok(&r.key, false, false);
                }
                if claim.seq <= live.claim.seq {
                    return Refused(Refusal::Stale { highest: live.claim });
                }
                if let Some(base) = r.base
                    && (base.epoch != live.epoch
                        || self.digests.get(&base.content_digest) != Some(&live.content()))
                {
                    return Refused(Refusal::Moved { epoch: live.epoch });
                }
                let (old, new) = (live.version, r.data_version);
                let older = new.state_version < old.state_version
                    || (new.state_version == old.state_version
                        && new != old
                        && new.timestamp <= old.timestamp
                        && new.counter <= old.counter);
                if (r.protocol == Protocol::Remoting && older) || (r.claim.is_none() && is_same) {
                    return self.ok(&r.key, false, false);
                }
                let mut before = live.topics.clone();
                if r.protocol == Protocol::Remoting && new != old {
                    // A listed topic whose queues are gone counts as created again, even with the same settings.
                    let row = |topic: &String| self.topics.get(topic)?.get(&r.key.name);
                    let is_its = |topic: &String| row(topic).is_some_and(|row| row.1);
                    before.retain(|t, _| !r.topics.contains(t) || is_its(t));
                }
                self.store_registration(index, r, after, &before);
                self.ok(&r.key, false, true)
            }
            live => {
                if let Some(highest) = highest.filter(|_| is_same_process) {
                    if claim.seq < highest.seq {
                        return Refused(Refusal::Stale { highest });
                    }
                    if claim.seq == highest.seq {
                        return Refused(Refusal::NotRegistered);
                    }
                }
                if r.base.is_some() {
                    let moved = live.map(|live| Refusal::Moved { epoch: live.epoch });
                    return Refused(moved.unwrap_or(Refusal::NotRegistered));
                }
                if let Some(live) = live {
                    let is_newer = live.version.state_version > r.data_version.state_version;
                    let stays = match r.protocol {
                        Protocol::Http => !r.takeover,
                        Protocol::Remoting => is_newer,
                    };
                    if stays && live.address != r.address {
                        return Refused(Refusal::LiveElsewhere { address: live.address });
                    }
                } else if r.protocol == Protocol::Http {
                    let mut others = self.live.keys().filter(|key| key.name == r.key.name);
                    if let Some(other) = others.find(|key| key.cluster != r.key.cluster) {
                        let cluster = other.cluster.clone();
                        return Refused(Refusal::NameInOtherCluster { cluster });
                    }
                } else if r.topics.len() == 1 {
                    let broker = self.brokers.get(&r.key.name);
                    if !broker.is_some_and(|broker| broker.routed.contains_key(&r.key.id)) {
                        return Refused(Refusal::NotRegistered);
                    }
                }
                self.fences.remove(&r.key);
                // In a new epoch all topics are new. Over HTTP, topics that an earlier epoch has
                // registered are removed unless they are listed again.
                let is_unlisted =
                    |t: &&String| r.protocol == Protocol::Http && !r.topics.contains(t);
                let unlisted = self.topics.keys().filter(is_unlisted);
                let unlisted = unlisted.map(|topic| (topic.clone(), queues())).collect();
                self.store_registration(index, r, after, &unlisted);
                self.ok(&r.key, true, true)
            }
        }
    }

    fn store_registration(&mut self, index: u64, r: &Register, after: Living, before: &Topics) {
        let broker = self.brokers.entry(r.key.name.clone()).or_default();
        if broker.routed.is_empty() {
            broker.cluster = r.key.cluster.clone();
        }
        broker.acting = r.enable_acting_master == Some(true);
        broker.zone = r.zone.clone();
        broker.routed.insert(r.key.id, r.key.clone());
        self.live.insert(r.key.clone(), after.clone());
        for (key, other) in self.live.clone() {
            if key != r.key && key.name == r.key.name && other.address == r.address {
                self.remove(index, &key, None);
            }
        }
        self.contribute(&r.key, &after, before);
    }

    /// Applies the difference between `before` and the topics of `after` to the topic table.
    fn contribute(&mut self, key: &BrokerKey, after: &Living, before: &Topics) {
        let ids: Vec<u64> = self.brokers[&key.name].routed.keys().copied().collect();
        let is_prime =
            after.protocol == Protocol::Remoting && after.acting.is_some() && ids[0] == key.id;
        if key.id != 0 && !is_prime {
            return;
        }
        let all: BTreeSet<&String> = before.keys().chain(after.topics.keys()).collect();
        for topic in all {
            let queues = self.topics.entry(topic.clone()).or_default();
            match after.topics.get(topic) {
                Some(config) if before.get(topic) != Some(config) => {
                    let mut config = config.clone();
                    if key.id != 0 && after.acting == Some(true) {
                        config.perm &= !2;
                    }
                    queues.insert(key.name.clone(), (config, true));
                }
                None if queues.get(&key.name).is_some_and(|(_, registered)| *registered) => {
                    queues.remove(&key.name);
                }
                _ => {}
            }
        }
    }

    pub(super) fn patch(&mut self, p: &Patch) -> RouteOutcome {
        let highest = self.highest(&p.key);
        if let Some(highest) = highest.filter(|h| p.claim.incarnation < h.incarnation) {
            return Refused(Refusal::Superseded { highest });
        }
        let live = self.live.get(&p.key).filter(|of| of.claim.incarnation == p.claim.incarnation);
        let Some(live) = live.cloned() else { return Refused(Refusal::NotRegistered) };
        if p.epoch != live.epoch {
            return Refused(Refusal::Moved { epoch: live.epoch });
        }
        let mut after = live.clone();
        after.version = p.data_version.unwrap_or(live.version);
        for (topic, config) in &p.topics {
            match config {
                Some(config) => drop(after.topics.insert(topic.clone(), config.clone())),
                None => drop(after.topics.remove(topic)),
            }
        }
        if p.claim.seq > live.claim.seq {
            after.claim = p.claim;
            self.live.insert(p.key.clone(), after.clone());
            self.contribute(&p.key, &after, &live.topics);
            return self.ok(&p.key, false, true);
        }
        if p.claim.seq == live.claim.seq && after == live {
            return self.ok(&p.key, false, false);
        }
        Refused(Refusal::Stale { highest: live.claim })
    }

    pub(super) fn unregister(&mut self, index: u64, u: &Unregister) -> RouteOutcome {
        let Some(live) = self.live.get(&u.key) else {
            if let Some(claim) = u.claim.filter(|claim| self.highest(&u.key) < Some(*claim)) {
                self.fence(&u.key, claim, index);
            }
            return RouteOutcome::Unregistered { removed: false };
        };
        if u.claim.is_some_and(|claim| claim.incarnation < live.claim.incarnation) {
            return Refused(Refusal::Superseded { highest: live.claim });
        }
        if u.epoch.is_some_and(|epoch| epoch != live.epoch) {
            return Refused(Refusal::Moved { epoch: live.epoch });
        }
        if u.claim.is_some_and(|claim| claim <= live.claim) {
            return Refused(Refusal::Stale { highest: live.claim });
        }
        self.remove(index, &u.key, u.claim);
        RouteOutcome::Unregistered { removed: true }
    }

    fn fence(&mut self, key: &BrokerKey, claim: Claim, index: u64) {
        self.fences.insert(key.clone(), (claim, index));
        while self.fences.len() > crate::FENCES_MAX {
            let oldest = self.fences.iter().map(|(key, (_, at))| (*at, key.clone())).min();
            self.fences.remove(&oldest.unwrap().1);
        }
    }

    pub(super) fn remove(&mut self, index: u64, key: &BrokerKey, claim: Option<Claim>) {
        let gone = self.live.remove(key).unwrap();
        self.fence(key, claim.unwrap_or(gone.claim).max(gone.claim), index);
        let broker = self.brokers.get_mut(&key.name).unwrap();
        if broker.routed[&key.id] != *key {
            return;
        }
        broker.routed.remove(&key.id);
        let twins = self.live.iter().filter(|(k, _)| k.name == key.name && k.id == key.id);
        if let Some((twin, _)) = twins.max_by_key(|(_, live)| live.epoch) {
            broker.routed.insert(key.id, twin.clone());
        }
        if broker.routed.is_empty() {
            self.brokers.remove(&key.name);
            for queues in self.topics.values_mut() {
                queues.remove(&key.name);
            }
        } else if broker.acting && !broker.routed.contains_key(&0) {
            self.set_writable(&key.name, false);
        }
    }
}
