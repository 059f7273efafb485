//! Members, leadership, snapshots, alarms, broker groups and probes. Calls that change something need
//! [`Options::admin_token`](crate::Options::admin_token); those of broker groups only while access control is enforced.

use hyper::{Method, StatusCode};
use tokio::time::Instant;

use super::{CallResult, Client};
use crate::call::{Floor, Request};
use crate::outcome::{CallError, Cause};
use crate::types::headers::encode_name;
use crate::types::{
    AddMember, Alarms, ClusterStatus, ElectMaster, GroupEntry, GroupList, PreferMaster, Probe,
    TransferLeader, Written,
};

impl Client {
    /// `GET /v1/cluster`: the view of whichever replica answers. To ask a certain one, make a
    /// client of it alone.
    pub async fn cluster_status(&self) -> CallResult<ClusterStatus> {
        self.json(&Request::read("/v1/cluster", Floor::NotIndexed)).await
    }

    /// `POST /v1/cluster/members`: adds a learner.
    pub async fn add_member(&self, id: u64, peer: &str) -> CallResult<Written> {
        let body = AddMember { id, peer: peer.to_owned() };
        self.json(&admin(Method::POST, "/v1/cluster/members").body(&body)).await
    }

    /// `POST /v1/cluster/members/{id}/promote`: makes a learner a voter.
    pub async fn promote_member(&self, id: u64) -> CallResult<Written> {
        self.json(&admin(Method::POST, format!("/v1/cluster/members/{id}/promote"))).await
    }

    /// `DELETE /v1/cluster/members/{id}`.
    pub async fn remove_member(&self, id: u64) -> CallResult<Written> {
        self.json(&admin(Method::DELETE, format!("/v1/cluster/members/{id}"))).await
    }

    /// `POST /v1/cluster/transfer`: hands leadership to `leader`.
    pub async fn transfer_leadership(&self, leader: u64) -> CallResult<serde_json::Value> {
        let request = admin(Method::POST, "/v1/cluster/transfer");
        self.json(&request.body(&TransferLeader { leader })).await
    }

    /// `POST /v1/cluster/snapshot`: builds a snapshot, and returns the snapshot's log index.
    pub async fn snapshot(&self) -> CallResult<Written> {
        self.json(&admin(Method::POST, "/v1/cluster/snapshot")).await
    }

    /// `GET /v1/alarms`.
    pub async fn alarms(&self) -> CallResult<Alarms> {
        self.json(&Request::read("/v1/alarms", Floor::NotIndexed).by_admin()).await
    }

    /// `POST /v1/alarms/{kind}/release`: an operator confirms, e.g. that brokers may be removed.
    pub async fn release_alarm(&self, kind: &str) -> CallResult<serde_json::Value> {
        self.json(&admin(Method::POST, format!("/v1/alarms/{}/release", encode_name(kind)))).await
    }

    /// `GET /v1/groups`: all groups, as the leader sees them.
    pub async fn groups(&self) -> CallResult<GroupList> {
        self.json(&Request::read("/v1/groups", Floor::NotIndexed)).await
    }

    /// `POST /v1/groups/{name}/election`: makes another member the master.
    ///
    /// # Errors
    /// 404: there is no such group. 409: the member is unknown, dead or not in sync.
    pub async fn elect_master(&self, group: &str, elect: &ElectMaster) -> CallResult<GroupEntry> {
        self.json(&Request::admin_change(Method::POST, group_path(group, "/election")).body(elect))
            .await
    }

    /// `PUT /v1/groups/{name}/preferred`: this member is made the master whenever it is in sync.
    pub async fn prefer_master(&self, group: &str, member: Option<u64>) -> CallResult<GroupEntry> {
        let request = Request::admin_change(Method::PUT, group_path(group, "/preferred"));
        self.json(&request.body(&PreferMaster { member })).await
    }

    /// `DELETE /v1/groups/{name}`: forgets one member, or the whole group. `force`: even if they are alive.
    pub async fn clean_group(
        &self,
        group: &str,
        member: Option<u64>,
        force: bool,
    ) -> CallResult<Written> {
        let request = Request::admin_change(Method::DELETE, group_path(group, ""));
        self.json(&request.query("force", force).optional("member", member)).await
    }

    /// `GET /readyz`, or `GET /readyz?quorum` if `quorum` is set. It asks only the preferred replica.
    /// "Not ready" is returned as an answer, not as an error.
    ///
    /// # Errors
    /// When the replica does not answer.
    pub async fn ready(&self, quorum: bool) -> CallResult<Probe> {
        let mut request = Request::read("/readyz", Floor::NotIndexed);
        request.also_an_answer = Some(StatusCode::SERVICE_UNAVAILABLE);
        if quorum {
            request.query.push("quorum".to_owned());
        }
        let Some(endpoint) = self.shared.replicas.lock().next(Instant::now(), &[]) else {
            return Err(CallError::Failed(Cause::Unreachable("no replica is known".to_owned())));
        };
        let answer = self.shared.attempt_once(&request, endpoint).await;
        answer.and_then(|raw| raw.parse()).map_err(CallError::Failed)
    }
}

/// An administrator's write whose refusal may be temporary, unlike that of a [`Request::admin_change`].
fn admin(method: Method, path: impl Into<String>) -> Request {
    Request::write(method, path).by_admin()
}

fn group_path(group: &str, rest: &str) -> String {
    format!("/v1/groups/{}{rest}", encode_name(group))
}
