//! Access control: the token of this client, and the calls that say who may do what. Those need an administrator.

use std::time::Duration;

use hyper::Method;

use super::{CallResult, Client, ReadMode};
use crate::call::{Floor, Request};
use crate::types::headers::encode_name;
use crate::types::{
    AccessStatus, NewProof, ProofAdded, PutAccessMode, PutCredential, Refusals, Secret, SigningKey,
    UpgradeFinished, Written,
};

/// How long a replica may wait for the other members' lists of refused calls.
const MEMBERS_PATIENCE: Duration = Duration::from_secs(2);

impl Client {
    /// All further calls of this client and its clones carry this token, which shows who is calling. `None` means that
    /// they carry none. Calls that need an administrator carry [`Options::admin_token`](crate::Options::admin_token)
    /// instead, if there is one.
    pub fn set_token(&self, token: Option<Secret>) {
        *self.shared.token.present.lock() = token;
    }

    /// `GET /v1/access`: the mode, and all credentials without their secrets.
    pub async fn access_status(&self, mode: ReadMode) -> CallResult<AccessStatus> {
        self.json(&mode.request("/v1/access").by_admin()).await
    }

    /// `PUT /v1/access/credentials/{name}`: creates a credential, or changes what it allows. Its proofs stay.
    pub async fn put_credential(
        &self,
        name: &str,
        credential: &PutCredential,
    ) -> CallResult<Written> {
        let request = Request::admin_change(Method::PUT, credential_path(name, ""));
        self.json(&request.body(credential)).await
    }

    /// `DELETE /v1/access/credentials/{name}`: revokes it with all its proofs.
    pub async fn remove_credential(&self, name: &str) -> CallResult<Written> {
        self.json(&Request::admin_change(Method::DELETE, credential_path(name, ""))).await
    }

    /// `POST /v1/access/credentials/{name}/proofs`: adds a proof. Earlier ones stay valid.
    pub async fn add_proof(&self, credential: &str, proof: &NewProof) -> CallResult<ProofAdded> {
        let path = credential_path(credential, "/proofs");
        self.json(&Request::admin_change(Method::POST, path).body(proof)).await
    }

    /// `DELETE /v1/access/credentials/{name}/proofs/{label}`: revokes one proof.
    pub async fn remove_proof(&self, credential: &str, label: &str) -> CallResult<Written> {
        let path = credential_path(credential, &format!("/proofs/{}", encode_name(label)));
        self.json(&Request::admin_change(Method::DELETE, path)).await
    }

    /// `PUT /v1/access/mode`: says what happens to calls that are not allowed.
    ///
    /// # Errors
    /// Access control cannot be enforced yet. The error says why.
    pub async fn set_access_mode(&self, mode: &PutAccessMode) -> CallResult<Written> {
        self.json(&Request::admin_change(Method::PUT, "/v1/access/mode").body(mode)).await
    }

    /// `GET /v1/access/refusals`: calls that were refused, or would be if access control were enforced.
    pub async fn refusals(&self) -> CallResult<Refusals> {
        let request = Request::read("/v1/access/refusals", Floor::NotIndexed).by_admin();
        self.json(&Request { wait: MEMBERS_PATIENCE, ..request }).await
    }

    /// `DELETE /v1/access/refusals`: clears the list of refused calls, and returns what it held.
    pub async fn forget_refusals(&self) -> CallResult<Refusals> {
        self.json(&Request::admin_change(Method::DELETE, "/v1/access/refusals")).await
    }

    /// `PUT /v1/access/broker-key`: the key with which replicas sign their calls to brokers.
    pub async fn set_broker_key(&self, key: &SigningKey) -> CallResult<Written> {
        self.json(&Request::admin_change(Method::PUT, "/v1/access/broker-key").body(key)).await
    }

    /// `DELETE /v1/access/broker-key`: replicas no longer sign their calls to brokers.
    pub async fn remove_broker_key(&self) -> CallResult<Written> {
        self.json(&Request::admin_change(Method::DELETE, "/v1/access/broker-key")).await
    }

    /// `POST /v1/cluster/finish-upgrade`: from now on, all members use the features that only the current release has.
    ///
    /// # Errors
    /// A member is older, or does not answer.
    pub async fn finish_upgrade(&self) -> CallResult<UpgradeFinished> {
        self.json(&Request::admin_change(Method::POST, "/v1/cluster/finish-upgrade")).await
    }
}

fn credential_path(name: &str, rest: &str) -> String {
    format!("/v1/access/credentials/{}{rest}", encode_name(name))
}
