//! Calls to one name server over RocketMQ's protocol. It may be a stock one, or a replica.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::OnceLock;
use std::time::Duration;

use signpost_options::parse_host_port;
use signpost_remoting::body::{BodyError, ClusterInfo, KvTable, TopicList, TopicRouteData};
use signpost_remoting::namesrv::PutKvConfigHeader;
use signpost_remoting::{Client, ClientOptions, DialTls, RemotingCommand, request, response};
use signpost_tls::{ServerCheck, TlsClient, TlsFiles, TlsKeys};
use tokio::time::Instant;

use super::compare::Side;
use super::kv::Entry;
use super::{StockAccess, excerpt};
use crate::cli::target::Target;
use crate::failure::Failure;
use crate::units;

/// The largest answer. The list of 200,000 topics with the longest names fits.
const ANSWER_BYTES_MAX: usize = 64 * 1024 * 1024;

/// One name server. Errors are sentences without its address.
pub(super) struct NameServer {
    pub(super) address: String,
    pub(super) side: Side,
    /// Its first failure in a comparison.
    pub(super) problem: OnceLock<String>,
    client: Client,
    timeout: Duration,
}

/// A client of name servers, in plain text or over TLS.
pub(super) fn client(tls: Option<TlsClient>) -> Client {
    let mut options = ClientOptions::default();
    options.connection.frame.max_frame_bytes = ANSWER_BYTES_MAX;
    Client::new(match tls {
        Some(tls) => options.with_tls(tls, DialTls::Always),
        None => options,
    })
}

/// The stock name servers that an option lists, each once.
pub(super) fn stock_servers(
    option: &str,
    given: &[String],
    access: StockAccess,
    target: &Target,
) -> Result<Vec<NameServer>, Failure> {
    let parse = |address: &String| {
        parse_address(address).ok_or_else(|| {
            let address = excerpt(address);
            Failure::usage(format!("--{option} {address}: expected host:port, such as old1:9876"))
        })
    };
    let addresses: BTreeSet<String> =
        units::listed(given).iter().map(parse).collect::<Result<_, _>>()?;
    if addresses.is_empty() {
        return Err(Failure::usage(format!("--{option} names no name server")));
    }
    let keys = access.stock_tls.then(|| TlsKeys::load(TlsFiles::default()));
    let keys = keys.transpose().map_err(Failure::usage)?;
    let client = client(keys.map(|keys| TlsClient::new(keys, ServerCheck::Nothing)));
    let server = |address| NameServer::new(address, Side::Stock, &client, target.timeout);
    Ok(addresses.into_iter().map(server).collect())
}

/// `host:port`. As in RocketMQ's programs, an IPv6 address needs no brackets.
fn parse_address(text: &str) -> Option<String> {
    match (units::ip_of(units::host_of(text)), units::port_of(text).parse()) {
        (Some(ip), Ok(port)) => Some(SocketAddr::new(ip, port).to_string()),
        _ => parse_host_port(text).ok(),
    }
}

impl NameServer {
    pub(super) fn new(address: String, side: Side, client: &Client, timeout: Duration) -> Self {
        Self { address, side, problem: OnceLock::new(), client: client.clone(), timeout }
    }

    /// Makes one of its calls, unless an earlier one has failed. Otherwise each topic would wait for a silent server.
    pub(super) async fn unless_failed<T, F>(&self, call: F) -> Option<T>
    where
        F: Future<Output = Result<T, String>>,
    {
        if self.problem.get().is_some() {
            return None;
        }
        call.await.map_err(|why| self.problem.get_or_init(|| why)).ok()
    }

    /// The socket address that a connection to this server reaches, if one can be made.
    pub(super) async fn peer(&self) -> Option<SocketAddr> {
        let connection = self.client.connection(&self.address, Instant::now() + self.timeout).await;
        connection.ok().map(|connection| connection.peer())
    }

    /// Its settings, as lines `name=value`.
    pub(super) async fn settings(&self) -> Result<String, String> {
        let answer = self.ask(request::GET_NAMESRV_CONFIG, &[]).await?;
        body(&answer, "its settings", |body| Ok(String::from_utf8_lossy(body).into_owned()))
    }

    pub(super) async fn brokers(&self) -> Result<ClusterInfo, String> {
        let answer = self.ask(request::GET_BROKER_CLUSTER_INFO, &[]).await?;
        body(&answer, "its brokers", ClusterInfo::from_json)
    }

    pub(super) async fn topics(&self) -> Result<Vec<Box<str>>, String> {
        let answer = self.ask(request::GET_ALL_TOPIC_LIST_FROM_NAMESERVER, &[]).await?;
        if answer.code != response::SUCCESS && answer.remark.as_deref() == Some("disable") {
            return Err("it does not list its topics: allow that by `mqadmin updateNamesrvConfig \
                        -k enableAllTopicList -v true`"
                .to_owned());
        }
        body(&answer, "its topics", TopicList::from_json).map(|list| list.topic_list)
    }

    /// `None` means that it has no route for this topic.
    pub(super) async fn route(&self, topic: &str) -> Result<Option<TopicRouteData>, String> {
        let answer = self.ask(request::GET_ROUTEINFO_BY_TOPIC, &[("topic", topic)]).await?;
        match answer.code {
            response::TOPIC_NOT_EXIST => Ok(None),
            _ => body(&answer, "a route", TopicRouteData::from_json).map(Some),
        }
    }

    /// The values of a KV namespace. One that does not exist is empty.
    pub(super) async fn kv(&self, namespace: &str) -> Result<BTreeMap<String, String>, String> {
        let answer =
            self.ask(request::GET_KVLIST_BY_NAMESPACE, &[("namespace", namespace)]).await?;
        if answer.code == response::QUERY_NOT_FOUND {
            return Ok(BTreeMap::new());
        }
        let values = body(&answer, "its KV configuration", KvTable::from_json)?.table;
        Ok(values.into_iter().map(|(key, value)| (key.into(), value.into())).collect())
    }

    pub(super) async fn put_kv(&self, (namespace, key, value): Entry<'_>) -> Result<(), Failure> {
        let (namespace, key) = (namespace.to_owned(), key.to_owned());
        let header = PutKvConfigHeader { namespace, key, value: Some(value.to_owned()) };
        let asked = RemotingCommand::request(request::PUT_KV_CONFIG).with_ext(header.to_ext());
        match self.client.invoke(&self.address, asked, self.timeout).await {
            Ok(answer) => body(&answer, "a write", |_| Ok(())).map_err(Failure::failed),
            Err(error) if error.is_definite() => Err(Failure::failed(error)),
            Err(error) => Err(Failure { code: crate::failure::UNKNOWN, ..Failure::failed(error) }),
        }
    }

    /// Sends a read, and retries it once. Among 100,000 reads, one may meet a closed connection or a full queue.
    async fn ask(&self, code: i32, fields: &[(&str, &str)]) -> Result<RemotingCommand, String> {
        let asked = RemotingCommand::request(code).with_ext(fields.iter().copied().collect());
        let attempt = || self.client.invoke(&self.address, asked.clone(), self.timeout);
        match attempt().await {
            Ok(answer) if answer.code != response::SYSTEM_BUSY => Ok(answer),
            _ => attempt().await.map_err(|error| format!("no answer: {}", error.cause())),
        }
    }
}

/// Reads the body of an answer that must be a success. `what` names the request in an error.
fn body<T>(
    answer: &RemotingCommand,
    what: &str,
    read: impl FnOnce(&[u8]) -> Result<T, BodyError>,
) -> Result<T, String> {
    if answer.code != response::SUCCESS {
        let remark = excerpt(answer.remark.as_deref().unwrap_or_default());
        return Err(format!("asked for {what}, it answers code {}: {remark}", answer.code));
    }
    read(&answer.body).map_err(|error| format!("asked for {what}: {}", excerpt(&error.to_string())))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_are_read_as_mqadmin_reads_them() {
        for spelling in ["[::1]:9876", "::1:9876", "0:0:0:0:0:0:0:1:9876"] {
            assert_eq!(parse_address(spelling).as_deref(), Some("[::1]:9876"));
        }
        assert_eq!(parse_address("old1:9876").as_deref(), Some("old1:9876"));
        assert_eq!(["old1", "::1", "[::1]:x"].map(parse_address), [None, None, None]);
    }
}
