//! What operators do meanwhile, by the calls of docs/HTTP.md that need the admin token.

use std::time::Duration;

use hyper::Method;
use serde_json::{Value, json};
use signpost_local::http::{Answer, Caller, Reply, Request};
use signpost_raft::machine::NodeId;
use tokio::time::sleep;

use crate::access::ADMIN_TOKEN;
use crate::network::{http_address, peer_address};
use crate::workload::Shared;
use crate::world::stream::Nic;

const PATIENCE: Duration = Duration::from_secs(1);

/// Between two attempts.
const PAUSE: Duration = Duration::from_millis(100);

/// Hands leadership to another replica, if it is still the leader that is asked.
pub(crate) async fn transfer(clients: Shared, from: NodeId, to: NodeId) {
    let mut caller = Caller::new(clients.nic.clone());
    let body = Some(json!({ "leader": to }));
    ask(&mut caller, from, Request::new(Method::POST, "/v1/cluster/transfer", body)).await;
}

/// Raises the cluster's version; tries until that is done.
pub(crate) async fn finish_upgrade(clients: Shared) {
    let mut caller = Caller::new(clients.nic.clone());
    loop {
        for replica in clients.members.all() {
            let request = Request::new(Method::POST, "/v1/cluster/finish-upgrade", None);
            if ask(&mut caller, replica, request).await.is_some() {
                return;
            }
            sleep(PAUSE).await;
        }
    }
}

/// Asks for another master of a group, from those that are in sync.
pub(crate) async fn elect(clients: Shared, replica: NodeId, group: &str) {
    let request =
        Request::new(Method::POST, format!("/v1/groups/{group}/election"), Some(json!({})));
    ask(&mut Caller::new(clients.nic.clone()), replica, request).await;
}

/// Adds a replica, lets it vote, and removes another one; tries until all that is done.
pub(crate) async fn replace(clients: Shared, old: NodeId, new: NodeId) {
    let mut caller = Caller::new(clients.nic.clone());
    loop {
        for replica in clients.members.all() {
            let Some(members) = members(&mut caller, replica).await else { continue };
            let role = |id: NodeId| {
                let member = members.iter().find(|member| member["id"] == id)?;
                member["role"].as_str()
            };
            let step = match (role(new), role(old)) {
                (None, _) => {
                    let body = json!({ "id": new, "peer": peer_address(new) });
                    Request::new(Method::POST, "/v1/cluster/members", Some(body))
                }
                (Some("voter"), None) => return,
                (Some("voter"), Some(_)) => {
                    Request::new(Method::DELETE, format!("/v1/cluster/members/{old}"), None)
                }
                (Some(_), _) => {
                    Request::new(Method::POST, format!("/v1/cluster/members/{new}/promote"), None)
                }
            };
            ask(&mut caller, replica, step).await;
            sleep(PAUSE).await;
        }
        sleep(PAUSE).await;
    }
}

/// The members as a replica knows them.
async fn members(caller: &mut Caller<Nic>, replica: NodeId) -> Option<Vec<Value>> {
    let answer = ask(caller, replica, Request::get("/v1/cluster")).await?;
    let body = answer.json();
    let members = body["members"].as_array()?;
    (!members.is_empty()).then(|| members.clone())
}

/// Makes a request as an operator. Returns the answer, if it is a success.
async fn ask(caller: &mut Caller<Nic>, replica: NodeId, request: Request) -> Option<Answer> {
    let request = Request { token: Some(ADMIN_TOKEN.to_owned()), ..request };
    match caller.ask(http_address(replica), &request, PATIENCE).await {
        Reply::Answered(answer) if answer.status == 200 => Some(answer),
        _ => None,
    }
}
