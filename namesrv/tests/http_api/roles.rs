//! Who may make which call. The list of calls is the server's own, so that none is left out.

use signpost_namesrv::http::{CallRole, calls};

use crate::fixture::{Reply, TOKEN, TestApi, token_of};

/// A request for each call: path and JSON. It succeeds if its sender may make the call. `EPOCH` is that of `broker-a`.
fn example(method: &str, path: &'static str) -> &'static str {
    match (method, path) {
        ("GET", "/v1/routes") => "/v1/routes?topics=T",
        ("GET", "/v1/routes/{topic}") => "/v1/routes/T",
        ("PUT", "/v1/brokers/{cluster}/{name}/{id}") => {
            r#"/v1/brokers/C/broker-a/0 {"incarnation":7,"seq":2,"address":"broker-a:10911","topics":{"U":{}}}"#
        }
        ("DELETE", "/v1/brokers/{cluster}/{name}/{id}") => "/v1/brokers/C/broker-a/0",
        ("PATCH", "/v1/brokers/{cluster}/{name}/{id}/topics") => {
            r#"/v1/brokers/C/broker-a/0/topics {"incarnation":7,"seq":2,"epoch":EPOCH,"topics":{"U":{}}}"#
        }
        ("POST", "/v1/brokers/{cluster}/{name}/{id}/heartbeat") => {
            r#"/v1/brokers/C/broker-a/0/heartbeat {"epoch":EPOCH}"#
        }
        ("POST", "/v1/brokers/{cluster}/{name}/{id}/presence") => {
            r#"/v1/brokers/C/broker-a/0/presence {"epoch":EPOCH}"#
        }
        ("POST", "/v1/brokers/{cluster}/{name}/{id}/join") => {
            r#"/v1/brokers/C/broker-a/0/join {"store":"s","log":{"address":"broker-a:10911","logEpoch":-1,"maxOffset":0}}"#
        }
        ("POST", "/v1/brokers/{cluster}/{name}/{id}/progress") => {
            r#"/v1/brokers/C/broker-a/1/progress {"log":{"address":"broker-a:10911","logEpoch":-1,"maxOffset":0}}"#
        }
        ("PUT", "/v1/brokers/{cluster}/{name}/{id}/in-sync") => {
            r#"/v1/brokers/C/broker-a/1/in-sync {"masterEpoch":1,"inSyncEpoch":2,"members":[1]}"#
        }
        ("POST", "/v1/brokers/{cluster}/{name}/write-permission") => {
            r#"/v1/brokers/C/broker-a/write-permission {"writable":false}"#
        }
        ("PUT", "/v1/topics/{topic}") => r#"/v1/topics/U {"brokers":{"broker-a":{}}}"#,
        ("DELETE", "/v1/topics/{topic}") => "/v1/topics/T",
        ("GET", "/v1/kv/{namespace}") => "/v1/kv/N",
        ("PUT", "/v1/kv/{namespace}/{key}") => r#"/v1/kv/N/K {"value":"w"}"#,
        ("GET" | "DELETE", "/v1/kv/{namespace}/{key}") => "/v1/kv/N/K",
        ("PUT", "/v1/drains/{broker}") => {
            r#"/v1/drains/broker-a {"forMs":60000,"reason":"disk","force":true}"#
        }
        ("DELETE", "/v1/drains/{broker}") => "/v1/drains/broker-a",
        ("DELETE", "/v1/groups/{name}") => "/v1/groups/broker-gone",
        ("POST", "/v1/groups/{name}/election") => "/v1/groups/broker-pair/election {}",
        ("PUT", "/v1/groups/{name}/preferred") => {
            r#"/v1/groups/broker-pair/preferred {"member":1}"#
        }
        ("GET", "/v1/explain/{topic}") => "/v1/explain/T",
        ("POST", "/v1/cluster/members") => r#"/v1/cluster/members {"id":4,"peer":"peer-4:7876"}"#,
        ("DELETE", "/v1/cluster/members/{id}") => "/v1/cluster/members/1",
        ("POST", "/v1/cluster/members/{id}/promote") => "/v1/cluster/members/1/promote",
        ("POST", "/v1/cluster/transfer") => r#"/v1/cluster/transfer {"leader":2}"#,
        ("POST", "/v1/alarms/{kind}/release") => "/v1/alarms/broker-name-in-two-clusters/release",
        ("PUT", "/v1/access/mode") => r#"/v1/access/mode {"mode":"observe"}"#,
        ("PUT", "/v1/access/credentials/{name}") => {
            r#"/v1/access/credentials/new {"role":"admin"}"#
        }
        ("DELETE", "/v1/access/credentials/{name}") => "/v1/access/credentials/other",
        ("POST", "/v1/access/credentials/{name}/proofs") => {
            r#"/v1/access/credentials/reader/proofs {"certificate":"reader.example"}"#
        }
        ("DELETE", "/v1/access/credentials/{name}/proofs/{label}") => {
            "/v1/access/credentials/other/proofs/cert:other.example"
        }
        ("PUT", "/v1/access/broker-key") => {
            r#"/v1/access/broker-key {"accessKey":"a","secretKey":"s"}"#
        }
        ("GET", "/rocketmq/{subgroup}") => "/rocketmq/nsaddr",
        (_, path) if !path.contains('{') => path,
        _ => panic!("{method} {path} needs an example"),
    }
}

/// A replica in one mode, with something to read, to change and to delete.
struct Scene {
    api: TestApi,
    epoch: u64,
}

impl Scene {
    async fn new(mode: &str, anonymous_reads: bool) -> Self {
        let api = TestApi::secured().await;
        let epoch = api.get("/v1/brokers").await.json()["brokers"][0]["epoch"].as_u64();
        api.put("/v1/kv/N/K", r#"{"value":"v"}"#).await;
        api.add_groups();
        // This raises an alarm.
        api.put("/v1/brokers/D/broker-a/1", r#"{"address":"b:1"}"#).await;
        let body =
            format!(r#"{{"mode":"{mode}","anonymousReads":{anonymous_reads},"force":true}}"#);
        api.operate(&format!("PUT /v1/access/mode {body}")).await;
        Self { api, epoch: epoch.expect("registered") }
    }

    /// `sender` is the name of a credential, or one of those that have none.
    async fn send(&self, sender: &str, method: &str, path: &'static str) -> Reply {
        let example = example(method, path).replace("EPOCH", &self.epoch.to_string());
        let request = self.api.request(&format!("{method} {example}"));
        match sender {
            "anonymous" => request,
            "operator" => request.bearer(TOKEN),
            name => request.bearer(&token_of(name)),
        }
        .send()
        .await
    }

    /// Everything that a call could change.
    fn state(&self) -> impl PartialEq + std::fmt::Debug + use<> {
        let (log, service) = (&self.api.log, &self.api.service);
        let status = service.status();
        let members: Vec<_> = status.members.iter().map(|member| member.id).collect();
        let (renewed, proposed) = (service.counters().renewed, log.proposed().len());
        (log.last_index(), log.digest(), proposed, renewed, status.leader, members)
    }
}

/// Whoever sends requests. `nobody` shows a token that no credential has.
const SENDERS: [&str; 7] =
    ["anonymous", "nobody", "reader", "other", "broker", "admin", "operator"];

/// Whether the rules allow it. All examples are about the broker of the credential `broker`.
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
    for (mode, anonymous_reads) in
        ["open", "observe", "enforced"].iter().flat_map(|mode| [(*mode, true), (*mode, false)])
    {
        let scene = Scene::new(mode, anonymous_reads).await;
        let (before, mut allowed) = (scene.state(), Vec::new());
        for sender in SENDERS {
            for (method, path, role) in calls() {
                let is_enforced = mode == "enforced" || role == CallRole::AdminAlways;
                if may(sender, role, anonymous_reads) || !is_enforced {
                    allowed.push((sender, method, path));
                    continue;
                }
                let reply = scene.send(sender, method.as_str(), path).await;
                let what = format!("{mode} {anonymous_reads} {sender} {method} {path}: {reply:?}");
                let expected = match sender {
                    "anonymous" | "nobody" => (401, "unauthorized", Some("Bearer")),
                    _ => (403, "denied", None),
                };
                let challenge = reply.header("www-authenticate");
                assert_eq!((reply.status, &*reply.reason(), challenge), expected, "{what}");
                assert_eq!(scene.state(), before, "{what}");
            }
        }
        for (sender, method, path) in allowed {
            let reply = scene.send(sender, method.as_str(), path).await;
            // Earlier calls may have removed what this one is about.
            let is_admitted = !matches!(reply.status, 401 | 403);
            assert!(is_admitted, "{mode} {anonymous_reads} {sender} {method} {path}: {reply:?}");
        }
    }
}

/// So the refusals of the other test are not due to wrong requests.
#[tokio::test(start_paused = true)]
async fn each_call_succeeds_for_an_administrator() {
    for (method, path, _) in calls() {
        let scene = Scene::new("enforced", false).await;
        if path.ends_with("/in-sync") {
            scene.api.request("DELETE /v1/brokers/C/broker-a/0").bearer(TOKEN).send().await;
            scene.api.log.add_pair(&scene.api.service, "broker-a", true);
        }
        let reply = scene.send("admin", method.as_str(), path).await;
        assert_eq!(reply.status, 200, "{method} {path}: {reply:?}");
    }
}

#[test]
fn only_reads_need_no_credential() {
    let of_role = |role| {
        let calls = calls().into_iter().filter(move |(_, _, needs)| *needs == role);
        calls.map(|(method, path, _)| format!("{method} {path}")).collect::<Vec<_>>()
    };
    let for_anyone = [
        "GET /rocketmq/{subgroup}",
        "GET /livez",
        "GET /readyz",
        "GET /metrics",
        "GET /v1/openapi.json",
    ];
    assert_eq!(of_role(CallRole::Anyone), for_anyone);
    for call in of_role(CallRole::Reader) {
        assert!(call.starts_with("GET ") && !call.contains("/v1/access"), "{call}");
    }
    for call in of_role(CallRole::Broker) {
        assert!(call.contains(" /v1/brokers/{cluster}/{name}/{id}"), "{call}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_broker_speaks_for_itself_alone() {
    let scene = Scene::new("enforced", true).await;
    let before = scene.state();
    let beat = format!(r#"POST /v1/brokers/C/broker-a/0/heartbeat {{"epoch":{}}}"#, scene.epoch);
    let foreign = scene.api.request(&beat).bearer(&token_of("other")).send().await;
    assert_eq!((foreign.status, &*foreign.reason()), (403, "denied"));
    let detail = foreign.problem().detail;
    assert!(detail.contains("may not speak for the broker C/broker-a"), "{detail}");
    assert_eq!(scene.state(), before, "the lease was renewed");
    let own = scene.api.request(&beat).bearer(&token_of("broker")).send().await;
    assert_eq!(own.status, 200, "{own:?}");
    assert_ne!(scene.state(), before);
}
