//! A broker's own calls. [`LeaseKeeper`](crate::LeaseKeeper) makes them for a live broker.

use std::time::Duration;

use derive_more::Display;
use hyper::Method;

use super::{CallResult, Client};
use crate::call::{Floor, Request, RequestKind};
use crate::types::headers::encode_name;
use crate::types::{
    GroupRoles, Heartbeat, Join, Joined, MemberProgress, Patch, Patched, PermissionChanged,
    Presence, PresenceHeld, PutInSync, Registered, Registration, Renewed, WritePermission, Written,
};

/// The identity of a broker.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Display)]
#[display("{cluster}/{name}/{id}")]
pub struct BrokerIdentity {
    /// The RocketMQ cluster it belongs to.
    pub cluster: String,
    /// The name that a master and its slaves share.
    pub name: String,
    /// 0 is the master.
    pub id: u64,
}

/// Identifies a write of a broker: incarnations order processes, and `seq` orders the writes of one process.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Claim {
    /// Number of the process, below 2^53.
    pub incarnation: u64,
    /// Number of the write.
    pub seq: u64,
}

impl BrokerIdentity {
    fn path(&self, rest: &str) -> String {
        let (cluster, name) = (encode_name(&self.cluster), encode_name(&self.name));
        format!("/v1/brokers/{cluster}/{name}/{}{rest}", self.id)
    }
}

impl Client {
    /// `PUT /v1/brokers/…`: registers a broker, and replaces all its topics. Without incarnation and seq the call is not
    /// repeated when it may have been executed.
    ///
    /// # Errors
    /// 409: a conflict; 410: this (incarnation, seq) has been removed since.
    pub async fn register(
        &self,
        broker: &BrokerIdentity,
        registration: &Registration,
        takeover: bool,
    ) -> CallResult<Registered> {
        let claimed = registration.incarnation.is_some() && registration.seq.is_some();
        let request = Request::write(Method::PUT, broker.path("")).idempotent_if(claimed);
        self.json(&request.optional("takeover", takeover.then_some(true)).body(registration)).await
    }

    /// `PATCH /v1/brokers/…/topics`: changes topics; None deletes one. If the outcome is unknown, send a whole registration
    /// with a higher seq.
    ///
    /// # Errors
    /// 409: a conflict; 410: register again.
    pub async fn patch_topics(
        &self,
        broker: &BrokerIdentity,
        patch: &Patch,
    ) -> CallResult<Patched> {
        let request = Request::write(Method::PATCH, broker.path("/topics")).body(patch);
        self.json(&Request { history_bound: true, ..request }).await
    }

    /// `POST /v1/brokers/…/heartbeat`: renews the lease.
    ///
    /// # Errors
    /// 410 or 409 `moved`: register again. 409 `superseded`: stop.
    pub async fn heartbeat(&self, broker: &BrokerIdentity, beat: Heartbeat) -> CallResult<Renewed> {
        let request = Request::write(Method::POST, broker.path("/heartbeat")).body(&beat);
        self.json(&Request { kind: RequestKind::Idempotent, history_bound: true, ..request }).await
    }

    /// `POST /v1/brokers/…/presence`: stays open for `wait`, at most a minute. If it ends and no other one follows, the name
    /// cluster dials the broker's port, and removes the broker if nobody listens there any more.
    ///
    /// # Errors
    /// 410: this registration has ended.
    pub async fn show_presence(
        &self,
        broker: &BrokerIdentity,
        epoch: u64,
        wait: Duration,
    ) -> CallResult<PresenceHeld> {
        let wait = wait.min(crate::DURATION_MAX);
        let request = Request::write(Method::POST, broker.path("/presence"))
            .idempotent_if(true)
            .query("wait", format!("{}ms", wait.as_millis()))
            .body(&Presence { epoch });
        let (floor, history_bound, chooses_replica) = (Floor::NotIndexed, true, false);
        self.json(&Request { floor, wait, history_bound, chooses_replica, ..request }).await
    }

    /// `DELETE /v1/brokers/…`: unregisters a broker. Without a claim it removes the registration of any process.
    ///
    /// # Errors
    /// 409: there is a later registration. Nothing was removed.
    pub async fn unregister(
        &self,
        broker: &BrokerIdentity,
        claim: Option<Claim>,
        epoch: Option<u64>,
    ) -> CallResult<Written> {
        let request = Request::write(Method::DELETE, broker.path(""))
            .idempotent_if(claim.is_some())
            .optional("incarnation", claim.map(|claim| claim.incarnation))
            .optional("seq", claim.map(|claim| claim.seq))
            .optional("epoch", epoch);
        self.json(&Request { history_bound: epoch.is_some(), ..request }).await
    }

    /// `POST /v1/brokers/…/join`: a broker joins its group. `member` has the id 0 until the group has assigned it one.
    ///
    /// # Errors
    /// 409: the id is in use, or no master can be elected yet.
    pub async fn join_group(&self, member: &BrokerIdentity, join: &Join) -> CallResult<Joined> {
        self.follow_members();
        self.json(&Request::write(Method::POST, member.path("/join")).body(join)).await
    }

    /// `POST /v1/brokers/…/progress`: a member's heartbeat. Each replica must get it ([`Client::of_replica`]).
    pub async fn report_progress(
        &self,
        member: &BrokerIdentity,
        progress: &MemberProgress,
    ) -> CallResult<GroupRoles> {
        let request = Request::write(Method::POST, member.path("/progress"));
        let (floor, wait) = (Floor::NotIndexed, Duration::from_secs(1));
        self.json(&Request { floor, wait, history_bound: true, ..request.body(progress) }).await
    }

    /// `PUT /v1/brokers/…/in-sync`: a master asks for another in-sync set.
    ///
    /// # Errors
    /// 409: the caller is not the master, an epoch has changed, or a new member sends no heartbeats.
    pub async fn set_in_sync(
        &self,
        master: &BrokerIdentity,
        set: &PutInSync,
    ) -> CallResult<GroupRoles> {
        self.json(&Request::write(Method::PUT, master.path("/in-sync")).body(set)).await
    }

    /// `POST /v1/brokers/{cluster}/{name}/write-permission`: revokes or restores it for all topics of a broker.
    ///
    /// # Errors
    /// 404: no such broker name in that cluster.
    pub async fn set_write_permission(
        &self,
        cluster: &str,
        name: &str,
        writable: bool,
    ) -> CallResult<PermissionChanged> {
        let (cluster, name) = (encode_name(cluster), encode_name(name));
        let path = format!("/v1/brokers/{cluster}/{name}/write-permission");
        self.json(&Request::write(Method::POST, path).body(&WritePermission { writable })).await
    }
}
