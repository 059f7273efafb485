//! Who may make which call. The list of calls is the server's own, so that none is left out. The requests are
//! the examples of `api/openapi.json`.

use itertools::iproduct;
use serde_json::json;
use signpost_namesrv::http::{CallRole, calls};

use crate::fixture::{Reply, TestApi, token_of};
use crate::openapi::{Example, scene};

/// A replica in one mode. The credential `broker` speaks for the brokers of all examples, and `other` for none.
async fn in_mode(mode: &str, anonymous_reads: bool) -> TestApi {
    let api = scene().await;
    let brokers = ["DefaultCluster/broker-x", "C/broker-new", "C/broker-pair"];
    let credential = json!({"role": "broker", "brokers": brokers});
    api.operate(&format!("PUT /v1/access/credentials/broker {credential}")).await;
    let neighbours =
        json!({"role": "broker", "brokers": ["DefaultCluster/broker-b", "C/broker-b"]});
    api.operate(&format!("PUT /v1/access/credentials/other {neighbours}")).await;
    let mode = json!({"mode": mode, "anonymousReads": anonymous_reads, "force": true});
    api.operate(&format!("PUT /v1/access/mode {mode}")).await;
    api
}

/// `sender` is one of [`SENDERS`].
async fn send(api: &TestApi, sender: &str, example: &Example) -> Reply {
    match sender {
        "anonymous" => example.ask(api).send().await,
        "operator" => example.ask(api).token().send().await,
        name => example.ask(api).bearer(&token_of(name)).send().await,
    }
}

/// Everything that a call could change.
fn state(TestApi { log, service, .. }: &TestApi) -> impl PartialEq + std::fmt::Debug + use<> {
    let status = service.status();
    let members: Vec<_> = status.members.iter().map(|member| member.id).collect();
    let (renewed, proposed) = (service.counters().renewed, log.proposed().len());
    (log.last_index(), log.digest(), proposed, renewed, status.leader, members)
}

/// Whoever sends requests. `nobody` shows a token that no credential has.
const SENDERS: [&str; 7] =
    ["anonymous", "nobody", "reader", "other", "broker", "admin", "operator"];

/// Whether the rules allow it.
fn may(sender: &str, role: CallRole, anonymous_reads: bool) -> bool {
    match role {
        CallRole::Anyone => true,
        CallRole::Reader => anonymous_reads || !matches!(sender, "anonymous" | "nobody"),
        CallRole::Broker => matches!(sender, "broker" | "admin" | "operator"),
        CallRole::Admin | CallRole::AdminAlways => matches!(sender, "admin" | "operator"),
    }
}

#[tokio::test(start_paused = true)]
async fn each_call_needs_its_role_in_every_mode() {
    for (mode, anonymous_reads) in iproduct!(["open", "observe", "enforced"], [true, false]) {
        let api = in_mode(mode, anonymous_reads).await;
        let (before, mut allowed) = (state(&api), Vec::new());
        for (sender, (method, path, role)) in iproduct!(SENDERS, calls()) {
            let is_enforced = mode == "enforced" || role == CallRole::AdminAlways;
            if may(sender, role, anonymous_reads) || !is_enforced {
                allowed.push((sender, method, path));
                continue;
            }
            let reply = send(&api, sender, &Example::of_call(&method, path)).await;
            let what = format!("{mode} {anonymous_reads} {sender} {method} {path}: {reply:?}");
            let expected = match sender {
                "anonymous" | "nobody" => (401, "unauthorized", Some("Bearer")),
                _ => (403, "denied", None),
            };
            let challenge = reply.header("www-authenticate");
            assert_eq!((reply.status, &*reply.reason(), challenge), expected, "{what}");
            assert_eq!(state(&api), before, "{what}");
        }
        for (sender, method, path) in allowed {
            let reply = send(&api, sender, &Example::of_call(&method, path)).await;
            // Earlier calls may have removed what this one is about.
            let is_admitted = !matches!(reply.status, 401 | 403);
            assert!(is_admitted, "{mode} {anonymous_reads} {sender} {method} {path}: {reply:?}");
        }
    }
}

/// This shows that the refusals in the test above are not caused by invalid requests.
#[tokio::test(start_paused = true)]
async fn each_call_succeeds_for_an_administrator() {
    for (method, path, _) in calls() {
        let api = in_mode("enforced", false).await;
        let reply = send(&api, "admin", &Example::of_call(&method, path)).await;
        assert_eq!(reply.status, 200, "{method} {path}: {reply:?}");
    }
}

#[test]
fn only_reads_need_no_credential() {
    let of_role = |role| {
        let calls = calls().into_iter().filter(move |(_, _, needs)| *needs == role);
        calls.map(|(method, path, _)| format!("{method} {path}")).collect::<Vec<_>>()
    };
    let for_anyone = ["/rocketmq/{subgroup}", "/livez", "/readyz", "/metrics", "/v1/openapi.json"];
    assert_eq!(of_role(CallRole::Anyone), for_anyone.map(|path| format!("GET {path}")));
    for call in of_role(CallRole::Reader) {
        assert!(call.starts_with("GET ") && !call.contains("/v1/access"), "{call}");
    }
    for call in of_role(CallRole::Broker) {
        assert!(call.contains(" /v1/brokers/{cluster}/{name}/{id}"), "{call}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_broker_speaks_for_itself_alone() {
    let api = in_mode("enforced", true).await;
    let before = state(&api);
    let beat = Example::named("renewLease");
    let foreign = send(&api, "other", &beat).await;
    foreign.assert_refused(403, "denied");
    let detail = foreign.problem().detail;
    assert!(detail.contains("may not speak for the broker DefaultCluster/broker-x"), "{detail}");
    assert_eq!(state(&api), before, "the lease was renewed");
    let own = send(&api, "broker", &beat).await;
    assert_eq!(own.status, 200, "{own:?}");
    assert_ne!(state(&api), before);
}
