//! The PROXY protocol: a header before the first frame, by which a load balancer names the client.
//!
//! Both versions are read, the text and the binary one, as in stock servers since 5.0.
//! Source: HAProxy's `proxy-protocol.txt`, versions 1 and 2; RocketMQ `NettyRemotingServer`.

use std::net::{IpAddr, SocketAddr};

use bytes::Buf as _;

/// The beginning of a header of version 1. As the length of a frame it would exceed every limit.
const V1_START: &[u8] = b"PROXY ";
/// The longest header of version 1 with its line end.
const V1_BYTES_MAX: usize = 107;
const V1_END: &[u8] = b"\r\n";
/// The beginning of a header of version 2, which no frame has.
const V2_START: &[u8] = b"\r\n\r\n\0\r\nQUIT\n";
/// The beginning, version and command, family, and the length of the rest.
const V2_FIXED_BYTES: usize = V2_START.len() + 4;

/// What the first bytes of a connection are.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Start {
    /// There are too few to decide.
    Unclear,
    /// They are no PROXY header.
    Other,
    /// They are a PROXY header.
    Header(Header),
}

/// A PROXY header.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Header {
    /// The client. `None` means that the proxy has opened the connection for itself, as for a health check, or does not
    /// know.
    pub source: Option<SocketAddr>,
    /// Its length. The last bytes may not have arrived yet; they are not used.
    pub bytes: usize,
}

/// Why a PROXY header cannot be read. It is then unknown where the first frame begins.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ProxyError {
    /// The text has another form.
    #[error(
        "a PROXY header that is not `PROXY TCP4|TCP6 SOURCE DESTINATION PORT PORT` or `PROXY UNKNOWN`"
    )]
    Text,
    /// A version or command that is not defined.
    #[error("a PROXY header with the unknown version and command {0:#04x}")]
    Command(u8),
    /// It is too short for the addresses that it announces.
    #[error("a PROXY header of {0} bytes is too short for its addresses")]
    Short(u16),
}

/// Reads the PROXY header in the first bytes of a connection.
///
/// # Errors
/// The bytes begin like a PROXY header, but are not a valid one.
pub fn read(bytes: &[u8]) -> Result<Start, ProxyError> {
    if bytes.starts_with(V1_START) {
        return read_text(bytes);
    }
    if bytes.starts_with(V2_START) {
        return read_binary(bytes);
    }
    let may_become_one = V1_START.starts_with(bytes) || V2_START.starts_with(bytes);
    Ok(if may_become_one { Start::Unclear } else { Start::Other })
}

fn read_text(bytes: &[u8]) -> Result<Start, ProxyError> {
    let line = &bytes[..bytes.len().min(V1_BYTES_MAX)];
    let Some(end) = line.windows(V1_END.len()).position(|two| two == V1_END) else {
        return if line.len() < V1_BYTES_MAX { Ok(Start::Unclear) } else { Err(ProxyError::Text) };
    };
    let line = std::str::from_utf8(&line[V1_START.len()..end]).map_err(|_| ProxyError::Text)?;
    Ok(Start::Header(Header { source: source_of(line)?, bytes: end + V1_END.len() }))
}

/// The client in the text after `PROXY`, if that names one.
fn source_of(line: &str) -> Result<Option<SocketAddr>, ProxyError> {
    match line.split(' ').collect::<Vec<_>>()[..] {
        ["UNKNOWN", ..] => Ok(None),
        [family @ ("TCP4" | "TCP6"), source, destination, source_port, destination_port] => {
            let address = |ip: &str, port: &str| {
                let address = SocketAddr::new(ip.parse().ok()?, port.parse().ok()?);
                (address.is_ipv4() == (family == "TCP4")).then_some(address)
            };
            address(destination, destination_port).ok_or(ProxyError::Text)?;
            address(source, source_port).map(Some).ok_or(ProxyError::Text)
        }
        _ => Err(ProxyError::Text),
    }
}

fn read_binary(bytes: &[u8]) -> Result<Start, ProxyError> {
    let Some((fixed, rest)) = bytes.split_at_checked(V2_FIXED_BYTES) else {
        return Ok(Start::Unclear);
    };
    let [.., command, family, high, low] = *fixed else { unreachable!("16 bytes") };
    let length = u16::from_be_bytes([high, low]);
    let is_proxied = match command {
        0x20 => false,
        0x21 => true,
        other => return Err(ProxyError::Command(other)),
    };
    let bytes = V2_FIXED_BYTES + usize::from(length);
    // Other families than TCP are not read.
    let ip_bytes = match (is_proxied, family) {
        (true, 0x11) => 4,
        (true, 0x21) => 16,
        _ => return Ok(Start::Header(Header { source: None, bytes })),
    };
    // Source, destination, and their ports.
    let addresses_bytes = 2 * ip_bytes + 4;
    if usize::from(length) < addresses_bytes {
        return Err(ProxyError::Short(length));
    }
    let Some(mut addresses) = rest.get(..addresses_bytes) else { return Ok(Start::Unclear) };
    let port = (&addresses[2 * ip_bytes..]).get_u16();
    let ip = match ip_bytes {
        4 => IpAddr::V4(addresses.get_u32().into()),
        _ => IpAddr::V6(addresses.get_u128().into()),
    };
    Ok(Start::Header(Header { source: Some((ip, port).into()), bytes }))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn binary(command: u8, family: u8, rest: &[u8]) -> Vec<u8> {
        let length = u16::try_from(rest.len()).unwrap().to_be_bytes();
        [V2_START, &[command, family], &length, rest].concat()
    }

    #[test]
    fn the_source_is_read_from_both_versions() {
        let v4 = [10, 1, 1, 1, 10, 1, 1, 2, 0x9C, 0x40, 0x26, 0x94];
        let v6 = [&[0xFD; 16][..], &[0; 16], &[0, 7, 0, 9]].concat();
        let fd = "[fdfd:fdfd:fdfd:fdfd:fdfd:fdfd:fdfd:fdfd]:7";
        let with_more = [&v4[..], &[0x04, 0, 1, 7]].concat();
        for (bytes, source) in [
            (b"PROXY TCP4 10.1.1.1 10.1.1.2 40000 9876\r\n".to_vec(), Some("10.1.1.1:40000")),
            (b"PROXY TCP6 fd00::1 fd00::2 7 9876\r\n".to_vec(), Some("[fd00::1]:7")),
            (b"PROXY UNKNOWN\r\n".to_vec(), None),
            (b"PROXY UNKNOWN whatever it says\r\n".to_vec(), None),
            (binary(0x21, 0x11, &v4), Some("10.1.1.1:40000")),
            (binary(0x21, 0x11, &with_more), Some("10.1.1.1:40000")),
            (binary(0x21, 0x21, &v6), Some(fd)),
            (binary(0x20, 0x00, &[]), None),
            (binary(0x20, 0x11, &v4), None),
            (binary(0x21, 0x31, &[b'u'; 216]), None),
        ] {
            let source = source.map(|source| source.parse().unwrap());
            let expected = Ok(Start::Header(Header { source, bytes: bytes.len() }));
            assert_eq!(read(&bytes), expected);
            assert_eq!(read(&[&bytes[..], &[0, 0, 0, 9]].concat()), expected, "a frame follows");
            // Every prefix is `Unclear`, except that a binary header can be read without its unused tail.
            for cut in (0..bytes.len()).map(|end| &bytes[..end]) {
                let is_enough = cut.starts_with(V2_START) && read(cut) == expected;
                assert!(is_enough || read(cut) == Ok(Start::Unclear), "{cut:?}");
            }
        }
    }

    #[test]
    fn what_begins_as_one_and_is_none_is_refused() {
        let endless = [b"PROXY TCP4 ", &[b'1'; 200][..]].concat();
        for text in [
            &b"PROXY \r\n"[..],
            b"PROXY TCP4 10.1.1.1 10.1.1.2 40000\r\n",
            b"PROXY TCP4 10.1.1.1 10.1.1.2 40000 70000\r\n",
            b"PROXY TCP4 fd00::1 fd00::2 7 9\r\n",
            b"PROXY TCP6 10.1.1.1 fd00::2 7 9\r\n",
            b"PROXY UDP4 10.1.1.1 10.1.1.2 7 9\r\n",
            b"PROXY TCP4 10.1.1.1 10.1.1.2 7 9 \r\n",
            b"PROXY \xFF\r\n",
            &endless,
        ] {
            assert_eq!(read(text), Err(ProxyError::Text), "{}", text.escape_ascii());
        }
        assert_eq!(read(&binary(0x11, 0x11, &[0; 12])), Err(ProxyError::Command(0x11)));
        assert_eq!(read(&binary(0x22, 0x11, &[0; 12])), Err(ProxyError::Command(0x22)));
        assert_eq!(read(&binary(0x21, 0x11, &[0; 11])), Err(ProxyError::Short(11)));
        assert_eq!(read(&binary(0x21, 0x21, &[0; 35])), Err(ProxyError::Short(35)));
    }

    #[test]
    fn frames_and_other_protocols_are_something_else() {
        for bytes in
            [&[0][..], &[0, 0, 0, 9], &[1, 0], b"GET / HTTP/1.1", b"PRI * HTTP/2.0", &[22, 3, 1]]
        {
            assert_eq!(read(bytes), Ok(Start::Other), "{bytes:?}");
        }
        assert_eq!(read(b""), Ok(Start::Unclear));
        assert_eq!(read(b"PR"), Ok(Start::Unclear), "PROXY or PRI");
    }
}
