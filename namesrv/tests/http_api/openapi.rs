//! `api/openapi.json` describes all that the server does, and nothing else.
//!
//! The fixture checks each answer against it. The tests here make their requests from its examples, so that a new call
//! is tested as soon as it is described.
//!
//! | file | holds |
//! | --- | --- |
//! | this file | calls, roles, examples, statuses |
//! | `limits` | the server refuses a parameter or field exactly if its schema does |
//! | `fields` | schemas have the fields of the Rust types |

mod fields;
mod limits;

use std::collections::BTreeSet;

use axum::body::{Body, Bytes};
use axum::http::Method;
use futures_util::stream;
use serde_json::{Value, json};
use signpost_api::headers::{self, encode_name};
use signpost_namesrv::fake_log::{Calls, Proposals};
use signpost_namesrv::http::{CallRole, calls};
use signpost_namesrv::service::call_handler;

use crate::description::{DESCRIPTION, Operation, entries, text};
use crate::fixture::{Ask, Reply, TestApi, token_of};

/// The epoch of the broker in the examples.
const EPOCH: u64 = 42;

/// A request of an operation.
#[derive(Clone)]
pub(crate) struct Example {
    operation: Operation,
    /// The description of each parameter, and its text.
    parameters: Vec<(&'static Value, String)>,
    body: Option<Value>,
}

impl Example {
    /// For each operation, one for each example of its body, with all parameters that have an example.
    fn all() -> impl Iterator<Item = Self> {
        DESCRIPTION.operations().flat_map(|operation| {
            let given = operation.parameters().filter(|it| !it["example"].is_null());
            let given: Vec<_> = given.map(|it| (it, as_text(&it["example"]))).collect();
            let examples = entries(&operation.body()["examples"]);
            let mut bodies: Vec<_> = examples.map(|(_, it)| Some(it["value"].clone())).collect();
            if bodies.is_empty() {
                bodies.push(None);
            }
            bodies.into_iter().map(move |body| Self { operation, parameters: given.clone(), body })
        })
    }

    /// The first example of a call of the route table, without its optional parameters.
    pub(crate) fn of_call(method: &Method, path: &str) -> Self {
        let found = Self::all().find(|it| it.operation.name() == format!("{method} {path}"));
        found.expect("each call is described").only_required()
    }

    pub(crate) fn named(id: &str) -> Self {
        Self::all().find(|it| it.operation.fields["operationId"] == id).expect(id)
    }

    fn only_required(mut self) -> Self {
        self.parameters.retain(|(parameter, _)| parameter["required"] == true);
        self
    }

    /// Gives another value to the parameter and to the field of this name.
    fn with(mut self, name: &str, value: &Value) -> Self {
        let named = self.parameters.iter_mut().filter(|(parameter, _)| parameter["name"] == name);
        named.for_each(|(_, given)| *given = as_text(value));
        if let Some(field) = self.body.as_mut().and_then(|body| body.get_mut(name)) {
            field.clone_from(value);
        }
        self
    }

    /// `METHOD URI`.
    fn line(&self) -> String {
        let (mut path, mut query) = (self.operation.path.to_owned(), Vec::new());
        for (parameter, value) in &self.parameters {
            let (name, value) = (text(&parameter["name"]), encode_name(value));
            match text(&parameter["in"]) {
                "path" => path = path.replace(&format!("{{{name}}}"), &value),
                "query" => query.push(format!("{name}={value}")),
                _ => {}
            }
        }
        format!("{} {path}?{}", self.operation.method.to_uppercase(), query.join("&"))
    }

    /// The request of an anonymous caller.
    pub(crate) fn ask<'a>(&self, api: &'a TestApi) -> Ask<'a> {
        let json = self.body.as_ref().map(Value::to_string).unwrap_or_default();
        let in_headers =
            self.parameters.iter().filter(|(parameter, _)| parameter["in"] == "header");
        in_headers.fold(api.request(&self.line()).json(&json), |ask, (header, value)| {
            ask.header(text(&header["name"]), value)
        })
    }

    async fn send(&self, api: &TestApi) -> Reply {
        self.ask(api).token().send().await
    }
}

fn as_text(value: &Value) -> String {
    match value {
        Value::String(text) => text.clone(),
        Value::Array(items) => items.iter().map(as_text).collect::<Vec<_>>().join(","),
        other => other.to_string(),
    }
}

/// A replica that has all that the examples name, and something in each of its lists.
pub(crate) async fn scene() -> TestApi {
    let api = TestApi::secured().await;
    while api.log.last_index() + 1 < EPOCH {
        api.log.append_blank();
    }
    for id in
        ["registerBroker", "putValue", "drainBroker", "putCredential", "setAccessMode", "addMember"]
    {
        let reply = Example::named(id).only_required().send(&api).await;
        assert_eq!(reply.status, 200, "{id}: {reply:?}");
    }
    api.log.add_pair(&api.service, "broker-pair", true);
    api.log.add_pair(&api.service, "broker-gone", false);
    // This raises an alarm, and is listed as a call that would be refused.
    api.put("/v1/brokers/D/broker-x/1", r#"{"address":"b:1"}"#).await;
    api
}

#[tokio::test(start_paused = true)]
async fn anyone_gets_the_file() {
    let reply = TestApi::start().get("/v1/openapi.json").await;
    assert!(reply.text == signpost_api::OPENAPI);
}

#[test]
fn the_calls_and_their_roles_are_those_of_the_route_table() {
    let proofs = json!([{ "token": [] }, { "certificate": [] }]);
    let served = calls().into_iter().map(|(method, path, role)| {
        let (role, security) = match role {
            CallRole::Anyone => ("anyone", json!([])),
            CallRole::Reader => ("reader", Value::Null),
            CallRole::Broker => ("broker", Value::Null),
            CallRole::Admin => ("admin", Value::Null),
            CallRole::AdminAlways => ("admin-always", proofs.clone()),
        };
        format!("{method} {path} {role} {security}")
    });
    let described = DESCRIPTION.operations().map(|it| {
        format!("{} {} {}", it.name(), text(&it.fields["x-role"]), it.fields["security"])
    });
    assert_same(&served.collect(), &described.collect());
}

#[tokio::test(start_paused = true)]
async fn each_example_succeeds_with_and_without_its_optional_parameters() {
    for example in Example::all().flat_map(|it| [it.clone(), it.only_required()]) {
        let reply = example.send(&scene().await).await;
        assert_eq!(reply.status, 200, "{}: {reply:?}", example.line());
    }
}

/// The server names all parameters of a call when it refuses an unknown one.
#[tokio::test(start_paused = true)]
async fn the_parameters_are_those_that_the_server_knows() {
    let api = scene().await;
    let (mut served, mut described) = (BTreeSet::new(), BTreeSet::new());
    // The address server ignores its parameters, because stock clients send some.
    for example in Example::all().filter(|it| !it.operation.path.starts_with("/rocketmq/")) {
        let named = |parameter: &str| format!("{} {parameter}", example.operation.name());
        let line = format!("{}&unknown=1", example.line());
        let problem = api.request(&line).token().send().await.problem();
        assert_eq!(problem.field.as_deref(), Some("unknown"), "{line}");
        let known = problem.detail.split_once("parameters of this call: ");
        served.extend(known.into_iter().flat_map(|(_, names)| names.split(", ")).map(named));
        let in_query = example.operation.parameters().filter(|it| it["in"] == "query");
        described.extend(in_query.map(|it| named(text(&it["name"]))));
    }
    assert_same(&served, &described);
}

/// The statuses with which an example is answered when things go wrong, one after the other.
async fn statuses_of(example: &Example) -> BTreeSet<u16> {
    let (api, mut replies) = (scene().await, Vec::new());
    let (bare, ask) = (example.clone().only_required(), || example.ask(&api).token());
    let other_cluster = uuid::Uuid::from_u128(0xBAD).to_string();
    let never_ends = Body::from_stream(stream::pending::<Result<Bytes, !>>());
    for wrong in [
        ask().header(headers::DEADLINE_MS, "soon"),
        ask().header(headers::CLUSTER, &other_cluster),
        ask().header("padding", &"x".repeat(200_000)),
        ask().header("content-length", "999999999"),
        ask().body(never_ends),
        api.request(&example.line()).token(),
    ] {
        replies.push(wrong.send().await);
    }
    replies.push(example.send(&scene().await).await);
    let names = ["name", "topic", "key", "broker", "kind", "subgroup"];
    let others = [("if_index", json!(1)), ("brokers", json!({ "missing": {} }))];
    for (name, value) in others.into_iter().chain(names.map(|name| (name, json!("missing")))) {
        replies.push(example.clone().with(name, &value).send(&api).await);
    }
    let api = scene().await;
    Example::named("unregisterBroker").only_required().send(&api).await;
    replies.push(bare.send(&api).await);
    let api = scene().await;
    api.operate(r#"PUT /v1/access/mode {"mode":"enforced","anonymousReads":false,"force":true}"#)
        .await;
    replies.push(example.ask(&api).send().await);
    replies.push(example.ask(&api).bearer(&token_of("reader")).send().await);

    let troubles: [fn(&TestApi); 5] = [
        |api| api.log.set_proposals(Proposals::Overload),
        |api| api.log.set_proposals(Proposals::ApplyAndForget),
        |api| api.log.set_status(|status| status.removed = true),
        |api| api.log.set_status(|status| status.leader = None),
        |api| api.log.set_status(|status| (status.initialized, status.members) = (false, vec![])),
    ];
    for trouble in troubles {
        let api = scene().await;
        trouble(&api);
        replies.push(bare.send(&api).await);
    }
    // This replica follows. Its leader cannot be reached, and then its answer is lost.
    let (follower, leader) = (scene().await, scene().await);
    follower.log.begin_term(2, 2);
    follower.log.set_peer(call_handler(&leader.service));
    for calls in [Calls::Refuse, Calls::LoseAnswer] {
        follower.log.set_calls(calls);
        replies.push(bare.send(&follower).await);
    }
    replies.iter().map(|reply| reply.status).collect()
}

#[tokio::test(start_paused = true)]
async fn each_status_that_is_described_is_answered() {
    // The listener answers these to any call, before it is routed: `serving` and `tls` test that.
    const OF_THE_LISTENER: [&str; 3] = ["403", "414", "429"];
    let (mut served, mut described) = (BTreeSet::new(), BTreeSet::new());
    // The fake log never fails to save a snapshot, as a real one may.
    for example in Example::all().filter(|it| it.operation.path != "/v1/cluster/snapshot") {
        let of_handler = |status: &String| !OF_THE_LISTENER.contains(&&**status);
        let named = |status: String| format!("{} {status}", example.operation.name());
        let answered = statuses_of(&example).await.into_iter().map(|status| status.to_string());
        served.extend(answered.filter(of_handler).map(named));
        let listed =
            entries(&example.operation.fields["responses"]).map(|(status, _)| status.clone());
        described.extend(listed.filter(of_handler).map(named));
    }
    assert_same(&served, &described);
}

#[track_caller]
fn assert_same(served: &BTreeSet<String>, described: &BTreeSet<String>) {
    let (missing, extra) = (served - described, described - served);
    assert!(served == described, "not in api/openapi.json: {missing:#?}\nonly there: {extra:#?}");
}
