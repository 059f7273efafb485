//! The fake's tables: routes by index, and one broker's registration by the contract's rules.

use std::collections::BTreeMap;

use signpost_client::types::{Heartbeat, Patch, Registration, Route, TopicConfig};

use super::SeenRequest;

/// The body of a success, or the status and body of a refusal.
pub(super) type Outcome<T = String> = Result<T, (u16, String)>;

/// What all replicas agree on.
#[derive(Default)]
pub struct Tables {
    pub index: u64,
    /// Every change: index, topic, its route from then on.
    changes: Vec<(u64, String, Option<Route>)>,
    /// The live registration, and its epoch.
    pub live: Option<(Registration, u64)>,
    /// Highest claim ever seen.
    highest: (u64, u64),
    /// Registrations that began an epoch.
    pub epochs: Vec<u64>,
}

impl Tables {
    pub fn put_route(&mut self, topic: &str, route: Option<Route>) -> u64 {
        self.index += 1;
        self.changes.push((self.index, topic.to_owned(), route));
        self.index
    }

    pub(super) fn route_at(&self, index: u64, topic: &str) -> Option<&Route> {
        let (.., route) = self.changes.iter().rfind(|(at, of, _)| *at <= index && of == topic)?;
        route.as_ref()
    }

    /// Whether one of `topics` has changed after the index `after`, as known at `index`.
    pub(super) fn has_changed(&self, topics: &[&str], after: u64, index: u64) -> bool {
        let mut known = self.changes.iter().filter(|(at, ..)| *at <= index);
        known.any(|(at, topic, _)| *at > after && topics.contains(&topic.as_str()))
    }

    /// The lease has run out.
    pub fn expire(&mut self) {
        self.index += 1;
        self.live = None;
    }

    /// Another process takes the identity.
    pub fn supersede(&mut self) {
        self.index += 1;
        self.highest = (u64::MAX >> 12, 1);
        self.live = None;
    }

    pub fn topics(&self) -> BTreeMap<String, TopicConfig> {
        self.live.as_ref().map(|(registration, _)| registration.topics.clone()).unwrap_or_default()
    }

    /// Executes a write. Of those that are not a broker's, only the index is kept.
    pub(super) fn write(&mut self, seen: &SeenRequest) -> Outcome {
        let is_broker = seen.path.starts_with("/v1/brokers");
        match seen.method.as_str() {
            "POST" if seen.path.ends_with("/heartbeat") => self.heartbeat(seen.json()),
            "PATCH" => self.patch(seen.json()),
            "PUT" if is_broker => {
                self.register(seen.json(), seen.parameter("takeover") == Some("true"))
            }
            "DELETE" if is_broker => self.unregister(seen),
            _ => Ok(self.written()),
        }
    }

    fn register(&mut self, new: Registration, takeover: bool) -> Outcome {
        let claim = self.check_claim(new.incarnation, new.seq)?;
        let is_elsewhere = |(live, _): &(Registration, u64)| {
            live.incarnation != new.incarnation && live.address != new.address
        };
        if !takeover && self.live.as_ref().is_some_and(is_elsewhere) {
            return Err(refusal(409, "live-elsewhere"));
        }
        if claim == self.highest {
            let is_other = self.live.as_ref().is_some_and(|(live, _)| *live != new);
            return if is_other { Err(self.behind("stale")) } else { self.lease() };
        }
        self.index += 1;
        self.highest = claim;
        match &mut self.live {
            Some((live, _)) if live.incarnation == new.incarnation => *live = new,
            _ => {
                self.epochs.push(self.index);
                self.live = Some((new, self.index));
            }
        }
        self.lease()
    }

    fn heartbeat(&self, beat: Heartbeat) -> Outcome {
        if beat.incarnation.unwrap_or(0) < self.highest.0 {
            return Err(self.behind("superseded"));
        }
        match &self.live {
            Some((live, _)) if live.incarnation != beat.incarnation => Err(refusal(410, "expired")),
            Some((_, epoch)) if *epoch != beat.epoch => Err(refusal(409, "moved")),
            _ => self.lease(),
        }
    }

    fn patch(&mut self, patch: Patch) -> Outcome {
        let claim = self.check_claim(Some(patch.incarnation), Some(patch.seq))?;
        let (live, epoch) = self.live.as_mut().ok_or_else(|| refusal(410, "expired"))?;
        if *epoch != patch.epoch {
            return Err(refusal(409, "moved"));
        }
        for (topic, config) in patch.topics {
            match config {
                Some(config) => live.topics.insert(topic, config),
                None => live.topics.remove(&topic),
            };
        }
        self.highest = claim;
        self.index += 1;
        self.lease()
    }

    fn unregister(&mut self, seen: &SeenRequest) -> Outcome {
        let claim = self.check_claim(seen.number("incarnation"), seen.number("seq"))?;
        let epoch = seen.number("epoch");
        if epoch.is_some() && self.live.as_ref().is_some_and(|(_, live)| Some(*live) != epoch) {
            return Err(refusal(409, "moved"));
        }
        self.highest = claim;
        self.live = None;
        Ok(self.written())
    }

    fn written(&mut self) -> String {
        self.index += 1;
        format!(r#"{{"index":{}}}"#, self.index)
    }

    /// The answer to a registration. It also has all fields of the answers to a heartbeat and a patch.
    fn lease(&self) -> Outcome {
        let (live, epoch) = self.live.as_ref().ok_or_else(|| refusal(410, "expired"))?;
        let ttl_ms = live.lease_ttl_ms.unwrap_or(120_000);
        Ok(format!(r#"{{"epoch":{epoch},"index":{},"leaseTtlMs":{ttl_ms}}}"#, self.index))
    }

    fn check_claim(&self, incarnation: Option<u64>, seq: Option<u64>) -> Outcome<(u64, u64)> {
        match (incarnation.unwrap_or(0), seq.unwrap_or(0)) {
            (incarnation, _) if incarnation < self.highest.0 => Err(self.behind("superseded")),
            claim if claim < self.highest => Err(self.behind("stale")),
            claim => Ok(claim),
        }
    }

    fn behind(&self, reason: &str) -> (u16, String) {
        let (incarnation, seq) = self.highest;
        let facts = format!(r#""highestIncarnation":{incarnation},"highestSeq":{seq}"#);
        (409, format!(r#"{{"status":409,"reason":"{reason}",{facts}}}"#))
    }
}

pub(super) fn refusal(status: u16, reason: &str) -> (u16, String) {
    (status, format!(r#"{{"status":{status},"reason":"{reason}"}}"#))
}
