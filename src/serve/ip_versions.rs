//! Finds listeners that do not take the IP version over which clients come. Such a service starts and is routed, but
//! refuses their connections.

use std::net::{IpAddr, Ipv6Addr};
use std::time::Duration;

use tokio::net::lookup_host;
use tokio::time::timeout;

use crate::units::{host_of, port_of};

/// How long a name may take to be resolved.
const LOOKUP_PATIENCE: Duration = Duration::from_secs(3);

/// Which addresses of a name the clients of a port try.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ClientsTry {
    /// All of them, as Signpost's programs and curl do.
    All,
    /// Only one, which is IPv4 if the name has such an address. RocketMQ's Java programs do so.
    Ipv4First,
}

/// A warning if clients that dial `advertised` miss the listener of this option. There is none if a name does not resolve.
pub(crate) async fn mismatch(
    option: &str,
    listen: &str,
    advertised: &str,
    clients: ClientsTry,
) -> Option<String> {
    let (bound, dialled) = tokio::join!(resolve(listen), resolve(advertised));
    // A listener binds only the first address of a name.
    let bound = *bound?.first()?;
    let missing = missing_version(bound, &dialled?, clients)?;
    let (host, port) = (host_of(advertised), port_of(listen));
    Some(format!(
        "{option}: {bound} takes no {missing} connections, which clients make to {host}: listen on [::]:{port}"
    ))
}

async fn resolve(address: &str) -> Option<Vec<IpAddr>> {
    let found = timeout(LOOKUP_PATIENCE, lookup_host(address)).await.ok()?.ok()?;
    Some(found.map(|socket| socket.ip().to_canonical()).collect())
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
