//! One replica's HTTP API over a fake log, and a caller that checks every answer.

use std::sync::Arc;

use axum::body::{Body, to_bytes};
use axum::http::{HeaderMap, Request, header};
use serde_json::{Value, json};
use signpost_client::types::{Problem, headers};
use signpost_namesrv::config::NodeConfig;
use signpost_namesrv::fake_log::FakeLog;
use signpost_namesrv::http::{self, AdminToken, router};
use signpost_namesrv::service::NameService;

use crate::description;

pub(crate) const TOKEN: &str = "an-admin-token-for-tests";

/// The master that most tests register.
pub(crate) const BROKER: &str = "/v1/brokers/C/broker-a/0";

/// The credentials of [`TestApi::secured`]: name, role, and patterns of broker names.
const CREDENTIALS: [(&str, &str, &str); 4] = [
    ("reader", "reader", ""),
    ("broker", "broker", r#""C/broker-a""#),
    ("other", "broker", r#""C/broker-b""#),
    ("admin", "admin", ""),
];

pub(crate) fn token_of(credential: &str) -> String {
    format!("a-token-of-{credential}")
}

/// The SHA-256 of a text, in hexadecimal digits.
pub(crate) fn sha256(text: &str) -> String {
    hex::encode(ring::digest::digest(&ring::digest::SHA256, text.as_bytes()))
}

/// A replica that leads a bootstrapped cluster.
pub(crate) struct TestApi {
    pub(crate) log: Arc<FakeLog>,
    pub(crate) service: Arc<NameService>,
    pub(crate) router: http::HttpApi,
}

/// An answer, already checked for what every answer must carry.
#[derive(Debug)]
pub(crate) struct Reply {
    /// The method and URI of its request, so that each failed assertion names them.
    call: String,
    pub(crate) status: u16,
    pub(crate) headers: HeaderMap,
    pub(crate) text: String,
}

/// A request that has not been sent yet.
pub(crate) struct Ask<'d> {
    api: &'d TestApi,
    request: axum::http::request::Builder,
    body: Body,
    /// The body, if it was given as JSON.
    json: Option<String>,
}

impl TestApi {
    pub(crate) fn start() -> Self {
        Self::start_with(|_| ())
    }

    pub(crate) fn start_with(change: impl FnOnce(&mut NodeConfig)) -> Self {
        let (log, service) = FakeLog::lead(1, change);
        let token = AdminToken::new(TOKEN).expect("long enough");
        let router = router(Arc::clone(&service), token);
        Self { log, service, router }
    }

    /// A replica where master `broker-a` of cluster C is registered with these topics.
    pub(crate) async fn with_broker(topics: &[&str]) -> Self {
        let api = Self::start();
        api.register("broker-a", topics).await;
        api
    }

    /// A replica that is alone in its cluster, and knows a credential for each role. `broker-a` has topic `T`.
    pub(crate) async fn secured() -> Self {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let file = dir.path().join("secrets.key");
        std::fs::write(&file, format!("{}=", "A".repeat(43))).expect("written");
        let api = Self::start_with(|config| config.remoting.secrets_key_file = Some(file));
        api.log.set_status(|status| status.members.truncate(1));
        api.register("broker-a", &["T"]).await;
        api.operate("POST /v1/cluster/finish-upgrade").await;
        for (name, role, brokers) in CREDENTIALS {
            let path = format!("/v1/access/credentials/{name}");
            let credential = format!(r#"{{"role":"{role}","brokers":[{brokers}]}}"#);
            api.operate(&format!("PUT {path} {credential}")).await;
            let hash = sha256(&token_of(name));
            api.operate(&format!(r#"POST {path}/proofs {{"tokenSha256":"{hash}"}}"#)).await;
        }
        api
    }

    /// Like [`Self::secured`], but access control is enforced, also for reads.
    pub(crate) async fn enforced() -> Self {
        let api = Self::secured().await;
        api.operate(r#"PUT /v1/access/mode {"mode":"observe","anonymousReads":false}"#).await;
        api.operate(r#"PUT /v1/access/mode {"mode":"enforced"}"#).await;
        api
    }

    /// An operator makes a call, which succeeds.
    pub(crate) async fn operate(&self, request: &str) -> Reply {
        let reply = self.request(request).token().send().await;
        assert_eq!(reply.status, 200, "{request}: {reply:?}");
        reply
    }

    /// A request given as `METHOD URI JSON`. The JSON may be left out.
    pub(crate) fn request(&self, text: &str) -> Ask<'_> {
        let (method, rest) = text.split_once(' ').expect("a method");
        let (uri, json) = rest.split_once(' ').unwrap_or((rest, ""));
        let request = Request::builder().method(method).uri(uri);
        Ask { api: self, request, body: Body::empty(), json: None }.json(json)
    }

    pub(crate) async fn get(&self, uri: &str) -> Reply {
        self.request(&format!("GET {uri}")).send().await
    }

    /// A read whose caller waits this many milliseconds.
    pub(crate) async fn get_within(&self, ms: u64, uri: &str) -> Reply {
        let get = self.request(&format!("GET {uri}"));
        get.header(headers::DEADLINE_MS, &ms.to_string()).send().await
    }

    pub(crate) async fn put(&self, uri: &str, json: &str) -> Reply {
        self.request(&format!("PUT {uri} {json}")).send().await
    }

    /// The value of the metric with this name and these labels.
    pub(crate) async fn metric(&self, name: &str) -> String {
        let text = self.get("/metrics").await.text;
        let value = text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' '));
        value.unwrap_or_else(|| panic!("no {name} in\n{text}")).to_owned()
    }

    /// A heartbeat of the broker that [`TestApi::register`] has registered as `broker-a`.
    pub(crate) async fn heartbeat(&self, epoch: u64) -> Reply {
        let beat = format!(r#"POST {BROKER}/heartbeat {{"incarnation":7,"epoch":{epoch}}}"#);
        self.request(&beat).send().await
    }

    pub(crate) async fn delete(&self, uri: &str) -> Reply {
        self.request(&format!("DELETE {uri}")).send().await
    }

    /// Registers master `name` of cluster C with these topics, and returns its epoch.
    pub(crate) async fn register(&self, name: &str, topics: &[&str]) -> u64 {
        let topics: Value = topics.iter().map(|topic| (*topic, json!({}))).collect();
        let address = format!("{name}:10911");
        let json = json!({"incarnation": 7, "seq": 1, "address": address, "topics": topics});
        let reply = self.put(&format!("/v1/brokers/C/{name}/0"), &json.to_string()).await;
        assert_eq!(reply.status, 200, "{reply:?}");
        reply.json()["epoch"].as_u64().expect("an epoch")
    }
}

impl Ask<'_> {
    pub(crate) fn header(mut self, name: &str, value: &str) -> Self {
        self.request = self.request.header(name, value);
        self
    }

    pub(crate) fn token(self) -> Self {
        self.bearer(TOKEN)
    }

    pub(crate) fn bearer(self, token: &str) -> Self {
        self.header("authorization", &format!("Bearer {token}"))
    }

    /// Adds a JSON body, unless it is empty.
    pub(crate) fn json(self, json: &str) -> Self {
        if json.is_empty() {
            return self;
        }
        let (body, json) = (Body::from(json.to_owned()), Some(json.to_owned()));
        Self { body, json, ..self.header("content-type", "application/json") }
    }

    pub(crate) fn body(self, body: Body) -> Self {
        Self { body, json: None, ..self }
    }

    pub(crate) async fn send(self) -> Reply {
        let (head, ()) = self.request.body(()).expect("a well-formed request").into_parts();
        let call = format!("{} {}", head.method, head.uri);
        let request = Request::from_parts(head.clone(), self.body);
        let response = self.api.router.call(request).await;
        let (parts, body) = response.into_parts();
        let bytes = to_bytes(body, usize::MAX).await.expect("a body in memory");
        let text = match &*bytes {
            backup if backup.starts_with(b"SIGNPOST BACKUP") => String::new(),
            text => String::from_utf8(text.to_vec()).expect("UTF-8"),
        };
        let reply = Reply { call, status: parts.status.as_u16(), headers: parts.headers, text };
        reply.check();
        if let Err(why) = description::check(&head, self.json.as_deref(), &reply) {
            let Reply { call, status, headers, text } = reply;
            let answer = format!("{status} {headers:?} {text:.1000}");
            panic!("{call:.300} does not fit api/openapi.json: {why:.1000}\n{answer}");
        }
        reply
    }
}

impl Reply {
    /// Checks the headers that every answer must have, and the body of an error.
    fn check(&self) {
        for name in [headers::INDEX, headers::TERM, headers::NODE] {
            assert!(self.number(name).is_some(), "{name} is missing: {self:?}");
        }
        let consistency = self.header(headers::CONSISTENCY);
        std::assert_matches!(consistency, Some("linearizable" | "local"), "{self:?}");
        if self.status >= 400 && !self.call.contains("/readyz") {
            let json = self.header(header::CONTENT_TYPE.as_str());
            assert_eq!(json, Some(headers::PROBLEM_JSON), "{self:?}");
            let problem = self.problem();
            assert_eq!(problem.status, self.status, "{self:?}");
            assert!(problem.kind.starts_with("urn:signpost:problem:"), "{self:?}");
            assert!(!problem.title.is_empty() && !problem.detail.is_empty(), "{self:?}");
            assert!(problem.code.is_some(), "RocketMQ's code is missing: {self:?}");
            if self.status == 429 {
                assert!(self.number("retry-after").is_some(), "{self:?}");
            }
        }
    }

    pub(crate) fn json(&self) -> Value {
        serde_json::from_str(&self.text).unwrap_or_else(|error| panic!("{error}: {self:?}"))
    }

    pub(crate) fn problem(&self) -> Problem {
        serde_json::from_str(&self.text).unwrap_or_else(|error| panic!("{error}: {self:?}"))
    }

    #[track_caller]
    pub(crate) fn assert_refused(&self, status: u16, reason: &str) {
        assert_eq!((self.status, &*self.reason()), (status, reason), "{self:?}");
    }

    pub(crate) fn reason(&self) -> String {
        self.problem().reason.unwrap_or_default()
    }

    pub(crate) fn header(&self, name: &str) -> Option<&str> {
        self.headers.get(name).map(|value| value.to_str().expect("ASCII"))
    }

    pub(crate) fn number(&self, name: &str) -> Option<u64> {
        self.header(name).map(|value| value.parse().expect("a number"))
    }

    pub(crate) fn index(&self) -> u64 {
        self.number(headers::INDEX).expect("checked")
    }

    pub(crate) fn modified(&self) -> u64 {
        self.number(headers::MODIFIED).unwrap_or_else(|| panic!("no modified: {self:?}"))
    }
}
