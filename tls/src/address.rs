//! The host in an address, and whether connections to it leave this machine.

use std::net::IpAddr;

/// The host of a `host:port`, brackets of an IPv6 address included.
pub fn host_of(address: &str) -> &str {
    address.rsplit_once(':').map_or(address, |(host, _)| host)
}

/// Whether only this machine can reach this host.
pub fn is_loopback(host: &str) -> bool {
    let bare = host.trim_start_matches('[').trim_end_matches(']');
    host == "localhost" || bare.parse::<IpAddr>().is_ok_and(|address| address.is_loopback())
}
