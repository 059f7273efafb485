//! What operators do meanwhile, by the calls of docs/HTTP.md that need the admin token.

use std::time::Duration;

use hyper::Method;
use serde_json::{Value, json};
use signpost_chaos::access::operator::AccessOperator;
use signpost_local::http::{Answer, Caller, Request, read_status};
use signpost_raft::machine::NodeId;
use tokio::time::{Instant, sleep};

use crate::access::admin;
use crate::network::{http_address, peer_address};
use crate::workload::Shared;

const PATIENCE: Duration = Duration::from_secs(1);

/// The pause between two attempts.
const PAUSE: Duration = Duration::from_millis(100);

/// Makes one `POST` at this replica, and ignores the outcome.
pub(crate) async fn post(clients: Shared, at: NodeId, path: impl Into<String>, body: Value) {
    ask(&mut admin(&clients).caller(), at, Request::new(Method::POST, path, Some(body))).await;
}

/// Raises the cluster's version; tries until that is done.
pub(crate) async fn finish_upgrade(clients: Shared) {
    let mut operator = AccessOperator::new(&admin(&clients), || (clients.settings.http)());
    let request = Request::new(Method::POST, "/v1/cluster/finish-upgrade", None);
    while operator.insist(&request, None, Instant::now() + PATIENCE).await.is_err() {}
}

/// Adds a replica, lets it vote, and removes another one; tries until all that is done.
pub(crate) async fn replace(clients: Shared, old: NodeId, new: NodeId) {
    let mut caller = admin(&clients).caller();
    loop {
        for (replica, _) in (clients.settings.http)() {
            let status = ask(&mut caller, replica, Request::get("/v1/cluster")).await;
            let members = status.and_then(|answer| Some(read_status(&answer).ok()?.members));
            let Some(members) = members.filter(|members| !members.is_empty()) else { continue };
            let role = |id| members.iter().find(|member| member.id == id).map(|one| &*one.role);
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

/// Makes a request as an operator. Returns the answer, if it is a success.
async fn ask(caller: &mut Caller, at: NodeId, request: Request) -> Option<Answer> {
    let answer = caller.ask(http_address(at), &request, PATIENCE).await.answer();
    answer.ok().filter(|answer| answer.status == 200)
}
