//! The operator who turns on access control and changes its mode. Simulations make the same calls.

use std::time::Duration;

use hyper::Method;
use ring::digest::{SHA256, digest};
use serde_json::json;
use signpost_client::types::{
    AccessMode, AccessRole, NewProof, PutAccessMode, PutCredential, SigningKey,
};
use signpost_local::http::{Caller, ReplicaDialer, Request};
use signpost_raft::machine::NodeId;
use tokio::time::{Instant, sleep};

use super::proofs::{BROKERS, FORMER_OPERATOR, OPERATORS, OTHER_BROKER, token_of};
use crate::workload::settings::Replica;

/// How long a replica may take to answer.
const PATIENCE: Duration = Duration::from_secs(3);
/// The pause before the next round, after the request has failed at every replica.
const AGAIN: Duration = Duration::from_millis(50);

/// An operator of a cluster. Each call is made at one replica after the other until it succeeds. All calls may
/// be repeated.
pub struct AccessOperator<R> {
    caller: Caller,
    /// Where the replicas serve HTTP now.
    replicas: R,
}

impl<R: Fn() -> Vec<Replica>> AccessOperator<R> {
    /// An operator who presents the token of this dialer.
    pub fn new(dialer: &ReplicaDialer, replicas: R) -> AccessOperator<R> {
        AccessOperator { caller: dialer.caller(), replicas }
    }

    /// Creates the credentials of a run whose brokers belong to these RocketMQ clusters, and enforces access control.
    /// If a call does not succeed in time, the error says why its last try has failed.
    pub async fn enforce(&mut self, clusters: &[&str], within: Duration) -> Result<(), String> {
        let deadline = Instant::now() + within;
        for request in requests_to_enforce(clusters) {
            self.insist(&request, None, deadline).await?;
        }
        Ok(())
    }

    /// Waits until each replica has applied all changes so far. Until then, it may not know a credential.
    pub(crate) async fn wait_for_all_replicas(&mut self, within: Duration) -> Result<(), String> {
        let deadline = Instant::now() + within;
        // This read is linearizable.
        let read = Request::get("/v1/brokers");
        for (node, replica) in (self.replicas)() {
            let answered = self.insist(&read, Some(node), deadline).await;
            answered.map_err(|why| format!("{replica}: {why}"))?;
        }
        Ok(())
    }

    /// Sets the access mode, which decides what happens to calls that are not allowed.
    pub async fn set_mode(&mut self, mode: AccessMode, within: Duration) -> Result<(), String> {
        self.insist(&request_for_mode(mode), None, Instant::now() + within).await
    }

    /// Sends the request to each replica in turn, or to `only` one, until one answers 200 or the deadline has passed.
    pub async fn insist(
        &mut self,
        request: &Request,
        only: Option<NodeId>,
        deadline: Instant,
    ) -> Result<(), String> {
        let is_asked = |(node, _): &Replica| only.is_none_or(|only| only == *node);
        loop {
            let mut failure = "there is no replica".to_owned();
            for (_, replica) in (self.replicas)().into_iter().filter(is_asked) {
                match self.caller.ask(replica, request, PATIENCE).await.answer() {
                    Ok(answer) if answer.status == 200 => return Ok(()),
                    Ok(answer) => failure = answer.text(),
                    Err(why) => failure = why,
                }
            }
            if Instant::now() >= deadline {
                return Err(format!("{} {}: {failure}", request.method, request.path));
            }
            sleep(AGAIN).await;
        }
    }
}

fn requests_to_enforce(clusters: &[&str]) -> Vec<Request> {
    let own_brokers = clusters.iter().map(|cluster| format!("{cluster}/*")).collect();
    let other_broker = vec![format!("*/{OTHER_BROKER}")];
    let mut requests = vec![Request::new(Method::POST, "/v1/cluster/finish-upgrade", None)];
    for (name, role, brokers) in [
        (BROKERS, AccessRole::Broker, own_brokers),
        (OPERATORS, AccessRole::Admin, Vec::new()),
        (OTHER_BROKER, AccessRole::Broker, other_broker),
        (FORMER_OPERATOR, AccessRole::Admin, Vec::new()),
    ] {
        let credential = json!(PutCredential { role, brokers });
        requests.push(Request::new(Method::PUT, path_of(name), Some(credential)));
        let hash = hex::encode(digest(&SHA256, token_of(name).as_bytes()));
        requests.push(request_for_proof(name, &NewProof::TokenSha256(hash)));
    }
    let key = SigningKey { access_key: BROKERS.into(), secret_key: token_of(BROKERS).into() };
    requests.push(request_for_proof(BROKERS, &NewProof::SigningKey(key)));
    requests.push(request_for_mode(AccessMode::Enforced));
    // Replicas that have not applied this removal yet still accept the credential. The leader must not.
    requests.push(Request::new(Method::DELETE, path_of(FORMER_OPERATOR), None));
    requests
}

fn request_for_proof(credential: &str, proof: &NewProof) -> Request {
    Request::new(Method::POST, format!("{}/proofs", path_of(credential)), Some(json!(proof)))
}

/// Forces the change, because a run always has some calls that enforcement would refuse.
fn request_for_mode(mode: AccessMode) -> Request {
    let change = PutAccessMode { mode, force: true, ..PutAccessMode::default() };
    Request::new(Method::PUT, "/v1/access/mode", Some(json!(change)))
}

fn path_of(credential: &str) -> String {
    format!("/v1/access/credentials/{credential}")
}
