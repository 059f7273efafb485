//! Registrations. The leader compares each with what the broker registered last (docs/GUARANTEES.md,
//! "Registrations"). Within an epoch it proposes only what differs, together with the *base*: the epoch and content digest
//! that it compared with. An unchanged registration writes no log entry and only renews the lease.

use std::borrow::Cow;
use std::time::Duration;

use signpost_api::{LEASE_TTL_MAX, LEASE_TTL_MIN};
use signpost_raft::machine::Index;
use tokio::time::Instant;

use crate::access::Caller;
use crate::alarms::NAME_IN_TWO_CLUSTERS;
use crate::answers::{Compared, Heartbeat, Patched, Registered, Renewed};
use crate::errors::{ServiceError, Unavailable, require};
use crate::log::{Applied, Round, unexpected};
use crate::routes::BROKER_IDS_MAX;
use crate::routes::admission::Admission;
use crate::routes::command::{
    BrokerKey, Claim, Patch, Protocol, Refusal, Register, RouteCommand, RouteOutcome, Topic,
};
use crate::routes::tables::RouteTables;
use crate::service::NameService;

/// The maximum number of times that one registration is compared. It is compared again after a read-index round, or if its
/// base has changed.
const TRIES_MAX: usize = 16;

impl NameService {
    /// Registers a broker with its whole content. One registration of a broker is compared at a time.
    ///
    /// `former` is set only for a stock broker that has not yet registered successfully on this connection. It is the
    /// epoch that the broker last renewed over an earlier connection to the same replica.
    ///
    /// If `former` is still the live epoch and the address is the same, the broker has restarted or reconnected, so it gets
    /// a new epoch. If `former` is no longer the live epoch, it is ignored. Otherwise a stock broker's connections to
    /// different replicas would keep replacing each other's epochs.
    ///
    /// [`Topics::without_deleted`](crate::topics::Topics::without_deleted) explains `can_receive_deletions`.
    ///
    /// # Errors
    /// The tables refuse the write, or the deadline passes.
    pub(crate) async fn lead_registration(
        &self,
        caller: &Caller,
        register: &Register,
        former: Option<Index>,
        can_receive_deletions: bool,
        deadline: Instant,
    ) -> Result<Compared, ServiceError> {
        self.check_registration(register)?;
        let _guard = self.registration_locks.lock(&register.key, deadline).await?;
        let (term, _no_deletion) = self.hold_off_deletions(deadline).await?;
        // A proposal needs no further round, because it is checked again when it is applied. An answer without a
        // proposal needs a round first, which confirms that this replica leads and that its tables are up to date.
        let mut confirmed: Option<Round> = None;
        for _ in 0..TRIES_MAX {
            let view = self.published.load();
            let listed = register;
            let register = &*self.topics.without_deleted(listed, can_receive_deletions);
            // The gateway uses the digest to skip a stock broker's repeated registrations. If deleted topics were
            // left out, the gateway gets no digest. So it sends the next registration to the leader in full.
            let has_all_topics = std::ptr::eq(register, listed);
            let register = &*with_next_incarnation_if_reconnected(&view.tables, register, former);
            let register = &*with_live_state_version(&view.tables, register);
            let admission = refuse_former_role(&view.tables, register)
                .map_or_else(|| view.tables.admit(register), Err);
            let command = match (admission, confirmed.take()) {
                (Ok(Admission::Change(change)), _) => {
                    let mut difference = change.to_difference(register);
                    difference.gone.extend(deleted_from_routes(&view.tables, register));
                    difference
                }
                (Ok(Admission::NewEpoch { .. }), _) => register.clone(),
                (Ok(Admission::Unchanged { .. }) | Err(_), None) => {
                    drop(view);
                    confirmed = Some(self.rounds.confirm_as_leader(deadline).await?);
                    continue;
                }
                (Ok(Admission::Unchanged { epoch }), Some(round)) => {
                    let key = register.key.clone();
                    let live = view.tables.registration(&key).filter(|_| has_all_topics);
                    let content_digest = live.map(|live| live.content_digest);
                    let heartbeat = Heartbeat { key, incarnation: None, epoch };
                    let renewed =
                        self.lessor.renew_after_comparison(&round, &heartbeat, deadline).await?;
                    let Some(Renewed { index, lease_ttl_ms, .. }) = renewed else { continue };
                    let master = self.published.load().tables.master_of(&register.key);
                    let registered =
                        Registered { epoch, index, lease_ttl_ms, changed: false, master };
                    return Ok(Compared { registered, content_digest });
                }
                (Err(refusal), Some(_)) => {
                    return Err(self.refuse_registration(&register.key, refusal));
                }
            };
            // The view is dropped first, because it would keep old tables in memory while the proposal waits.
            drop(view);
            let is_difference = command.base.is_some();
            let is_successor = former.is_some() && command.claim.is_some();
            let command = RouteCommand::Register(command);
            let Applied { index, outcome } =
                self.proposals.propose(caller, command, Some(term), deadline).await?;
            match outcome {
                RouteOutcome::Registered { epoch, new_epoch, changed, master } => {
                    if new_epoch {
                        self.check_duplicate_name(register);
                    } else {
                        self.lessor.renew_after_write(&register.key, epoch, deadline).await?;
                    }
                    let lease_ttl_ms = register.lease_ttl_ms;
                    let registered = Registered { epoch, index, lease_ttl_ms, changed, master };
                    return Ok(Compared { registered, content_digest: None });
                }
                RouteOutcome::Refused(Refusal::Moved { .. } | Refusal::NotRegistered)
                    if is_difference => {}
                // The tables were old: another registration has already replaced the epoch `former`. Compare again.
                RouteOutcome::Refused(Refusal::Superseded { .. } | Refusal::Stale { .. })
                    if is_successor => {}
                RouteOutcome::Refused(refusal) => {
                    return Err(self.refuse_registration(&register.key, refusal));
                }
                other => return Err(unexpected(&other)),
            }
        }
        Err(Unavailable::Contended.into())
    }

    /// Changes topics of a live registration.
    ///
    /// # Errors
    /// The tables refuse the write, or the deadline passes.
    pub(crate) async fn lead_patch(
        &self,
        caller: &Caller,
        patch: &Patch,
        deadline: Instant,
    ) -> Result<Patched, ServiceError> {
        let _guard = self.registration_locks.lock(&patch.key, deadline).await?;
        let (term, _no_deletion) = self.hold_off_deletions(deadline).await?;
        for _ in 0..TRIES_MAX {
            let round = self.rounds.confirm_as_leader(deadline).await?;
            let view = self.published.load();
            let patch = &*self.topics.patch_without_deleted(patch);
            let is_retry = view.tables.admit_patch(patch)?.is_none();
            if is_retry {
                let (incarnation, epoch) = (Some(patch.claim.incarnation), patch.epoch);
                let heartbeat = Heartbeat { key: patch.key.clone(), incarnation, epoch };
                match self.lessor.renew_after_comparison(&round, &heartbeat, deadline).await? {
                    Some(renewed) => return Ok(Patched { epoch, index: renewed.index }),
                    None => continue,
                }
            }
            drop(view);
            let command = RouteCommand::Patch(patch.clone());
            let Applied { index, outcome } =
                self.proposals.propose(caller, command, Some(term), deadline).await?;
            return match outcome {
                RouteOutcome::Registered { epoch, .. } => {
                    self.lessor.renew_after_write(&patch.key, epoch, deadline).await?;
                    Ok(Patched { epoch, index })
                }
                RouteOutcome::Refused(refusal) => Err(refusal.into()),
                other => Err(unexpected(&other)),
            };
        }
        Err(Unavailable::Contended.into())
    }

    /// Checks the ttl and the numbers of topics and ids against the leader's limits, and that no base is set. The endpoints have
    /// checked everything else.
    fn check_registration(&self, register: &Register) -> Result<(), ServiceError> {
        let ttl = Duration::from_millis(register.lease_ttl_ms);
        let fits = (LEASE_TTL_MIN..=LEASE_TTL_MAX).contains(&ttl);
        let (min, max) = (LEASE_TTL_MIN.as_millis(), LEASE_TTL_MAX.as_millis());
        require(fits, "leaseTtlMs", format_args!("between {min} and {max} ms"))?;
        let max = self.config.limits.topics_per_registration;
        require(register.topics.len() <= max, "topics", format_args!("at most {max} topics"))?;
        let (view, BrokerKey { name, id, .. }) = (self.published.load(), &register.key);
        let ids = view.tables.broker(name).map(|row| &row.addresses);
        let fits = ids.is_none_or(|ids| ids.len() < BROKER_IDS_MAX || ids.contains_key(id));
        require(fits, "brokerId", format_args!("at most {BROKER_IDS_MAX} ids of one broker name"))?;
        require(register.base.is_none(), "base", "no value: only the leader sets it")
    }

    fn refuse_registration(&self, key: &BrokerKey, refusal: Refusal) -> ServiceError {
        if let Refusal::NameInOtherCluster { cluster } = &refusal {
            self.warn_of_duplicate_name(key, cluster);
        }
        refusal.into()
    }

    /// Raises an alarm if this broker name is also registered in another cluster. Port 9876 allows that, as stock name
    /// servers do, but the routes lead to only one of the two brokers.
    fn check_duplicate_name(&self, register: &Register) {
        let view = self.published.load();
        let mut live = view.tables.registrations_of(&register.key.name);
        let duplicate = live.find(|live| {
            live.key.cluster != register.key.cluster && *live.address != *register.address
        });
        if let Some(duplicate) = duplicate {
            self.warn_of_duplicate_name(&register.key, &duplicate.key.cluster);
        }
    }

    fn warn_of_duplicate_name(&self, key: &BrokerKey, cluster: &str) {
        let detail = format!(
            "broker name {} is registered in cluster {cluster} and was claimed for cluster {}; \
             rename one of them",
            key.name, key.cluster
        );
        if self.alarms.raise(NAME_IN_TWO_CLUSTERS, detail) {
            tracing::warn!(
                broker = %key.name, claimed_for = %key.cluster, registered_in = %cluster,
                "a broker name was claimed from two clusters"
            );
        }
    }
}

/// The topics that a stock broker has registered before, and that neither this registration nor the routes have. A stock
/// registration does not remove earlier topics, so these would otherwise stay until the epoch ends.
fn deleted_from_routes(tables: &RouteTables, register: &Register) -> Vec<Topic> {
    let name = &register.key.name;
    // An incremental registration has one topic, and says nothing of the others.
    let is_full = register.protocol == Protocol::Remoting && register.topics.len() > 1;
    // Without a master, a slave's topics have no routes although nobody has deleted them.
    let live = tables.registration(&register.key).filter(|_| is_full && tables.has_master(name));
    // Comparing the counts usually avoids a search through all topics.
    let live = live.filter(|live| live.content.len() > tables.topics_of_len(name));
    let known = live.into_iter().flat_map(|live| live.content.iter()).map(|(topic, _)| &**topic);
    let is_deleted = |topic: &&str| tables.queue(topic, name).is_none();
    let deleted = known.filter(is_deleted).filter(|topic| !register.topics.contains(topic));
    deleted.map(str::to_owned).collect()
}

/// Gives the registration the next incarnation if the live epoch is `former`, so that it begins a new epoch. A broker
/// at another address does not need this: it counts as a new process anyway.
fn with_next_incarnation_if_reconnected<'a>(
    tables: &RouteTables,
    register: &'a Register,
    former: Option<Index>,
) -> Cow<'a, Register> {
    match tables.registration(&register.key) {
        Some(live) if former == Some(live.epoch) && *live.address == *register.address => {
            let incarnation = live.claim.incarnation.saturating_add(1);
            let claim = Some(Claim { incarnation, seq: 1 });
            Cow::Owned(Register { claim, ..register.clone() })
        }
        _ => Cow::Borrowed(register),
    }
}

/// Keeps the registered state version if the new one is lower, but counter and timestamp are not. A stock broker that has left
/// controller mode starts with its stored state version, and lowers it to 0 with its next change. Without this rule, its
/// later registrations would be ignored as older.
///
/// Only the leader uses this function and `refuse_former_role`. `apply` does not, so that it gives the same result in
/// every release.
fn with_live_state_version<'a>(tables: &RouteTables, register: &'a Register) -> Cow<'a, Register> {
    let live = tables.registration(&register.key).filter(|live| {
        let (old, new) = (live.data_version, register.data_version);
        (register.protocol, register.claim, &*register.address)
            == (Protocol::Remoting, None, &*live.address)
            && new.state_version < old.state_version
            && new.counter >= old.counter
            && new.timestamp >= old.timestamp
    });
    live.map_or(Cow::Borrowed(register), |live| {
        let mut raised = register.clone();
        raised.data_version.state_version = live.data_version.state_version;
        Cow::Owned(raised)
    })
}

/// Refuses a delayed slave registration of a stock broker that is now the master. Accepting it would remove the master's
/// registration, because both have the same address.
fn refuse_former_role(tables: &RouteTables, register: &Register) -> Option<Refusal> {
    if register.protocol != Protocol::Remoting || register.key.id == 0 {
        return None;
    }
    let master = tables.registration(&BrokerKey { id: 0, ..register.key.clone() })?;
    let (of_master, own) = (master.data_version, register.data_version);
    let is_earlier =
        own.state_version < of_master.state_version && own.timestamp < of_master.timestamp;
    (is_earlier && *master.address == *register.address)
        .then(|| Refusal::LiveElsewhere { address: register.address.clone() })
}

#[cfg(test)]
mod tests;
