//! How replicas call brokers: over TLS with those that speak it.

use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};

use signpost_raft::network::{Network, Tcp};
use signpost_remoting::client::{Dial, Stream};
use signpost_remoting::{Client, ClientOptions, DialTls};
use signpost_tls::{ServerCheck, TlsClient, TlsKeys};

use super::Liveness;
use crate::service::NameService;

impl Liveness {
    /// A client that calls brokers over the network on which they are dialled.
    pub(crate) fn client(&self) -> Client {
        let network = Arc::clone(&self.network);
        let dial: Dial = Arc::new(move |address| {
            let network = network.get().cloned().unwrap_or_else(|| Arc::new(Tcp));
            Box::pin(async move {
                let peer: SocketAddr = address.parse().map_err(std::io::Error::other)?;
                let stream = network.dial(&address).await?;
                Ok((Box::new(stream) as Box<dyn Stream>, peer))
            })
        });
        Client::new(self.over_tls(ClientOptions { dial, ..ClientOptions::default() }))
    }

    /// These options, for a client that speaks TLS with brokers that do, as soon as this replica has keys.
    pub(crate) fn over_tls(&self, options: ClientOptions) -> ClientOptions {
        let (keys, plain) = (Arc::clone(&self.tls_keys), Arc::clone(&options.dial));
        let encrypted: OnceLock<Dial> = OnceLock::new();
        let dial: Dial = Arc::new(move |address| match keys.get() {
            None => plain(address),
            Some(keys) => encrypted.get_or_init(|| with_keys(&plain, keys))(address),
        });
        ClientOptions { dial, ..options }
    }
}

/// Adds TLS to `plain`. Any server certificate is accepted, because brokers have self-signed ones by default.
fn with_keys(plain: &Dial, keys: &TlsKeys) -> Dial {
    let options = ClientOptions { dial: Arc::clone(plain), ..ClientOptions::default() };
    let tls = TlsClient::new(keys.clone(), ServerCheck::Nothing);
    options.with_tls(tls, DialTls::WhereServed).dial
}

impl NameService {
    /// Calls brokers over TLS if they speak it, and shows this certificate to those that ask. It can be set only once.
    pub fn call_brokers_with(&self, keys: TlsKeys) {
        self.liveness.tls_keys.set(keys).ok();
    }

    /// Dials brokers over this network instead of TCP, to find out whether they live. Simulations need this. It can be
    /// set only once.
    pub fn dial_brokers_over(&self, network: Arc<dyn Network>) {
        self.liveness.network.set(network).ok();
    }
}

#[cfg(test)]
mod tests {
    use signpost_remoting::server::SecuredListener;
    use signpost_remoting::{
        Connection, RemotingCommand, Reply, ServerLimits, request, response, serve,
    };
    use signpost_testkit::certificates::TestAuthority;
    use signpost_testkit::wait::PATIENCE;
    use signpost_tls::PortSecurity;
    use tokio_util::sync::CancellationToken;

    use super::*;
    use crate::config::NodeConfig;

    /// Starts a broker that answers with the names in the caller's certificate.
    async fn listen(security: PortSecurity) -> String {
        let (listener, address) = signpost_testkit::listen().await;
        let listener = SecuredListener::new(listener, security);
        let (limits, never) = (ServerLimits::default(), CancellationToken::new());
        let answer = |connection: &Connection, _: RemotingCommand| {
            let names = connection.tls().names().join(" ");
            Reply::Now(RemotingCommand::response(response::SUCCESS).with_body(names))
        };
        tokio::spawn(serve(listener, Arc::new(answer), limits, never));
        address
    }

    async fn call(liveness: &Liveness, address: &str) -> (i32, String) {
        let command = RemotingCommand::request(request::DELETE_TOPIC_IN_BROKER);
        let answer = liveness.client().invoke(address, command, PATIENCE).await;
        let answer = answer.expect("an answer");
        (answer.code, String::from_utf8(answer.body.to_vec()).expect("text"))
    }

    #[tokio::test]
    async fn brokers_are_called_over_tls_if_they_speak_it_and_this_replica_has_keys() {
        let (authority, liveness) =
            (TestAuthority::new(), Liveness::new(&NodeConfig::new(1, "test").remoting));
        let encrypted = listen(PortSecurity::TlsOnly(authority.keys(&["broker.example"]))).await;
        let plain = listen(PortSecurity::Plain).await;
        let (refused, _) = call(&liveness, &encrypted).await;
        assert_eq!(refused, response::NO_PERMISSION, "it has no keys yet");
        assert_eq!(call(&liveness, &plain).await, (response::SUCCESS, String::new()));
        liveness.tls_keys.set(authority.keys(&["ns1.example"])).expect("the first keys");
        let own_name = (response::SUCCESS, "ns1.example".to_owned());
        assert_eq!(call(&liveness, &encrypted).await, own_name);
        assert_eq!(call(&liveness, &plain).await, (response::SUCCESS, String::new()));
    }
}
