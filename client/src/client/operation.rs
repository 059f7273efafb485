//! Members, leadership, snapshots, alarms and probes. Calls that change something need
//! [`Options::admin_token`](crate::Options::admin_token).

use hyper::{Method, StatusCode};
use tokio::time::Instant;

use super::{CallResult, Client};
use crate::call::{Floor, Request};
use crate::outcome::{CallError, Cause};
use crate::types::{AddMember, Alarms, ClusterStatus, Probe, TransferLeader, Written};

impl Client {
    /// `GET /v1/cluster`: the view of whichever replica answers. To ask a certain one, make a
    /// client of it alone.
    pub async fn cluster_status(&self) -> CallResult<ClusterStatus> {
        self.json(&Request::read("/v1/cluster", Floor::NotIndexed)).await
    }

    /// `POST /v1/cluster/members`: adds a learner.
    pub async fn add_member(&self, id: u64, peer: &str) -> CallResult<Written> {
        let body = AddMember { id, peer: peer.to_owned() };
        self.json(&admin(Method::POST, "/v1/cluster/members").body(&body)?).await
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
        self.json(&request.body(&TransferLeader { leader })?).await
    }

    /// `POST /v1/cluster/snapshot`: has a snapshot built; answers the index it holds.
    pub async fn snapshot(&self) -> CallResult<Written> {
        self.json(&admin(Method::POST, "/v1/cluster/snapshot")).await
    }

    /// `GET /v1/alarms`.
    pub async fn alarms(&self) -> CallResult<Alarms> {
        self.json(&Request::read("/v1/alarms", Floor::NotIndexed).by_admin()).await
    }

    /// `POST /v1/alarms/{kind}/release`: an operator confirms, e.g. that brokers may be removed.
    pub async fn release_alarm(&self, kind: &str) -> CallResult<serde_json::Value> {
        let kind = crate::types::headers::encode_name(kind);
        self.json(&admin(Method::POST, format!("/v1/alarms/{kind}/release"))).await
    }

    /// `GET /readyz`, with `quorum` `GET /readyz?quorum`, of one replica (the preferred one): not
    /// ready is an answer here.
    ///
    /// # Errors
    /// When the replica does not answer.
    pub async fn ready(&self, quorum: bool) -> CallResult<Probe> {
        let mut request = Request::read("/readyz", Floor::NotIndexed);
        request.also_an_answer = Some(StatusCode::SERVICE_UNAVAILABLE);
        if quorum {
            request.query.push("quorum".to_owned());
        }
        let now = Instant::now();
        let Some(endpoint) = self.shared.replicas().next(now, &[]) else {
            return Err(CallError::Failed(Cause::Unreachable("no replica is known".to_owned())));
        };
        let deadline = now + self.shared.options.attempt_timeout;
        let answer = self.shared.attempt_once(&request, endpoint, deadline).await;
        answer.and_then(|raw| raw.parse()).map_err(CallError::Failed)
    }
}

/// An administrator's write whose refusal may pass, unlike that of a [`Request::admin_change`].
fn admin(method: Method, path: impl Into<String>) -> Request {
    Request::write(method, path).by_admin()
}
