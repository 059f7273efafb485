//! The host in an address, and whether connections to it leave this machine.

use std::net::{IpAddr, Ipv6Addr};

/// The host of a `host:port`, brackets of an IPv6 address included.
pub fn host_of(address: &str) -> &str {
    address.rsplit_once(':').map_or(address, |(host, _)| host)
}

/// The IP address that a host stands for. `None` means that it is a name, or a link-local address with its interface.
///
/// RocketMQ writes IPv6 addresses with brackets and without. Java adds an interface to any of them, as in
/// `[fd00::5%eth0]`, but that means nothing on another machine. The system reads `0` as `0.0.0.0`.
pub fn ip_of(host: &str) -> Option<IpAddr> {
    let host = if host == "0" { "0.0.0.0" } else { host };
    let host = host.strip_circumfix('[', ']').unwrap_or(host);
    let Some((ip, _interface)) = host.split_once('%') else { return host.parse().ok() };
    ip.parse().ok().filter(|ip: &Ipv6Addr| !ip.is_unicast_link_local()).map(IpAddr::V6)
}

/// Whether only this machine can reach this host.
pub fn is_loopback(host: &str) -> bool {
    host == "localhost" || ip_of(host).is_some_and(|ip| ip.to_canonical().is_loopback())
}

/// Whether this host stands for all addresses of the machine. A server can listen there, but nobody can dial it.
pub fn is_every_address(host: &str) -> bool {
    ip_of(host).is_some_and(|ip| ip.to_canonical().is_unspecified())
}
