//! Alarms tell an operator what is wrong, until it has passed or the operator has confirmed it.

use std::collections::BTreeMap;

use parking_lot::Mutex;
use signpost_raft::machine::NodeId;
use tokio::time::Instant;

use crate::answers::{Alarm, milliseconds};
use crate::errors::Unavailable;
use crate::log::Trouble;

/// Very many brokers are missing, and the mass-expiry brake holds or has held.
pub(crate) const MASS_EXPIRY: &str = "mass-expiry";
/// A broker name was claimed from two RocketMQ clusters.
pub(crate) const NAME_IN_TWO_CLUSTERS: &str = "broker-name-in-two-clusters";

/// A broker group has no master that serves, and none can be elected.
pub(crate) const GROUP_WITHOUT_MASTER: &str = "group-without-master";
/// Only the master of a broker group has all its messages.
pub(crate) const GROUP_WITH_ONE_COPY: &str = "group-with-one-copy";

/// A certificate of this replica ends soon, is outside its dates, or is refused by other replicas.
pub(crate) const CERTIFICATE_ENDS: &str = "certificate-ends";
/// Files of this replica's data directory have been removed while it runs.
pub(crate) const DATA_MISSING: &str = "data-missing";
/// This replica cannot decrypt the signing secrets, or would not be able to after a restart.
pub(crate) const SECRETS_KEY: &str = "secrets-key";

/// Too few replicas answer this one, or no leader is elected.
pub(crate) const NO_QUORUM: &str = "no-quorum";
/// The network between the replicas is slow for their settings.
pub(crate) const SLOW_NETWORK: &str = "slow-network";

/// All kinds, sorted.
pub(crate) const KINDS: [&str; 9] = [
    NAME_IN_TWO_CLUSTERS,
    CERTIFICATE_ENDS,
    DATA_MISSING,
    GROUP_WITH_ONE_COPY,
    GROUP_WITHOUT_MASTER,
    MASS_EXPIRY,
    NO_QUORUM,
    SECRETS_KEY,
    SLOW_NETWORK,
];

/// The kinds that concern one replica alone. They are not raised again while their cause lasts, so they cannot be released.
const OF_ONE_REPLICA: [&str; 3] = [CERTIFICATE_ENDS, DATA_MISSING, SECRETS_KEY];

/// The alarms of this replica, at most one of each kind.
#[derive(Debug, Default)]
pub(crate) struct Alarms {
    raised: Mutex<BTreeMap<&'static str, (Instant, String)>>,
}

impl Alarms {
    /// Raises an alarm, or changes its detail. `true` means that it was not raised before.
    pub(crate) fn raise(&self, kind: &'static str, detail: String) -> bool {
        let mut raised = self.raised.lock();
        let since = raised.get(kind).map_or_else(Instant::now, |(since, _)| *since);
        raised.insert(kind, (since, detail)).is_none()
    }

    /// Ends an alarm. `false` means that it was not raised.
    pub(crate) fn clear(&self, kind: &str) -> bool {
        self.raised.lock().remove(kind).is_some()
    }

    /// Raises an alarm if there is a problem, and ends it otherwise.
    pub(crate) fn set(&self, kind: &'static str, problem: Option<String>) {
        match problem {
            Some(problem) => self.raise(kind, problem),
            None => self.clear(kind),
        };
    }

    /// Ends the alarms that an operator releases. Only the leader handles a release, so on a former leader they would stay
    /// raised for ever.
    pub(crate) fn clear_releasable(&self) {
        self.clear(MASS_EXPIRY);
        self.clear(NAME_IN_TWO_CLUSTERS);
    }

    /// Raises the alarm that fits the log's trouble, and ends the other alarms about the log.
    pub(crate) fn follow(&self, trouble: Option<&Trouble>) {
        let called_for = trouble.map(|trouble| match trouble {
            Trouble::NoQuorum { .. } | Trouble::NoLeader => NO_QUORUM,
            Trouble::SlowNetwork { .. } => SLOW_NETWORK,
        });
        for kind in [NO_QUORUM, SLOW_NETWORK] {
            self.set(kind, trouble.filter(|_| called_for == Some(kind)).map(Trouble::to_string));
        }
    }

    /// Whether an alarm of this kind is raised.
    pub(crate) fn stands(&self, kind: &str) -> bool {
        self.raised.lock().contains_key(kind)
    }

    /// What is wrong with this replica alone. Operators are shown the leader's alarms, which lack a follower's problems.
    pub(crate) fn own_problems(&self) -> Vec<String> {
        let raised = self.raised.lock();
        let detail = |kind: &str| raised.get(kind).map(|(_, detail)| detail.clone());
        OF_ONE_REPLICA.into_iter().filter_map(detail).collect()
    }

    /// All alarms, sorted by kind.
    pub(crate) fn list(&self, node_id: NodeId) -> Vec<Alarm> {
        let raised = self.raised.lock();
        let alarm = |(kind, (since, detail)): (&&str, &(Instant, String))| Alarm {
            kind: (*kind).to_owned(),
            detail: detail.clone(),
            age_ms: milliseconds(since.elapsed()),
            node_id,
        };
        raised.iter().map(alarm).collect()
    }
}

/// Refuses the alarms that an operator cannot release.
pub(crate) fn check_releasable(kind: &str) -> Result<(), Unavailable> {
    let why = format!("the alarm {kind} ends only when its cause is repaired");
    if OF_ONE_REPLICA.contains(&kind) { Err(Unavailable::Refused(why)) } else { Ok(()) }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn the_logs_trouble_is_one_alarm_and_ends_no_other() {
        let alarms = Alarms::default();
        alarms.raise(MASS_EXPIRY, "six brokers".into());
        let kinds =
            || -> Vec<String> { alarms.list(1).into_iter().map(|alarm| alarm.kind).collect() };
        alarms.follow(Some(&Trouble::NoQuorum { silent: vec![2, 3], voters: 3 }));
        assert_eq!(kinds(), [MASS_EXPIRY, NO_QUORUM]);
        assert!(alarms.list(1)[1].detail.contains("2 and 3 do not answer"));
        alarms.follow(Some(&Trouble::SlowNetwork { round_trip: Duration::from_millis(200) }));
        assert_eq!(kinds(), [MASS_EXPIRY, SLOW_NETWORK]);
        assert!(alarms.stands(SLOW_NETWORK) && !alarms.stands(NO_QUORUM));
        alarms.follow(None);
        assert_eq!(kinds(), [MASS_EXPIRY]);
    }

    #[test]
    fn a_replica_knows_what_is_wrong_with_itself() {
        let alarms = Alarms::default();
        alarms.raise(MASS_EXPIRY, "six brokers".into());
        alarms.raise(CERTIFICATE_ENDS, "its certificate ends".into());
        assert_eq!(alarms.own_problems(), ["its certificate ends"]);
    }

    #[test]
    fn all_kinds_are_sorted() {
        assert!(KINDS.is_sorted());
    }
}
