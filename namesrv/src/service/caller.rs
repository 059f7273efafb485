//! Admits callers. An endpoint identifies the caller, gets an [`AdmittedCaller`] from
//! [`NameService::admit`], and calls its methods (`calls.rs`). Requests that a replica makes in its own name need no such caller.

use std::borrow::Cow;
use std::net::IpAddr;
use std::sync::Arc;

use signpost_raft::machine::Index;
use tokio::time::Instant;

use super::NameService;
use super::forwarding::mismatch;
pub(crate) use super::request::RenewalWithIdentity;
use super::request::{Answer, Request};
use crate::access::{ACCESS_VERSION, Caller, Identity, Need};
use crate::answers::{Alarm, StockRenewal, StockRenewalAnswer};
use crate::errors::ServiceError;

/// A caller that was admitted for one call. It has a method for each kind of request. Clones are
/// cheap.
#[derive(Clone)]
pub(crate) struct AdmittedCaller {
    pub(super) service: Arc<NameService>,
    pub(super) caller: Arc<Caller>,
}

impl NameService {
    /// Admits a caller, after checking in this replica's tables that it has the rights in `need`. `address` is the
    /// caller's host. `call` is for logs and refusals, for example `PUT /v1/topics/{topic}` or `REGISTER_BROKER`.
    ///
    /// Reads that this replica answers itself need no admitted caller: for them there is
    /// [`AccessControl::check`](super::access::AccessControl::check).
    ///
    /// # Errors
    /// The caller may not make this call, and the rules are enforced.
    pub(crate) fn admit(
        self: &Arc<Self>,
        identity: Identity,
        need: &Need<'_>,
        address: Option<IpAddr>,
        call: impl Into<Cow<'static, str>>,
    ) -> Result<AdmittedCaller, ServiceError> {
        let call = call.into();
        self.access.check(&identity, need, address, &call)?;
        let role = self.access.role_of(&identity);
        let caller = Arc::new(Caller { identity, role, address, call });
        Ok(AdmittedCaller { service: Arc::clone(self), caller })
    }

    /// Renews the leases of brokers whose registrations are unchanged. Returns one answer for each renewal, in the same
    /// order.
    pub(crate) async fn renew_unchanged(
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
            false => Err(mismatch(&Answer::Renewals(answers))),
        }
    }

    /// The operator of this replica, for tests.
    #[cfg(test)]
    pub(crate) fn by_operator(self: &Arc<Self>) -> AdmittedCaller {
        let identity = Identity::Operator { replica: self.config.node_id };
        self.admit(identity, &Need::AdminAlways, None, "test")
            .expect("an operator may do everything")
    }
}

impl AdmittedCaller {
    /// The name service that is called.
    pub(crate) fn service(&self) -> &Arc<NameService> {
        &self.service
    }

    /// Executes a request on the leader. `T` is the type inside the [`Answer`] to this request.
    pub(crate) async fn call<T: TryFrom<Answer, Error = Answer>>(
        &self,
        request: Request,
        deadline: Instant,
    ) -> Result<T, ServiceError> {
        self.service.call(Some(&self.caller), request, deadline).await
    }

    /// A renewal in this caller's name, for [`NameService::renew_unchanged`].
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
