//! The calls that one replica has refused, or would refuse if the rules were enforced. An operator looks at them before
//! enforcing the rules.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

use tokio::time::Instant;

use super::caller::Identity;
use crate::answers::{RefusedCall, milliseconds};

/// How long a call is remembered after it was made last.
const KEPT_FOR: Duration = Duration::from_hours(24);
/// How many different calls are remembered. Further ones are left out, so that nobody can fill the memory with them.
const CALLS_MAX: usize = 1_000;
/// The shortest time between two searches for calls that may be forgotten.
const SEARCH_INTERVAL: Duration = Duration::from_secs(60);

/// Who, from which host, by which call.
type CallKey = (Identity, Option<IpAddr>, String);

#[derive(Debug, Default)]
pub(crate) struct RefusedCalls {
    calls: BTreeMap<CallKey, Occurrences>,
    /// When `calls` was last searched for expired entries because it was full.
    searched: Option<Instant>,
}

#[derive(Debug)]
struct Occurrences {
    count: u64,
    first: Instant,
    last: Instant,
    /// Why the latest one was refused.
    why: String,
}

impl RefusedCalls {
    pub(crate) fn note(&mut self, key: CallKey, now: Instant, why: &str) {
        if let Some(known) = self.calls.get_mut(&key) {
            (known.count, known.last, known.why) = (known.count + 1, now, why.to_owned());
            return;
        }
        if self.calls.len() >= CALLS_MAX
            && self.searched.is_none_or(|last| now >= last + SEARCH_INTERVAL)
        {
            self.searched = Some(now);
            self.forget_old(now);
        }
        if self.calls.len() < CALLS_MAX {
            self.calls
                .insert(key, Occurrences { count: 1, first: now, last: now, why: why.to_owned() });
        }
    }

    pub(crate) fn list(&mut self, now: Instant) -> Vec<RefusedCall> {
        self.forget_old(now);
        let age_ms = |at: Instant| milliseconds(now.saturating_duration_since(at));
        let listed = self.calls.iter().map(|((identity, address, call), of)| RefusedCall {
            identity: identity.clone(),
            address: *address,
            call: call.clone(),
            why: of.why.clone(),
            count: of.count,
            first_ms: age_ms(of.first),
            last_ms: age_ms(of.last),
        });
        listed.collect()
    }

    pub(crate) fn clear(&mut self) {
        *self = Self::default();
    }

    fn forget_old(&mut self, now: Instant) {
        self.calls.retain(|_, of| now < of.last + KEPT_FOR);
    }
}

/// Merges the refused calls of several replicas. A broker sends the same call to each replica, so counts are added up.
pub(crate) fn merge(lists: impl IntoIterator<Item = RefusedCall>) -> Vec<RefusedCall> {
    let mut merged: BTreeMap<CallKey, RefusedCall> = BTreeMap::new();
    for refused in lists {
        let key = (refused.identity.clone(), refused.address, refused.call.clone());
        let Some(known) = merged.get_mut(&key) else {
            merged.insert(key, refused);
            continue;
        };
        known.count += refused.count;
        known.first_ms = known.first_ms.max(refused.first_ms);
        if refused.last_ms < known.last_ms {
            (known.last_ms, known.why) = (refused.last_ms, refused.why);
        }
    }
    merged.into_values().collect()
}

impl From<RefusedCall> for signpost_api::RefusedCalls {
    fn from(refused: RefusedCall) -> Self {
        let RefusedCall { identity, address, call, why, count, first_ms, last_ms } = refused;
        let credential = match identity {
            Identity::Credential { name, .. } => Some(name.to_string()),
            // Operators may do everything, so they never appear in this list.
            Identity::Anonymous | Identity::Operator { .. } => None,
        };
        let host = address.map(|address| address.to_string());
        let (first_age_ms, last_age_ms) = (first_ms, last_ms);
        Self { credential, host, call, why, count, first_age_ms, last_age_ms }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn note(refused: &mut RefusedCalls, host: u32, call: &'static str, now: Instant) {
        let key = (Identity::Anonymous, Some(IpAddr::from(host.to_be_bytes())), call.into());
        refused.note(key, now, &format!("{call} is not allowed"));
    }

    #[test]
    fn calls_are_counted_by_who_where_and_what_and_forgotten_after_a_day() {
        let (mut refused, begun) = (RefusedCalls::default(), Instant::now());
        let hour = Duration::from_hours(1);
        for hours in [0, 1, 3] {
            note(&mut refused, 1, "PUT", begun + hours * hour);
        }
        note(&mut refused, 1, "DELETE", begun);
        note(&mut refused, 2, "PUT", begun + hour);
        let calls = refused.list(begun + 4 * hour);
        assert_eq!(calls.len(), 3);
        let put = calls.iter().find(|call| call.count == 3).expect("the same call three times");
        assert_eq!((put.first_ms, put.last_ms), (4 * 3_600_000, 3_600_000));
        assert_eq!((&*put.call, &*put.why), ("PUT", "PUT is not allowed"));
        assert_eq!(refused.list(begun + 24 * hour).len(), 2, "the deletion was a day ago");
        refused.clear();
        assert_eq!(refused.list(begun), []);
    }

    #[test]
    fn what_several_replicas_have_refused_is_one_call() {
        let (mut here, mut there) = (RefusedCalls::default(), RefusedCalls::default());
        let begun = Instant::now();
        let second = Duration::from_secs(1);
        note(&mut here, 1, "PUT", begun);
        note(&mut there, 1, "PUT", begun + second);
        note(&mut here, 2, "PUT", begun + second);
        note(&mut there, 2, "PUT", begun);
        let now = begun + 2 * second;
        let merged = merge(here.list(now).into_iter().chain(there.list(now)));
        let merged = Vec::from_iter(merged.iter().map(|of| (of.count, of.first_ms, of.last_ms)));
        assert_eq!(merged, [(2, 2_000, 1_000); 2]);
    }

    #[test]
    fn their_number_is_bounded() {
        let (mut refused, begun) = (RefusedCalls::default(), Instant::now());
        for host in 0..CALLS_MAX as u32 + 10 {
            note(&mut refused, host, "PUT", begun);
        }
        assert_eq!(refused.list(begun).len(), CALLS_MAX);
        note(&mut refused, 1, "DELETE", begun + KEPT_FOR);
        assert_eq!(refused.list(begun + KEPT_FOR).len(), 1, "there is room again");
    }
}
