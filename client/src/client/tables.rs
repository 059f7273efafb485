//! Routes, lists, topics and the KV configuration.

use std::collections::BTreeMap;
use std::time::Duration;

use hyper::Method;

use super::{CallResult, Client};
use crate::call::{Floor, Request};
use crate::types::headers::encode_name;
use crate::types::{
    BrokerList, ChangeTopic, ClusterList, Kv, KvNamespace, PutKv, PutTopic, Route, Routes,
    TopicChanged, TopicConfig, TopicList, TopicSettings, Written,
};

/// How fresh the answer to a read must be.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum ReadMode {
    /// It includes everything that was acknowledged before the call. This needs a quorum.
    #[default]
    Linearizable,
    /// What the replica knows, and not older than earlier answers to this client.
    Local,
    /// Like `Local`, and not older than this index, for example that of another client's write.
    AtLeast(u64),
    /// What the replica knows, even if it is older than earlier answers. For looking at a certain replica, and for outages
    /// in which only replicas that lag are left.
    AnyLocal,
}

impl ReadMode {
    /// A read of `path` in this mode. Reads are linearizable by default.
    pub(crate) fn request(self, path: impl Into<String>) -> Request {
        let (floor, history_bound) = match self {
            Self::Linearizable => return Request::read(path, Floor::Seen),
            Self::Local => (Floor::Sent(0), false),
            Self::AtLeast(index) => (Floor::Sent(index), true),
            Self::AnyLocal => (Floor::None, false),
        };
        Request { history_bound, ..Request::read(path, floor).query("consistency", "local") }
    }
}

impl Client {
    /// `GET /v1/routes/{topic}`. `None` means that the topic does not exist.
    pub async fn route(&self, topic: &str, mode: ReadMode) -> CallResult<Option<Route>> {
        self.json_or_absent(mode.request(format!("/v1/routes/{}", encode_name(topic)))).await
    }

    /// `GET /v1/routes?topics=…`: all at one index.
    pub async fn routes<'a, I: IntoIterator<Item = &'a str>>(
        &self,
        topics: I,
        mode: ReadMode,
    ) -> CallResult<Routes> {
        self.json(&routes_request(topics, mode)).await
    }

    /// Waits up to `wait` until one of the topics changes past `index`, then answers all of them.
    /// [`Client::watch`] does this for as long as it lives.
    pub async fn routes_after<'a, I: IntoIterator<Item = &'a str>>(
        &self,
        topics: I,
        index: u64,
        wait: Duration,
        mode: ReadMode,
    ) -> CallResult<Routes> {
        self.json(&waiting_request(topics, index, wait, mode)).await
    }

    /// `GET /v1/brokers`: live registrations.
    pub async fn brokers(&self, mode: ReadMode) -> CallResult<BrokerList> {
        self.json(&mode.request("/v1/brokers")).await
    }

    /// `GET /v1/clusters`: broker names by RocketMQ cluster.
    pub async fn clusters(&self, mode: ReadMode) -> CallResult<ClusterList> {
        self.json(&mode.request("/v1/clusters")).await
    }

    /// `GET /v1/topics`.
    pub async fn topics(&self, mode: ReadMode) -> CallResult<TopicList> {
        self.json(&mode.request("/v1/topics")).await
    }

    /// `PUT /v1/topics/{topic}`: creates or changes it on all of these brokers.
    ///
    /// # Errors
    /// 404: a broker that does not exist.
    pub async fn put_topic(
        &self,
        topic: &str,
        brokers: BTreeMap<String, TopicConfig>,
    ) -> CallResult<Written> {
        let request = Request::write(Method::PUT, topic_path(topic));
        self.json(&request.body(&PutTopic { brokers })).await
    }

    /// `PUT /v1/topics/{topic}`: creates or changes it on all of these brokers. Settings that are None stay as they are.
    /// The answer names the brokers that have not made the change yet.
    ///
    /// # Errors
    /// 404: a broker that does not exist.
    pub async fn change_topic(
        &self,
        topic: &str,
        brokers: BTreeMap<String, TopicSettings>,
    ) -> CallResult<TopicChanged> {
        let request = Request::write(Method::PUT, topic_path(topic));
        self.json(&request.body(&ChangeTopic { brokers })).await
    }

    /// `DELETE /v1/topics/{topic}`: deletes it everywhere. The answer names the brokers that have not deleted it
    /// yet.
    ///
    /// # Errors
    /// 400: a system topic.
    pub async fn remove_topic(&self, topic: &str) -> CallResult<TopicChanged> {
        self.json(&Request::write(Method::DELETE, topic_path(topic))).await
    }

    /// `DELETE /v1/topics/{topic}`: deletes it everywhere.
    pub async fn delete_topic(&self, topic: &str) -> CallResult<Written> {
        self.json(&Request::write(Method::DELETE, topic_path(topic))).await
    }

    /// `GET /v1/kv/{namespace}/{key}`. `None` means that it does not exist.
    pub async fn kv(&self, namespace: &str, key: &str, mode: ReadMode) -> CallResult<Option<Kv>> {
        self.json_or_absent(mode.request(kv_path(namespace, key))).await
    }

    /// `GET /v1/kv/{namespace}`. `None` means that it does not exist.
    pub async fn kv_namespace(
        &self,
        namespace: &str,
        mode: ReadMode,
    ) -> CallResult<Option<KvNamespace>> {
        self.json_or_absent(mode.request(format!("/v1/kv/{}", encode_name(namespace)))).await
    }

    /// Like a linearizable [`Self::kv_namespace`], but values that do not contain `text` may be left out. A replica of the
    /// first release refuses that filter, and is asked for all values.
    pub async fn kv_containing(
        &self,
        namespace: &str,
        text: &str,
    ) -> CallResult<Option<KvNamespace>> {
        let request = ReadMode::Linearizable.request(format!("/v1/kv/{}", encode_name(namespace)));
        match self.json_or_absent(request.clone().query("containing", text)).await {
            Err(error) if error.status() == Some(400) => self.json_or_absent(request).await,
            answer => answer,
        }
    }

    /// `PUT /v1/kv/{namespace}/{key}`, if its `modified` is `if_index` (0: it must not exist).
    ///
    /// # Errors
    /// 412: `if_index` does not match.
    pub async fn put_kv(
        &self,
        namespace: &str,
        key: &str,
        value: &str,
        if_index: Option<u64>,
    ) -> CallResult<Written> {
        let request = kv_write(Method::PUT, namespace, key, if_index);
        self.json(&request.body(&PutKv { value: value.to_owned() })).await
    }

    /// `DELETE /v1/kv/{namespace}/{key}`, if its `modified` is `if_index`.
    ///
    /// # Errors
    /// 412: `if_index` does not match.
    pub async fn delete_kv(
        &self,
        namespace: &str,
        key: &str,
        if_index: Option<u64>,
    ) -> CallResult<Written> {
        self.json(&kv_write(Method::DELETE, namespace, key, if_index)).await
    }
}

fn routes_request<'a>(topics: impl IntoIterator<Item = &'a str>, mode: ReadMode) -> Request {
    let topics: Vec<String> = topics.into_iter().map(encode_name).collect();
    let mut request = mode.request("/v1/routes");
    request.query.push(format!("topics={}", topics.join(",")));
    request
}

pub(crate) fn waiting_request<'a>(
    topics: impl IntoIterator<Item = &'a str>,
    index: u64,
    wait: Duration,
    mode: ReadMode,
) -> Request {
    let wait = wait.min(crate::DURATION_MAX);
    let request = routes_request(topics, mode)
        .query("index", index)
        .query("wait", format_args!("{}ms", wait.as_millis()));
    Request { wait, history_bound: true, ..request }
}

fn topic_path(topic: &str) -> String {
    format!("/v1/topics/{}", encode_name(topic))
}

fn kv_path(namespace: &str, key: &str) -> String {
    format!("/v1/kv/{}/{}", encode_name(namespace), encode_name(key))
}

fn kv_write(method: Method, namespace: &str, key: &str, if_index: Option<u64>) -> Request {
    let request = Request::write(method, kv_path(namespace, key)).optional("if_index", if_index);
    Request { history_bound: if_index.is_some(), ..request }
}
