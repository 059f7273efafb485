//! [`Network`]: a range of IP addresses, written as CIDR.

use std::net::IpAddr;
use std::str::FromStr;

use derive_more::Display;
use ipnet::IpNet;

/// A range of IP addresses such as `10.0.0.0/8` or `fd00::/8`, or a single address.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Display)]
pub struct Network(IpNet);

impl Network {
    /// The lowest address of the range.
    pub fn first(&self) -> IpAddr {
        self.0.addr()
    }

    /// How many leading bits all of its addresses share. The smaller the network, the more there are.
    pub fn prefix(&self) -> u8 {
        self.0.prefix_len()
    }

    /// Whether this address is in the range. IPv4 addresses may have the form `::ffff:10.0.0.1`, which sockets that
    /// listen on `[::]` give them.
    pub fn contains(&self, address: IpAddr) -> bool {
        self.0.contains(&address.to_canonical())
    }
}

impl FromStr for Network {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        const EXPECTED: &str =
            "expected a network such as 10.0.0.0/8 or fd00::/8, or an IP address";
        let (address, prefix) = text.trim().split_once('/').unzip();
        let first: IpAddr = address.unwrap_or(text.trim()).parse().map_err(|_| EXPECTED)?;
        if first != first.to_canonical() {
            return Err(format!("expected the IPv4 form of {first}: {}", first.to_canonical()));
        }
        let bits = if first.is_ipv4() { 32 } else { 128 };
        let prefix = prefix.map_or(Ok(bits), str::parse).ok();
        let network = prefix.and_then(|prefix| IpNet::new(first, prefix).ok());
        let network =
            network.ok_or_else(|| format!("expected a length of 0 to {bits} after the /"))?.trunc();
        if network.addr() != first {
            return Err(format!("expected {network}: {text} is an address within that network"));
        }
        Ok(Self(network))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn network(text: &str) -> Network {
        text.parse().unwrap_or_else(|error| panic!("{text}: {error}"))
    }

    #[test]
    fn a_network_holds_the_addresses_that_share_its_leading_bits() {
        for (of, inside, outside) in [
            ("10.0.0.0/8", "10.255.0.1", "11.0.0.1"),
            ("10.1.2.128/25", "10.1.2.255", "10.1.2.127"),
            ("192.0.2.7", "192.0.2.7", "192.0.2.6"),
            ("10.0.0.0/8", "::ffff:10.0.0.1", "::10.0.0.1"),
            ("fd00::/8", "fdff::1", "fe00::1"),
            ("::1/128", "::1", "::2"),
            ("0.0.0.0/0", "255.255.255.255", "::1"),
            ("::/0", "ffff::", "127.0.0.1"),
        ] {
            let of = network(of);
            assert!(of.contains(inside.parse().unwrap()), "{inside} in {of}");
            assert!(!of.contains(outside.parse().unwrap()), "{outside} in {of}");
        }
    }

    #[test]
    fn what_is_no_network_is_refused_with_what_to_write() {
        for (text, said) in [
            ("", "10.0.0.0/8"),
            ("proxy.example", "10.0.0.0/8"),
            ("10.0.0.0/33", "0 to 32"),
            ("fd00::/129", "0 to 128"),
            ("10.0.0.0/", "0 to 32"),
            ("10.0.0.0/-1", "0 to 32"),
            ("::ffff:10.0.0.1", "IPv4 form of ::ffff:10.0.0.1: 10.0.0.1"),
            ("10.1.2.3/8", "expected 10.0.0.0/8"),
        ] {
            let error = text.parse::<Network>().expect_err(text);
            assert!(error.contains(said), "{text}: {error}");
        }
        assert_eq!(network(" 10.0.0.0/8 ").to_string(), "10.0.0.0/8");
        assert_eq!(network("::1").to_string(), "::1/128");
    }
}
