//! [`Client`]: where routes come from, and how brokers are reached.

use std::sync::Arc;
use std::time::Duration;

use signpost_client::tls::TlsClient;
use signpost_client::types::Route;
use signpost_client::{ReadMode, RouteWatch, Secret, TlsDialer, WatchOptions};
use signpost_producer::{Producer, ProducerConfig};
use signpost_remoting::{ClientOptions, DialTls, Handler, SigningKey};
use smart_default::SmartDefault;
use tokio::time::timeout;

use crate::brokers::Brokers;
use crate::error::Error;
use crate::name_servers::NameServers;

/// A topic that any caller may ask for. Whether it exists does not matter.
const ANY_TOPIC: &str = "TBW102";
/// Requests that may wait on one connection. Each queue that is read has one.
const CALLS_MAX: usize = 65_536;

/// TLS, credentials and deadlines of a [`Client`].
#[derive(Debug, Clone, SmartDefault)]
pub struct Options {
    /// TLS to the name cluster or the name servers. `None` means plain text.
    pub name_tls: Option<TlsClient>,
    /// TLS to brokers. `None` means plain text.
    pub broker_tls: Option<TlsClient>,
    /// The token for the HTTP API of a name cluster.
    pub token: Option<Secret>,
    /// Signs all requests in RocketMQ's protocol: those to brokers, and to a `namesrvAddr`.
    pub signing_key: Option<Arc<SigningKey>>,
    /// How long one request may take. The timer restarts up to nine times if the connection has received 64 KiB meanwhile.
    #[default(Duration::from_secs(5))]
    pub timeout: Duration,
    /// How often routes are read anew from a `namesrvAddr`. The HTTP API tells changes at once.
    #[default(Duration::from_secs(10))]
    pub route_poll: Duration,
}

/// Where routes come from.
#[derive(Clone)]
pub(crate) enum Names {
    Cluster(signpost_client::Client),
    Servers(Arc<NameServers>),
}

/// The entry point to one RocketMQ installation. Clones are cheap. Each producer and consumer that it makes has its own
/// connections to brokers, and keeps working after the client is dropped. Make them inside a tokio runtime that outlives
/// them: their tasks run there.
#[derive(derive_more::Debug, Clone)]
#[debug("Client {{ .. }}")]
pub struct Client {
    pub(crate) names: Names,
    pub(crate) timeout: Duration,
    connections: ClientOptions,
    key: Option<Arc<SigningKey>>,
}

/// Connects with the default [`Options`]: see [`Client::connect`].
///
/// # Errors
/// As [`Client::connect`].
pub async fn connect(addresses: &str) -> Result<Client, Error> {
    Client::connect(addresses, Options::default()).await
}

impl Client {
    /// Connects to a name service, and checks that it answers. `addresses` are separated by `,` or `;`:
    ///
    /// - `http://ns1:8876,http://ns2:8876` or `https://…`: the HTTP API of a name cluster.
    /// - `ns1:9876;ns2:9876`: a `namesrvAddr`, of stock name servers or of a name cluster.
    ///
    /// # Errors
    /// An address cannot be read, or none of them answers.
    pub async fn connect(addresses: &str, options: Options) -> Result<Self, Error> {
        let Options { name_tls, broker_tls, token, signing_key: key, timeout, route_poll } =
            options;
        if timeout.is_zero() || route_poll.is_zero() {
            return Err(Error::Invalid("timeout and route_poll must be above zero".into()));
        }
        let timeout = timeout.min(signpost_client::DURATION_MAX);
        let addresses = addresses.split([',', ';']).map(str::trim).filter(|one| !one.is_empty());
        let addresses: Vec<String> = addresses.map(str::to_owned).collect();
        let urls = addresses.iter().filter(|address| address.contains("://")).count();
        let names = if addresses.is_empty() || (urls > 0 && urls < addresses.len()) {
            return Err(Error::Invalid(
                "expected either URLs of a name cluster, as http://ns1:8876,http://ns2:8876, or a \
                 namesrvAddr, as ns1:9876;ns2:9876"
                    .into(),
            ));
        } else if urls > 0 {
            let options = signpost_client::Options { call_timeout: timeout, ..Default::default() };
            let cluster = match name_tls.map(|tls| Arc::new(TlsDialer::new(tls))) {
                Some(dialer) => signpost_client::Client::with_dialer(addresses, options, dialer),
                None => signpost_client::Client::new(addresses, options),
            };
            let cluster = cluster.map_err(|error| Error::Invalid(error.to_string()))?;
            cluster.set_token(token);
            Names::Cluster(cluster)
        } else {
            let requests = Brokers::new(connections(name_tls), key.clone(), timeout);
            Names::Servers(Arc::new(NameServers::new(addresses, requests, route_poll)?))
        };
        let client = Self { names, timeout, connections: connections(broker_tls), key };
        client.route(ANY_TOPIC, ReadMode::AnyLocal).await?;
        Ok(client)
    }

    /// A client around the HTTP client of a name cluster, whose deadline it uses for brokers too. It sends nothing yet.
    #[must_use]
    pub fn of_cluster(
        names: signpost_client::Client,
        brokers: ClientOptions,
        signing_key: Option<Arc<SigningKey>>,
    ) -> Self {
        let timeout = names.call_timeout();
        Self { names: Names::Cluster(names), timeout, connections: brokers, key: signing_key }
    }

    /// A producer with the default configuration.
    ///
    /// # Errors
    /// As [`Client::producer_with`].
    pub fn producer(&self) -> Result<Producer, Error> {
        self.producer_with(ProducerConfig::default())
    }

    /// A producer. It connects and signs as this client does, whatever `config.brokers.dial` is.
    ///
    /// # Errors
    /// The configuration cannot work.
    pub fn producer_with(&self, mut config: ProducerConfig) -> Result<Producer, Error> {
        config.brokers.dial = Arc::clone(&self.connections.dial);
        if let Some(key) = self.key.clone() {
            config.hooks.rpc.push(key);
        }
        let routes = self.watch(config.watch.clone())?;
        Producer::with_routes(routes, config).map_err(|error| Error::Invalid(error.to_string()))
    }

    /// New connections to brokers. `handler` gets the requests that brokers send.
    pub(crate) fn brokers(&self, handler: Option<Arc<dyn Handler>>) -> Brokers {
        let mut options = self.connections.clone();
        options.connection.max_calls = CALLS_MAX;
        options.handler = handler.unwrap_or(options.handler);
        Brokers::new(options, self.key.clone(), self.timeout)
    }

    /// A new route watch, without any topics yet.
    pub(crate) fn watch(&self, options: WatchOptions) -> Result<RouteWatch, Error> {
        match &self.names {
            Names::Cluster(cluster) => Ok(cluster.watch(Vec::<String>::new(), options)?),
            Names::Servers(servers) => Ok(servers.watch()),
        }
    }

    /// Adds topics to a watch, and waits until it knows whether they exist.
    pub(crate) async fn add_to(&self, watch: &RouteWatch, topics: &[&str]) -> Result<(), Error> {
        for topic in topics {
            watch.add(topic)?;
        }
        let mut changes = watch.changes();
        let told = changes.wait_for(|all| topics.iter().all(|one| all.routes.contains_key(*one)));
        if timeout(self.timeout * 2, told).await.is_ok() {
            return Ok(());
        }
        // The watch only logs its errors, so a direct call finds out what is wrong.
        self.route(ANY_TOPIC, ReadMode::AnyLocal).await?;
        Err(Error::NoRoute(format!("the routes of {topics:?} did not arrive in time")))
    }

    /// The route of a topic. `None` means that it does not exist.
    pub(crate) async fn route(&self, topic: &str, mode: ReadMode) -> Result<Option<Route>, Error> {
        match &self.names {
            Names::Cluster(cluster) => Ok(cluster.route(topic, mode).await?.value),
            Names::Servers(servers) => servers.route(topic).await,
        }
    }
}

fn connections(tls: Option<TlsClient>) -> ClientOptions {
    match tls {
        Some(tls) => ClientOptions::default().with_tls(tls, DialTls::Always),
        None => ClientOptions::default(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn what_is_wrong_with_the_addresses_is_said() {
        for (given, said) in [
            (" ; ", "expected either"),
            ("http://a:8876;b:9876", "expected either"),
            ("ns1", "expected host:port"),
            ("ns1:port", "expected host:port"),
            ("tcp://a:1", "put http://"),
            ("https://a:1", "whose certificates"),
        ] {
            let error = connect(given).await.expect_err(given).to_string();
            assert!(error.contains(said), "{given}: {error}");
        }
    }
}
