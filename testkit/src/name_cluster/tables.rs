//! The fake's tables: routes by index, and one broker's registration by the contract's rules.

use std::collections::BTreeMap;

use signpost_client::types::headers::encode_name;
use signpost_client::types::{Heartbeat, Patch, QueueData, Registration, Route, TopicConfig};

use super::SeenRequest;

/// The body of a success, or the status and body of a refusal.
pub(super) type Outcome<T = String> = Result<T, (u16, String)>;

/// The body of a 404 for a name that does not exist.
pub(super) const ABSENT: &str = r#"{"status":404,"code":17}"#;

/// What all replicas agree on.
#[derive(Default)]
pub struct Tables {
    pub index: u64,
    /// Every change: index, topic, its route from then on.
    changes: Vec<(u64, String, Option<Route>)>,
    /// The live registration, and its epoch.
    pub live: Option<(Registration, u64)>,
    /// Highest claim ever seen.
    pub highest: (u64, u64),
    /// Registrations that began an epoch.
    pub epochs: Vec<u64>,
    /// All registrations that were acknowledged, also repeated ones.
    pub registrations: Vec<Registration>,
    /// All patches that have reached the tables.
    pub patches: Vec<Patch>,
    /// This many of the next patches are acknowledged, but the topics in them are ignored.
    pub ignored_patches: usize,
    /// Registrations and patches are answered with 504, as without a quorum.
    pub is_read_only: bool,
    /// The ttl of a lease whose broker asks for none. `None` means two minutes.
    pub lease_ttl_ms: Option<u64>,
    /// The body that answers a read of the pending changes of topics.
    pub pending_topics: Option<String>,
    /// Reads of the pending changes are answered with 503.
    pub fails_key_reads: bool,
    /// How long those reads take.
    pub key_read_delay: std::time::Duration,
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

    /// The route of the registered topic whose encoded name is the path `segment`. Its queues are listed under `broker-a`.
    pub(super) fn registered_route(&self, segment: &str) -> Option<Route> {
        let (_, topic) =
            self.topics().into_iter().find(|(name, _)| encode_name(name) == segment)?;
        let TopicConfig { perm, read_queue_nums, topic_sys_flag, write_queue_nums, .. } = topic;
        let broker_name = "broker-a".to_owned();
        let ours =
            QueueData { broker_name, perm, read_queue_nums, topic_sys_flag, write_queue_nums };
        Some(Route { queue_datas: vec![ours], ..Route::default() })
    }

    pub(super) fn read_pending_topics(&self) -> Outcome {
        if self.fails_key_reads {
            return Err(refusal(503, "unavailable"));
        }
        self.pending_topics.clone().ok_or_else(|| (404, ABSENT.to_owned()))
    }

    /// Whether one of `topics` has changed after the index `after`, as known at `index`.
    pub(super) fn has_changed(&self, topics: &[&str], after: u64, index: u64) -> bool {
        let mut known = self.changes.iter().filter(|(at, ..)| *at <= index);
        known.any(|(at, topic, _)| *at > after && topics.contains(&topic.as_str()))
    }

    /// Simulates the expiry of the lease.
    pub fn expire(&mut self) {
        self.index += 1;
        self.live = None;
    }

    /// Simulates that a newer process has taken over the broker's identity.
    pub fn supersede(&mut self) {
        self.index += 1;
        self.highest = (u64::MAX >> 12, 1);
        self.live = None;
    }

    pub fn topics(&self) -> BTreeMap<String, TopicConfig> {
        self.live.as_ref().map(|(registration, _)| registration.topics.clone()).unwrap_or_default()
    }

    /// Executes a write. A write that is not a broker's only increases the index.
    pub(super) fn write(&mut self, seen: &SeenRequest) -> Outcome {
        let is_broker = seen.path.starts_with("/v1/brokers");
        match seen.method.as_str() {
            "POST" if seen.path.ends_with("/heartbeat") => self.heartbeat(seen.json()),
            // This is the answer of a replica of the first release.
            "POST" if seen.path.ends_with("/presence") => Err((404, "{}".to_owned())),
            "PUT" | "PATCH" if self.is_read_only => Err(refusal(504, "unavailable")),
            "PATCH" => self.patch(seen.json()),
            "PUT" if is_broker => {
                let lease = self.register(seen.json(), seen.parameter("takeover") == Some("true"));
                lease.inspect(|_| self.registrations.push(seen.json()))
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

    fn patch(&mut self, mut patch: Patch) -> Outcome {
        self.patches.push(patch.clone());
        let claim = self.check_claim(Some(patch.incarnation), Some(patch.seq))?;
        let (live, epoch) = self.live.as_mut().ok_or_else(|| refusal(410, "expired"))?;
        if *epoch != patch.epoch {
            return Err(refusal(409, "moved"));
        }
        if self.ignored_patches > 0 {
            self.ignored_patches -= 1;
            patch.topics.clear();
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
        let ttl_ms = live.lease_ttl_ms.or(self.lease_ttl_ms).unwrap_or(120_000);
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
