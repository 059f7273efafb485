//! A name service that answers as a test tells it to, and remembers what it was asked.

use std::collections::BTreeMap;
use std::sync::Arc;

use axum::body::Bytes;
use axum::extract::State;
use axum::http::{Method, StatusCode, Uri};
use axum::response::{IntoResponse, Response};
use parking_lot::Mutex;
use signpost_client::types::headers::encode_name;
use signpost_client::types::{Patch, Registration, TopicConfig};
use signpost_testkit::wait::until_true;
use tokio::net::TcpListener;
use tokio_util::task::AbortOnDropHandle;

/// What was asked of the name service.
#[derive(Clone, Default)]
pub struct Asked {
    pub registrations: Vec<Registration>,
    pub heartbeats: usize,
    pub patches: Vec<Patch>,
    pub unregisters: Vec<String>,
    /// Answer heartbeats with 409, as when another process has registered.
    pub is_superseded: bool,
    /// Answer registrations and patches with 504, as without a quorum.
    pub is_read_only: bool,
    /// The ttl of the leases that are granted. `None` means 400 ms.
    pub lease_ttl_ms: Option<u64>,
    /// How many reads of keys there were.
    pub key_reads: usize,
    /// Answer reads of keys with 503.
    pub fails_key_reads: bool,
    /// How many reads of keys have failed since the first registration.
    pub failed_key_reads: usize,
    /// This many of the next patches are acknowledged, but the topics in them are ignored.
    pub ignored_patches: usize,
    /// The identity was held under this incarnation; lower ones are refused.
    pub highest_incarnation: u64,
    /// Route bodies by topic. They stand above what brokers have registered.
    pub routes: BTreeMap<String, String>,
    /// The broker's topics, as it has registered and patched them.
    pub registered: BTreeMap<String, TopicConfig>,
}

impl Asked {
    /// The route of the topic that this segment of a path means.
    fn route(&self, segment: &str) -> Option<String> {
        if let Some(route) = self.routes.get(segment) {
            return Some(route.clone());
        }
        let (_, queues) =
            self.registered.iter().find(|(topic, _)| encode_name(topic) == segment)?;
        let TopicConfig { read_queue_nums: read, write_queue_nums: write, perm, .. } = queues;
        Some(format!(
            r#"{{"queueDatas":[{{"brokerName":"broker-a","perm":{perm},"readQueueNums":{read},"writeQueueNums":{write}}}]}}"#
        ))
    }
}

pub struct Names {
    pub url: String,
    pub asked: Arc<Mutex<Asked>>,
    _task: AbortOnDropHandle<()>,
}

impl Names {
    pub async fn start() -> Self {
        Self::start_on(signpost_testkit::listen().await.0)
    }

    pub fn start_on(listener: TcpListener) -> Self {
        let url = format!("http://{}", listener.local_addr().unwrap());
        let asked = Arc::new(Mutex::new(Asked::default()));
        let app = axum::Router::new().fallback(answer).with_state(asked.clone());
        let task = tokio::spawn(async move { axum::serve(listener, app).await.unwrap() });
        Self { url, asked, _task: AbortOnDropHandle::new(task) }
    }

    /// Answers with this route when it is asked for the topic.
    pub fn set_route(&self, topic: &str, route: &str) {
        self.asked.lock().routes.insert(topic.to_owned(), route.to_owned());
    }

    /// Waits until there were exactly this many registrations.
    pub async fn until_registered(&self, times: usize) {
        self.until("registered", |asked| asked.registrations.len() == times).await;
    }

    /// Waits until what was asked is as wanted.
    pub async fn until(&self, what: &str, wanted: impl Fn(&Asked) -> bool) {
        until_true(what, || wanted(&self.asked.lock())).await;
    }
}

async fn answer(asked: State<Arc<Mutex<Asked>>>, verb: Method, uri: Uri, body: Bytes) -> Response {
    let mut asked = asked.lock();
    let epoch = 7 + asked.registrations.len();
    let ttl = asked.lease_ttl_ms.unwrap_or(400);
    asked.key_reads += usize::from(uri.path().starts_with("/v1/kv/"));
    let problem = |status: u16, reason| {
        (status, format!(r#"{{"title":"no","status":{status},"reason":"{reason}"}}"#))
    };
    let (status, text) = match (verb.as_str(), uri.path()) {
        ("PUT" | "PATCH", _) if asked.is_read_only => problem(504, "unavailable"),
        ("PUT", _) => {
            let registration: Registration = serde_json::from_slice(&body).unwrap();
            let highest = asked.highest_incarnation;
            if registration.incarnation.unwrap_or(0) < highest {
                let text = format!(
                    r#"{{"title":"no","status":409,"reason":"superseded","highestIncarnation":{highest},"highestSeq":3}}"#
                );
                (409, text)
            } else {
                asked.registered = registration.topics.clone();
                asked.registrations.push(registration);
                (200, format!(r#"{{"epoch":{epoch},"index":{epoch},"leaseTtlMs":{ttl}}}"#))
            }
        }
        // As a replica of the first release answers.
        ("POST", path) if path.ends_with("/presence") => (404, "{}".to_owned()),
        ("POST", _) if asked.is_superseded => problem(409, "superseded"),
        ("POST", _) => {
            asked.heartbeats += 1;
            (200, format!(r#"{{"epoch":{},"leaseTtlMs":{ttl}}}"#, epoch - 1))
        }
        ("PATCH", _) => {
            let patch: Patch = serde_json::from_slice(&body).unwrap();
            let is_ignored = asked.ignored_patches > 0;
            asked.ignored_patches = asked.ignored_patches.saturating_sub(1);
            let topics = if is_ignored { BTreeMap::new() } else { patch.topics.clone() };
            for (topic, queues) in topics {
                match queues {
                    Some(queues) => asked.registered.insert(topic, queues),
                    None => asked.registered.remove(&topic),
                };
            }
            asked.patches.push(patch);
            (200, format!(r#"{{"epoch":{},"index":20}}"#, epoch - 1))
        }
        ("DELETE", _) => {
            asked.unregisters.push(uri.to_string());
            (200, r#"{"index":30}"#.to_owned())
        }
        (_, path) if asked.fails_key_reads && path.starts_with("/v1/kv/") => {
            asked.failed_key_reads += usize::from(!asked.registrations.is_empty());
            problem(503, "unavailable")
        }
        (_, path) => match asked.route(path.rsplit('/').next().unwrap()) {
            Some(route) => (200, route),
            None => (404, r#"{"title":"no such topic","status":404,"code":17}"#.to_owned()),
        },
    };
    let headers = [("Signpost-Index", "40"), ("content-type", "application/json")];
    (StatusCode::from_u16(status).unwrap(), headers, text).into_response()
}
