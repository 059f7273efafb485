//! Brokers that speak as stock ones do.

use std::net::SocketAddr;
use std::time::Duration;

use signpost_remoting::client::{Cause, InvokeError};
use signpost_remoting::{Client, RemotingCommand, response};
use signpost_testkit::stock_broker::Stock;
use signpost_testkit::wait::{PATIENCE, until};
use tokio::net::TcpListener;
use tokio::time::Instant;

use super::brokers::CLUSTER;
use super::calls::client;
use super::cluster::Cluster;

/// How long after its end a broker must be gone from every replica that is up. The goal is 1.5 s; the rest allows for a
/// busy machine.
pub(crate) const GONE_WITHIN: Duration = Duration::from_secs(5);

/// A broker's process: it listens at its address, and has a connection to each of its name servers. It has
/// two topics: one of its own name, and `shared`.
pub(crate) struct ScriptedBroker {
    pub(crate) name: String,
    /// The address that it registers.
    pub(crate) address: String,
    name_servers: Vec<SocketAddr>,
    /// The lease ttl that it asks for. `None` means the replicas' default.
    pub(crate) lease: Option<Duration>,
    /// `None` in a further connection of the same process, which does not listen.
    port: Option<TcpListener>,
    client: Client,
}

impl ScriptedBroker {
    /// A broker that listens on a port of this machine, and has not registered yet.
    pub(crate) async fn start(name: &str, name_servers: &[SocketAddr]) -> Self {
        Self::start_at(name, ([127, 0, 0, 1], 0).into(), "127.0.0.1", name_servers).await
    }

    /// A broker that has registered as a master, and is in the routes of all replicas that are up.
    pub(crate) async fn routed(cluster: &Cluster, name: &str, name_servers: &[SocketAddr]) -> Self {
        let broker = Self::start(name, name_servers).await;
        broker.register(0).await;
        cluster.until_routed(name, true).await;
        broker
    }

    /// A broker that listens at `at`, and registers that port with `host`, which may be a name that no replica resolves.
    pub(crate) async fn start_at(
        name: &str,
        at: SocketAddr,
        host: &str,
        name_servers: &[SocketAddr],
    ) -> Self {
        let port = TcpListener::bind(at).await.expect("its port is free");
        let address = format!("{host}:{}", port.local_addr().expect("it is bound").port());
        Self { port: Some(port), ..Self::new(name, address, name_servers) }
    }

    fn new(name: &str, address: String, name_servers: &[SocketAddr]) -> Self {
        let (name, name_servers) = (name.to_owned(), name_servers.to_vec());
        Self { name, address, name_servers, lease: None, port: None, client: client() }
    }

    /// A further connection of the same process, which can be closed by itself.
    pub(crate) fn connection_to(&self, name_server: SocketAddr) -> Self {
        Self::new(&self.name, self.address.clone(), &[name_server])
    }

    /// Registers under this id with all of its name servers.
    pub(crate) async fn register(&self, id: u64) {
        self.tell(self.described(id).registration()).await;
    }

    /// How it describes itself under this id.
    pub(crate) fn described(&self, id: u64) -> Stock {
        // Two topics: a first registration of one alone is refused.
        let mut stock = Stock::new(&self.name, &[&self.name, "shared"]);
        stock.header.cluster_name = CLUSTER.into();
        stock.header.heartbeat_timeout_ms = self.lease.map(|lease| lease.as_millis() as i64);
        stock.at(&self.address).with_id(id)
    }

    /// Unregisters this id at all of its name servers.
    pub(crate) async fn unregister(&self, id: u64) {
        self.tell(self.described(id).unregistration()).await;
    }

    /// Ends it, as kill -9 does: its host refuses connections and closes those that there are.
    pub(crate) fn kill(self) {
        drop(self.port);
        self.client.close();
    }

    /// Kills it, and waits until no replica that is up routes it, which must take less than [`GONE_WITHIN`].
    pub(crate) async fn kill_until_gone(self, cluster: &Cluster) {
        let (name, killed) = (self.name.clone(), Instant::now());
        self.kill();
        cluster.until_gone(&name, killed, GONE_WITHIN).await;
    }

    /// Sends the command to each of its name servers that accepts a connection. Each answer must be a success.
    async fn tell(&self, command: RemotingCommand) {
        let mut answered = 0;
        for server in &self.name_servers {
            // If the connection was closed, the command is sent again on a new one.
            let (what, server) = (format!("an answer to {}", self.name), server.to_string());
            let answer = until(&what, || async {
                match self.client.invoke(&server, command.clone(), PATIENCE).await {
                    Ok(answer) => Ok(Some(answer)),
                    Err(InvokeError::NotSent(Cause::Connect(_))) => Ok(None),
                    Err(error) => Err(error),
                }
            });
            if let Some(answer) = answer.await {
                answered += 1;
                let answer = (answer.code, answer.remark);
                assert_eq!(answer, (response::SUCCESS, None), "{}", self.name);
            }
        }
        assert!(answered > 0, "{}: no name server is there", self.name);
    }
}
