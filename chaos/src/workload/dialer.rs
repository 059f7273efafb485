//! How the clients of a run connect to replicas, and which token they show there.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use signpost_client::types::ClusterStatus;
use signpost_client::{BoxedStream, Client, Dial, Options, Secret, TcpDialer};
use signpost_local::http::{Caller, Connect, read_status};

/// Connects to replicas. By default it speaks plain text and has no token, as a run's own cluster needs it.
#[derive(Clone)]
pub struct ReplicaDialer {
    dial: Arc<dyn Dial>,
    token: Option<Secret>,
    /// The `host:port` that each address was resolved from. A certificate is checked against that host.
    hosts: BTreeMap<String, String>,
}

impl Default for ReplicaDialer {
    fn default() -> Self {
        Self::new(Arc::new(TcpDialer), None)
    }
}

impl ReplicaDialer {
    /// Connects by `dial`, and shows this token with all calls.
    #[must_use]
    pub fn new(dial: Arc<dyn Dial>, token: Option<Secret>) -> Self {
        Self { dial, token, hosts: BTreeMap::new() }
    }

    /// How the URLs of replicas begin.
    pub(crate) fn scheme(&self) -> &'static str {
        if self.dial.is_encrypted() { "https://" } else { "http://" }
    }

    /// From now on this address is dialled by its `host:port`.
    pub(crate) fn add_host(&mut self, address: SocketAddr, host: &str) {
        self.hosts.insert(address.to_string(), host.to_owned());
    }

    /// A caller that asks one replica at a time.
    pub(crate) fn caller(&self) -> Caller<Self> {
        Caller::new(self.clone()).with_token(self.token.clone())
    }

    /// Asks a replica for its status, over a connection of its own.
    pub(crate) async fn status(
        &self,
        address: SocketAddr,
        within: Duration,
    ) -> Result<ClusterStatus, String> {
        read_status(&self.caller().get(address, "/v1/cluster", within).await?)
    }

    /// A client of all hosts that were added.
    pub(crate) fn client(&self) -> Result<Client, String> {
        let client =
            Client::with_dialer(self.hosts.values(), Options::default(), self.dial.clone());
        let client = client.map_err(|error| error.to_string())?;
        client.set_token(self.token.clone());
        Ok(client)
    }
}

impl Connect for ReplicaDialer {
    type Stream = BoxedStream;

    async fn connect(&self, address: &str) -> io::Result<BoxedStream> {
        self.dial.dial(self.hosts.get(address).map_or(address, String::as_str)).await
    }
}
