//! Both ends of each call: the method that an endpoint calls on any replica, and what the leader does with it. The leader
//! checks the caller's permission against the leader's tables, and never forwards the call.

use std::collections::BTreeMap;
use std::sync::Arc;

use signpost_raft::machine::{Index, NodeId};
use tokio::time::Instant;

use super::forwarding::{Reply, explain_old_leader, mismatch};
use super::request::{Answer, RenewalWithIdentity, Request};
use super::upgrade::SUPPORTED_VERSION;
use super::{NameService, planted};
use crate::access::{ACCESS_VERSION, AccessChange, AccessMode, AccessRole, Caller, Identity, Need};
use crate::alarms::{MASS_EXPIRY, check_releasable};
use crate::answers::{
    Alarm, Compared, Heartbeat, ModeChange, Patched, Registered, Renewed, StockRenewal,
    StockRenewalAnswer, UpgradeFinished, Written,
};
use crate::errors::{Missing, ServiceError, Unavailable};
use crate::routes::command::{
    BrokerKey, BrokerName, ClusterName, Patch, QueueConfig, Register, RouteCommand, Topic,
    Unregister,
};
use crate::topics::pending::PENDING_TOPICS;

/// A caller that was admitted for one call, by [`NameService::admit`]. Its methods make the requests.
/// Clones are cheap.
#[derive(Clone)]
pub(crate) struct AdmittedCaller {
    pub(super) service: Arc<NameService>,
    pub(super) caller: Arc<Caller>,
}

/// Declares a method for each request: its arguments, its answer, and the request that the leader gets. A function
/// after the request maps its errors.
macro_rules! calls {
    ($($(#[$doc:meta])* $method:ident($($argument:ident: $type:ty),*) -> $answer:ty = $request:expr $(, $map:path)?;)*) => {
        impl AdmittedCaller {
            $($(#[$doc])* pub(crate) fn $method(
                &self,
                $($argument: $type,)*
                deadline: Instant,
            ) -> impl Future<Output = Result<$answer, ServiceError>> + Send + use<> {
                let Self { service, caller } = self.clone();
                async move { service.call(Some(&caller), $request, deadline).await$(.map_err($map))? }
            })*
        }
    };
}

type Queues = BTreeMap<BrokerName, QueueConfig>;

// Each variant of `Request` says what it does.
calls! {
    register(register: Register) -> Registered = Request::Register(register);
    register_stock(register: Register, former: Option<Index>) -> Compared = Request::RegisterStock { register, former };
    patch(patch: Patch) -> Patched = Request::Patch(patch);
    heartbeat(heartbeat: Heartbeat) -> Renewed = Request::Heartbeat(heartbeat);
    unregister(unregister: Unregister) -> Written = Request::Unregister(unregister);

    set_write_permission(cluster: Option<ClusterName>, broker_name: BrokerName, writable: bool) -> Written
        = Request::SetWritePermission { cluster, broker_name, writable };
    put_topic(topic: Topic, brokers: Queues) -> Written = Request::PutTopic { topic, brokers };
    delete_topic(topic: Topic, cluster: Option<ClusterName>) -> Written = Request::DeleteTopic { topic, cluster };
    put_kv(namespace: String, key: String, value: String, if_index: Option<Index>) -> Written
        = Request::PutKv { namespace, key, value, if_index };
    delete_kv(namespace: String, key: String, if_index: Option<Index>) -> Written
        = Request::DeleteKv { namespace, key, if_index };

    add_member(id: NodeId, peer: String) -> Written = Request::AddMember { id, peer };
    promote_member(id: NodeId) -> Written = Request::PromoteMember(id);
    remove_member(id: NodeId) -> Written = Request::RemoveMember(id);
    transfer_leadership(to: NodeId) -> () = Request::TransferLeadership(to);
    release_alarm(kind: String) -> () = Request::ReleaseAlarm(kind);
    leases_left(keys: Vec<BrokerKey>) -> Vec<Option<u64>> = Request::LeasesLeft(keys);
    change_access(change: AccessChange) -> Written = Request::ChangeAccess(change), explain_old_leader;
    change_access_mode(change: ModeChange) -> Written = Request::ChangeMode(change), explain_old_leader;
    /// It is no error if the upgrade is finished already.
    finish_upgrade() -> UpgradeFinished = Request::FinishUpgrade, explain_old_leader;
    /// Drains a broker name for some time from now on, or with None ends its drain. `force`: even if no other broker
    /// takes the messages of one of its topics.
    set_drain(broker: BrokerName, begin: Option<(u64, String)>, force: bool) -> Written
        = Request::SetDrain { broker, begin, force }, explain_old_leader;
}

impl AdmittedCaller {
    pub(crate) fn service(&self) -> &Arc<NameService> {
        &self.service
    }

    /// Executes a request on the leader. `T` is the type inside the [`Answer`] to this request.
    pub(crate) async fn call<T: TryFrom<Answer>>(
        &self,
        request: Request,
        deadline: Instant,
    ) -> Result<T, ServiceError> {
        self.service.call(Some(&self.caller), request, deadline).await
    }

    /// A renewal in this caller's name, for [`NameService::renew_stock_leases`].
    pub(crate) fn renewal(&self, renewal: StockRenewal) -> RenewalWithIdentity {
        RenewalWithIdentity { identity: self.caller.identity.clone(), renewal }
    }

    /// The leader's alarms, sorted by kind. Without a leader, those of this replica.
    pub(crate) async fn alarms(&self, deadline: Instant) -> Result<Vec<Alarm>, ServiceError> {
        match self.service.rounds.leader()? {
            Some(_) => self.call(Request::Alarms, deadline).await,
            None => Ok(self.service.alarms.list(self.service.config.node_id)),
        }
    }

    /// Saves a snapshot of this replica's tables, and returns the index that it holds.
    pub(crate) async fn save_snapshot(&self, deadline: Instant) -> Result<Index, ServiceError> {
        Ok(self.service.log.snapshot(deadline).await?)
    }
}

impl NameService {
    /// Renews the leases of brokers whose registrations are unchanged. Returns one answer for each renewal, in the same
    /// order.
    pub(crate) async fn renew_stock_leases(
        self: &Arc<Self>,
        asked: Vec<RenewalWithIdentity>,
        deadline: Instant,
    ) -> Result<Vec<StockRenewalAnswer>, ServiceError> {
        let count = asked.len();
        let request = match self.access.cluster_version() >= ACCESS_VERSION {
            true => Request::RenewWithIdentity(asked),
            false => {
                let renewals = asked.into_iter().map(|asked| asked.renewal);
                Request::RenewUnchanged(renewals.collect())
            }
        };
        let answers: Vec<StockRenewalAnswer> = self.call(None, request, deadline).await?;
        match answers.len() == count {
            true => Ok(answers),
            false => Err(mismatch::<Vec<StockRenewalAnswer>>()),
        }
    }

    /// Executes a call here, if its caller may make it. This replica must be the leader, unless each replica answers
    /// the request for itself ([`Request::is_for_each_replica`]).
    pub(super) async fn execute_here(
        self: &Arc<Self>,
        caller: Option<Caller>,
        request: Request,
        deadline: Instant,
    ) -> Reply {
        let (has_caller, operation) = (caller.is_some(), operation_of(&request));
        let caller = self.judge(caller, &request)?;
        let answer = planted::execute(self, &caller, request, deadline).await?;
        match operation {
            Some(operation) if has_caller => log_change(&caller, &operation),
            Some(operation) => {
                tracing::info!(operation, "the cluster was changed at a replica's request")
            }
            None => {}
        }
        Ok(answer)
    }

    /// Decides by this replica's tables whether a request is executed, and in whose name.
    fn judge(&self, caller: Option<Caller>, request: &Request) -> Result<Caller, ServiceError> {
        match (caller, request.need()) {
            (Some(caller), Some(need)) => self.access.judge(&caller, &need).map(|()| caller),
            (Some(_), None) => {
                let why = format!("only replicas ask for {}", request.name());
                Err(Unavailable::Refused(why).into())
            }
            // A replica makes this request in its own name. That includes `AddMember`, by which it reports its new
            // address.
            (None, need) if need.is_none() || matches!(request, Request::AddMember { .. }) => {
                Ok(self.own_caller(request.name()))
            }
            (None, _) if self.access.mode() == AccessMode::Enforced => {
                Err(Unavailable::CallerUnknown.into())
            }
            (None, _) => Ok(Caller {
                identity: Identity::Anonymous,
                role: AccessRole::Anonymous,
                address: None,
                call: request.name().into(),
            }),
        }
    }

    /// Returns the `Caller` for requests that this replica makes in its own name.
    pub(crate) fn own_caller(&self, call: &'static str) -> Caller {
        let identity = Identity::Operator { replica: self.config.node_id };
        Caller { identity, role: AccessRole::Admin, address: None, call: call.into() }
    }

    /// Executes a call whose permission has been checked.
    pub(super) async fn execute(
        self: &Arc<Self>,
        caller: &Caller,
        request: Request,
        deadline: Instant,
    ) -> Reply {
        let write = |command| self.proposals.write(caller, command, None, deadline);
        let written = |index: Index| Answer::Written(Written { index, changed: 1 });
        let answer = match request {
            Request::Register(register) => {
                let is_callable = self.callable_host(&register).is_some();
                let compared =
                    self.lead_registration(caller, &register, None, is_callable, deadline);
                compared.await?.registered.into()
            }
            Request::RegisterStock { register, former } => {
                self.lead_registration(caller, &register, former, true, deadline).await?.into()
            }
            Request::Patch(patch) => self.lead_patch(caller, &patch, deadline).await?.into(),
            Request::Heartbeat(heartbeat) => {
                self.lessor.heartbeat(&heartbeat, deadline).await?.into()
            }
            Request::RenewUnchanged(renewals) => {
                self.lessor.renew_stock_leases(&renewals, deadline).await?.into()
            }
            Request::RenewWithIdentity(asked) => {
                self.renew_if_allowed(asked, deadline).await?.into()
            }
            Request::Unregister(unregister) => {
                write(RouteCommand::Unregister(unregister)).await?.into()
            }

            Request::SetWritePermission { cluster, broker_name, writable } => {
                write(RouteCommand::SetWritePermission { cluster, broker_name, writable })
                    .await?
                    .into()
            }
            Request::PutTopic { topic, brokers } => {
                // This comes from `REGISTER_TOPIC_IN_NAMESRV`, or from a follower of the first release.
                let (term, _no_deletion) = self.hold_off_deletions(deadline).await?;
                self.topics.refuse_if_deleted(&topic, &brokers)?;
                let command = RouteCommand::PutTopic { topic, brokers };
                self.proposals.write(caller, command, Some(term), deadline).await?.into()
            }
            Request::DeleteTopic { topic, cluster } => {
                write(RouteCommand::DeleteTopic { topic, cluster }).await?.into()
            }
            Request::ChangeTopic { topic, change } => {
                self.lead_change(caller, topic, change, deadline).await?.into()
            }
            Request::PutKv { ref namespace, .. } | Request::DeleteKv { ref namespace, .. }
                if namespace == PENDING_TOPICS =>
            {
                let expected = "another one: the name service itself writes here, and `PUT` or `DELETE \
                                /v1/topics` changes topics";
                return Err(ServiceError::invalid("namespace", expected));
            }
            Request::PutKv { namespace, key, value, if_index } => {
                write(RouteCommand::PutKv { namespace, key, value, if_index }).await?.into()
            }
            Request::DeleteKv { namespace, key, if_index } => {
                write(RouteCommand::DeleteKv { namespace, key, if_index }).await?.into()
            }
            Request::SetDrain { broker, begin, force } => {
                self.lead_drain(caller, broker, begin, force, deadline).await?.into()
            }
            Request::ChangeAccess(change) => {
                self.lead_access_change(caller, change, deadline).await?.into()
            }
            Request::ChangeMode(change) => {
                self.lead_mode_change(caller, change, deadline).await?.into()
            }
            Request::FinishUpgrade => self.lead_finish_upgrade(caller, deadline).await?.into(),

            Request::CallGroup { cluster, name, call } => {
                // This future is boxed: it is large and rarely needed, and would enlarge the future of every write.
                Box::pin(self.lead_group_call(caller, (cluster, name), call, deadline)).await?
            }
            Request::Groups(names) => {
                let _permit = self.rounds.read_limit.acquire()?;
                self.lead_group_states(names, deadline).await?.into()
            }
            Request::HeardOfGroups(names) => self.controller.heard_of(&names).into(),
            Request::DialMasters(sockets) => self.dial_all(&sockets).await.into(),

            Request::Left(brokers) => {
                self.take_report(&brokers, deadline).await.map(Answer::Done)?
            }
            Request::CallableAt(key, host) => {
                self.record_broker_host(&key, Some(host));
                Answer::Done(())
            }
            Request::ConnectionStates(keys) => self.connection_states(&keys).into(),
            Request::Probe(probes) => self.probe(&probes).await.into(),
            Request::Connected(after) => self.connected(after).into(),
            Request::SupportedVersion => SUPPORTED_VERSION.into(),
            Request::ReplicaState => self.replica_state().into(),
            Request::LeasesLeft(keys) => self.lessor.left_ms(&keys).into(),
            Request::KeptByBrake => self.lessor.kept_by_brake().into(),
            Request::ReplicaAccess { forget } => self.access.report(forget).into(),

            Request::AddMember { id, peer } => {
                written(self.log.add_learner(id, peer, deadline).await?)
            }
            Request::PromoteMember(id) => written(self.lead_promotion(id, deadline).await?),
            Request::RemoveMember(id) => written(self.log.remove(id, deadline).await?),
            Request::TransferLeadership(to) => {
                self.log.transfer(to, deadline).await.map(Answer::Done)?
            }
            Request::Alarms => self.alarms.list(self.config.node_id).into(),
            Request::ReleaseAlarm(kind) => {
                let is_released = match &*kind {
                    MASS_EXPIRY => self.lessor.release_brake(),
                    kind if !self.alarms.stands(kind) => false,
                    kind => check_releasable(kind).map(|()| self.alarms.clear(kind))?,
                };
                if !is_released {
                    return Err(ServiceError::NotFound(Missing::Alarm(kind)));
                }
                Answer::Done(())
            }
            Request::By { .. } => {
                return Err(Unavailable::Refused("the call names its caller twice".into()).into());
            }
        };
        Ok(answer)
    }

    /// Renews the leases of the brokers whose callers still have the right to do so. The other brokers are told to
    /// register again, and that registration is then refused with the reason.
    async fn renew_if_allowed(
        &self,
        asked: Vec<RenewalWithIdentity>,
        deadline: Instant,
    ) -> Result<Vec<StockRenewalAnswer>, ServiceError> {
        let (mut allowed, mut renewals) = (Vec::new(), Vec::<StockRenewal>::new());
        for RenewalWithIdentity { identity, renewal } in asked {
            let is_allowed = self.access.allows(&identity, &Need::broker(&renewal.key));
            allowed.push(is_allowed);
            renewals.extend(is_allowed.then_some(renewal));
        }
        let mut answers = self.lessor.renew_stock_leases(&renewals, deadline).await?.into_iter();
        let answer = |allowed: bool| if allowed { answers.next() } else { None };
        let answers = allowed.into_iter().map(answer);
        Ok(answers.map(|answer| answer.unwrap_or(StockRenewalAnswer::CompareAnew)).collect())
    }
}

/// Logs who has changed the cluster.
pub(super) fn log_change(Caller { identity, role, address, call }: &Caller, operation: &str) {
    let from = address.map(tracing::field::display);
    tracing::info!(by = %identity, %role, from, %call, operation, "the cluster was changed");
}

/// Describes a request for the server's log. Returns `Some` only for changes of the cluster whose caller no Raft entry
/// records.
pub(super) fn operation_of(request: &Request) -> Option<String> {
    Some(match request {
        Request::AddMember { id, peer } => format!("add replica {id} at {peer}"),
        Request::PromoteMember(id) => format!("promote replica {id}"),
        Request::RemoveMember(id) => format!("remove replica {id}"),
        Request::TransferLeadership(to) => format!("transfer the leadership to replica {to}"),
        Request::ReleaseAlarm(kind) => format!("release the alarm {kind}"),
        _ => return None,
    })
}
