//! Recognises peers that speak TLS or HTTP, and refuses them in a way that their programs can show.

use bytes::Bytes;
use derive_more::Display;

/// The beginning of a TLS handshake (RFC 8446, section 5.1): record type and major version.
const TLS_HANDSHAKE: [u8; 2] = [0x16, 0x03];

/// The beginnings of HTTP/1 requests, and that of HTTP/2 connections.
const HTTP_STARTS: [&[u8; 4]; 10] =
    [b"GET ", b"HEAD", b"POST", b"PUT ", b"DELE", b"OPTI", b"PATC", b"CONN", b"TRAC", b"PRI "];

/// A fatal TLS alert, `handshake_failure`, with version 1.0, which all clients can read.
const TLS_REFUSAL: &[u8] = &[0x15, 0x03, 0x01, 0x00, 0x02, 0x02, 0x28];

/// A protocol that is tried on RocketMQ's port by mistake.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Display)]
#[display(rename_all = "UPPERCASE")]
pub enum OtherProtocol {
    /// A TLS handshake.
    Tls,
    /// A request of HTTP, of any version.
    Http,
}

impl OtherProtocol {
    /// The protocol whose connections begin with these bytes. As the length of a frame each would be more than
    /// 350 MB, so this is only called for frames that are too large.
    pub fn of(start: [u8; 4]) -> Option<Self> {
        if start.starts_with(&TLS_HANDSHAKE) {
            Some(Self::Tls)
        } else if HTTP_STARTS.contains(&&start) {
            Some(Self::Http)
        } else {
            None
        }
    }

    /// The answer to such a peer: for TLS an alert, for HTTP a response with this text.
    pub(crate) fn refusal(self, advice: &str) -> Bytes {
        match self {
            Self::Tls => Bytes::from_static(TLS_REFUSAL),
            Self::Http => format!(
                "HTTP/1.1 400 Bad Request\r\ncontent-type: text/plain; charset=utf-8\r\n\
                 content-length: {}\r\nconnection: close\r\n\r\n{advice}\n",
                advice.len() + 1
            )
            .into(),
        }
    }
}
