//! Finds listeners that do not take the IP version over which clients come. Such a service starts and is routed, but
//! refuses their connections.

use std::net::{IpAddr, Ipv6Addr};

use futures_util::future::join_all;
use signpost_broker::BrokerConfig;

use crate::lookup;
use crate::units::{host_of, is_every_address, port_of};

/// Which addresses of a name the clients of a port try.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ClientsTry {
    /// All of them, as Signpost's programs and curl do.
    All,
    /// Only one, which is IPv4 if the name has such an address. RocketMQ's Java programs do so.
    Ipv4First,
}

/// A port of a service, and the address that its clients are told.
pub(crate) struct Listener {
    option: &'static str,
    listen: String,
    advertised: String,
    clients: ClientsTry,
}

impl Listener {
    pub(super) fn new(
        option: &'static str,
        listen: &str,
        advertised: &str,
        clients: ClientsTry,
    ) -> Self {
        Self { option, listen: listen.to_owned(), advertised: advertised.to_owned(), clients }
    }

    /// Says why clients would miss it. There is no warning if a name does not resolve.
    async fn warning(self) -> Option<String> {
        let (bound, dialled) = tokio::join!(resolve(&self.listen), resolve(&self.advertised));
        // A listener binds only the first address of a name.
        let bound = *bound?.first()?;
        let missing = missing_version(bound, &dialled?, self.clients)?;
        // A service that only this machine can reach must stay so.
        let better = match (bound.is_loopback(), bound.is_ipv4()) {
            (false, _) => "[::]",
            (true, true) => "[::1]",
            (true, false) => "127.0.0.1",
        };
        let (option, host, port) = (self.option, host_of(&self.advertised), port_of(&self.listen));
        Some(format!(
            "{option}: {bound} takes no {missing} connections, which clients make to {host}: listen on {better}:{port}"
        ))
    }
}

/// The listeners of a broker that their clients may miss.
pub(crate) fn of_broker(config: &BrokerConfig) -> Vec<Listener> {
    let advertised = config.advertise.as_ref().unwrap_or(&config.listen);
    let mut listeners =
        vec![Listener::new("listen", &config.listen, advertised, ClientsTry::Ipv4First)];
    let for_slaves = match (&config.ha_advertise, &config.ha_listen) {
        (Some(own), _) => Some(own),
        (None, Some(listen)) if is_every_address(host_of(listen)) => Some(advertised),
        // The port has the host of `listen`, or a specific one that may be advertised as it is.
        (None, _) => None,
    };
    if let (Some(advertised), Some(listen)) = (for_slaves, config.ha_listen_address()) {
        listeners.push(Listener::new("ha-listen", &listen, advertised, ClientsTry::All));
    }
    listeners
}

/// A warning for each listener that its clients would miss.
pub(crate) async fn warnings(listeners: Vec<Listener>) -> Vec<String> {
    join_all(listeners.into_iter().map(Listener::warning)).await.into_iter().flatten().collect()
}

/// Logs the [`warnings`].
pub(super) async fn warn(listeners: Vec<Listener>) {
    warnings(listeners).await.iter().for_each(|text| tracing::warn!("{text}"));
}

async fn resolve(address: &str) -> Option<Vec<IpAddr>> {
    let found = lookup::sockets_of(address).await.ok()?;
    Some(found.iter().map(|socket| socket.ip().to_canonical()).collect())
}

fn missing_version(bound: IpAddr, dialled: &[IpAddr], clients: ClientsTry) -> Option<&'static str> {
    let has_ipv4 = dialled.iter().any(IpAddr::is_ipv4);
    let is_ipv6_tried =
        dialled.iter().any(IpAddr::is_ipv6) && (clients == ClientsTry::All || !has_ipv4);
    match bound {
        IpAddr::V4(_) => (!has_ipv4).then_some("IPv6"),
        IpAddr::V6(Ipv6Addr::UNSPECIFIED) => None,
        IpAddr::V6(_) => (!is_ipv6_tried).then_some("IPv4"),
    }
}

#[cfg(test)]
mod tests {
    use super::ClientsTry::{All, Ipv4First};
    use super::*;

    #[tokio::test]
    async fn a_broker_is_warned_of_each_port_and_not_advised_to_leave_loopback() {
        for (line, expected) in [
            ("--listen [::]:1", &[][..]),
            ("--listen 0.0.0.0:1", &["listen: 0.0.0.0 takes no IPv6"]),
            ("--listen 127.0.0.1:1", &["listen on [::1]:1"]),
            ("--listen [::]:1 --ha-listen 0.0.0.0:2", &["ha-listen: 0.0.0.0 takes no IPv6"]),
            ("--listen [::]:1 --ha-listen 0.0.0.0:2 --ha-advertise 10.0.0.1:2", &[]),
        ] {
            let line = format!(
                "--namesrv n:1 --name a --data-dir d --replicate sync --advertise [::1]:1 {line}"
            );
            let said = warnings(of_broker(&crate::cli::fixtures::parse(&line))).await;
            let fits = said.iter().zip(expected).all(|(said, part)| said.contains(part));
            assert!(fits && said.len() == expected.len(), "{line}: {said:?}");
        }
    }

    #[test]
    fn a_listener_must_take_a_version_that_its_clients_try() {
        let ip = |text: &str| text.parse::<IpAddr>().expect("an address");
        for (bound, dialled, clients, missing) in [
            ("0.0.0.0", "10.0.0.1", Ipv4First, None),
            ("0.0.0.0", "fd00::1", All, Some("IPv6")),
            ("0.0.0.0", "fd00::1 10.0.0.1", Ipv4First, None),
            ("::", "10.0.0.1", Ipv4First, None),
            ("fd00::1", "fd00::1", Ipv4First, None),
            ("fd00::1", "10.0.0.1", All, Some("IPv4")),
            ("fd00::1", "fd00::1 10.0.0.1", All, None),
            ("fd00::1", "fd00::1 10.0.0.1", Ipv4First, Some("IPv4")),
        ] {
            let addresses = Vec::from_iter(dialled.split(' ').map(ip));
            assert_eq!(
                missing_version(ip(bound), &addresses, clients),
                missing,
                "{bound}: {dialled}"
            );
        }
    }
}
