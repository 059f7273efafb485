//! The console over plain HTTP, on a fake log. `tests/cluster/console` drives it with a browser.

mod actions;
mod guards;
mod pages;
mod roles;

use std::sync::Arc;

use axum::body::Body;
use axum::http::{HeaderMap, Request};
use axum::response::Response;
use http_body_util::BodyExt;
use serde_json::{Value, json};
use signpost_testkit::assert_contains;

use super::ConsoleAction::{DeleteTopic, Drain, EndDrain, PutTopic, ReleaseAlarm, Transfer};
use super::parts::url;
use super::{ConsoleAction, LOGIN, PATHS, Target};
use crate::access::token_hash;
use crate::alarms::NAME_IN_TWO_CLUSTERS;
use crate::fake_log::{FakeLog, master, registration, unregistration};
use crate::http::{AdminToken, HttpApi, router};
use crate::routes::command::{Register, RouteCommand};
use crate::service::{NameService, call_handler};

const TOKEN: &str = "an-admin-token-for-tests";
const HOST: &str = "127.0.0.1:8876";

/// A replica that leads. `broker-a` and `broker-b` have the topic `orders`, `broker-b` is drained, and an alarm is
/// raised. The credentials `reader` and `admin` have their names as their tokens.
struct ConsoleScene {
    log: Arc<FakeLog>,
    service: Arc<NameService>,
    http: HttpApi,
}

/// The names and values of a form's fields.
type Form<'a> = &'a [(&'a str, &'a str)];

/// The headers that a browser sends with each request.
#[derive(Clone)]
struct Browser(Vec<(&'static str, String)>);

#[derive(Debug)]
struct Served {
    status: u16,
    headers: HeaderMap,
    text: String,
}

impl ConsoleScene {
    async fn new() -> Self {
        let (log, service) = FakeLog::lead(1, |config| {
            config.remoting.console_hosts = vec!["Balancer.example".into()];
        });
        let http = router(Arc::clone(&service), AdminToken::new(TOKEN).expect("long enough"));
        let scene = Self { log, service, http };
        scene.log.apply(RouteCommand::SetClusterVersion(2));
        scene.register(registration("broker-a", 1, &["orders"]));
        scene.register(registration("broker-b", 1, &["orders"]));
        let drain = json!({"forMs": 3_600_000, "reason": "old disk"});
        scene.call("PUT /v1/drains/broker-b", drain).await;
        scene.service.alarms.raise(NAME_IN_TWO_CLUSTERS, "claimed twice".into());
        for name in ["reader", "admin"] {
            scene.call(&format!("PUT /v1/access/credentials/{name}"), json!({"role": name})).await;
            let call = format!("POST /v1/access/credentials/{name}/proofs");
            scene.call(&call, json!({"tokenSha256": hex::encode(token_hash(name))})).await;
        }
        scene
    }

    /// A follower with empty tables, and its leader with its log. Nothing is replicated between them.
    fn follower() -> (Self, Arc<FakeLog>, Arc<NameService>) {
        let [(leaders_log, leader), (log, service)] = [2, 1].map(|id| FakeLog::lead(id, |_| ()));
        log.begin_term(2, 2);
        // The new term has begun with an entry.
        leaders_log.append_blank();
        log.set_peer_of(2, call_handler(&leader));
        let http = router(Arc::clone(&service), AdminToken::new(TOKEN).expect("long enough"));
        (Self { log, service, http }, leaders_log, leader)
    }

    /// Registers a broker whose lease outlasts every test.
    fn register(&self, register: Register) {
        let lease_ttl_ms = 24 * 3_600_000;
        self.log.apply(RouteCommand::Register(Register { lease_ttl_ms, ..register }));
    }

    /// The operator makes a call of the API, which succeeds.
    async fn call(&self, call: &str, body: Value) -> Value {
        let operator = Browser::new().with("authorization", &format!("Bearer {TOKEN}"));
        let operator = operator.with("content-type", "application/json");
        let answer = self.send(&operator, call, &body.to_string()).await;
        assert_eq!(answer.status, 200, "{call}: {}", answer.text);
        serde_json::from_str(&answer.text).expect("JSON")
    }

    async fn set_mode(&self, mode: &str, anonymous_reads: bool) {
        let body = json!({"mode": mode, "anonymousReads": anonymous_reads, "force": true});
        self.call("PUT /v1/access/mode", body).await;
    }

    /// Sends `METHOD ADDRESS`, and does not wait for the body of the answer.
    async fn begin(&self, browser: &Browser, line: &str, body: &str) -> Response {
        let (method, address) = line.split_once(' ').expect("a method");
        let request = Request::builder().method(method).uri(address);
        let request =
            browser.0.iter().fold(request, |request, (name, value)| request.header(*name, value));
        self.http.call(request.body(Body::from(body.to_owned())).expect("well-formed")).await
    }

    async fn send(&self, browser: &Browser, line: &str, body: &str) -> Served {
        let (head, body) = self.begin(browser, line, body).await.into_parts();
        let bytes = body.collect().await.expect("a body").to_bytes();
        let text = String::from_utf8(bytes.to_vec()).expect("UTF-8");
        Served { status: head.status.as_u16(), headers: head.headers, text }
    }

    async fn get(&self, browser: &Browser, address: &str) -> Served {
        self.send(browser, &format!("GET {address}"), "").await
    }

    async fn post(&self, browser: &Browser, path: &str, fields: Form<'_>) -> Served {
        let form = form_urlencoded::Serializer::new(String::new()).extend_pairs(fields).finish();
        self.send(browser, &format!("POST {path}"), &form).await
    }

    async fn log_in(&self, token: &str) -> Browser {
        let answer = self.post(&Browser::new(), LOGIN, &[("token", token)]).await;
        let cookie = answer.header("set-cookie").split(';').next().expect("a cookie");
        Browser::new().with("cookie", &format!("other=1; {cookie}"))
    }

    async fn preview(&self, browser: &Browser, action: ConsoleAction, fields: Form<'_>) -> Served {
        self.get(browser, &url(action.path(), &[fields, &[("preview", "1")]].concat())).await
    }

    /// Presses the button of a preview.
    async fn confirm(&self, browser: &Browser, action: ConsoleAction, preview: &Served) -> Served {
        let fields = preview.hidden_fields();
        let fields: Vec<_> = fields.iter().map(|(name, value)| (&**name, &**value)).collect();
        self.post(browser, action.path(), &fields).await
    }

    /// Everything that an action could change.
    fn state(&self) -> (u64, Option<u64>, bool) {
        let is_raised = self.service.alarms.stands(NAME_IN_TWO_CLUSTERS);
        (self.log.last_index(), self.service.status().leader, is_raised)
    }
}

impl Browser {
    fn new() -> Self {
        let origin = format!("http://{HOST}");
        Self(vec![("accept", "text/html,*/*".into()), ("host", HOST.into()), ("origin", origin)])
    }

    /// A copy with another value of this header. An empty value removes the header.
    fn with(&self, name: &'static str, value: &str) -> Self {
        let others = self.0.iter().filter(|(other, _)| *other != name).cloned();
        Self(others.chain((!value.is_empty()).then(|| (name, value.to_owned()))).collect())
    }
}

impl Served {
    fn header(&self, name: &str) -> &str {
        self.headers.get(name).map_or("", |value| value.to_str().expect("ASCII"))
    }

    /// The text without its tags.
    fn words(&self) -> String {
        self.text.split('<').filter_map(|part| Some(part.split_once('>')?.1)).collect()
    }

    #[track_caller]
    fn says(&self, status: u16, expected: &[&str]) {
        let words = self.words();
        assert_eq!(self.status, status, "{words}");
        assert_contains(&words, expected);
    }

    /// The hidden fields of its last form that changes something.
    fn hidden_fields(&self) -> Vec<(String, String)> {
        let form = self.text.rsplit(r#"method="post""#).next().expect("a form");
        let field = |text: &str| {
            let parts: Vec<&str> = text.splitn(4, '"').collect();
            let value = parts[2].replace("&quot;", "\"").replace("&lt;", "<").replace("&gt;", ">");
            (parts[0].to_owned(), value.replace("&amp;", "&"))
        };
        form.split(r#"<input type="hidden" name=""#).skip(1).map(field).collect()
    }
}

/// All actions, with fields that succeed in a [`ConsoleScene`].
fn actions() -> impl Iterator<Item = (ConsoleAction, Form<'static>)> {
    PATHS.into_iter().filter_map(|(_, target, _)| {
        let Target::Action(action) = target else { return None };
        let fields: &[_] = match action {
            PutTopic => &[("topic", "new"), ("write", "4")],
            DeleteTopic => &[("topic", "orders")],
            Drain => &[("broker", "broker-a"), ("for", "2h"), ("reason", "a b"), ("force", "on")],
            EndDrain => &[("broker", "broker-b")],
            ReleaseAlarm => &[("kind", NAME_IN_TWO_CLUSTERS)],
            Transfer => &[("replica", "2")],
        };
        Some((action, fields))
    })
}

/// The paths of all pages that show something.
fn page_paths() -> impl Iterator<Item = &'static str> {
    PATHS.into_iter().filter(|(_, target, _)| matches!(target, Target::Page(_))).map(|row| row.0)
}
