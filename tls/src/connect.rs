//! Outgoing connections, and whose certificate they accept.

use std::io;

use rustls::AlertDescription;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_rustls::TlsConnector;
pub use tokio_rustls::client::TlsStream;

use crate::address::host_of;
use crate::keys::TlsKeys;
use crate::names::server_name;
pub use crate::verify::ServerCheck;

/// Makes outgoing connections.
#[derive(Debug, Clone)]
pub struct TlsClient {
    keys: TlsKeys,
    check: ServerCheck,
}

impl TlsClient {
    /// Shows the certificate in `keys`, if a server asks for one. With [`ServerCheck::Nothing`], a server that lists only
    /// other authorities gets none.
    pub fn new(keys: TlsKeys, check: ServerCheck) -> Self {
        Self { keys, check }
    }

    /// The handshake on a connection to `address`, which is `host:port`.
    ///
    /// # Errors
    /// The server does not speak TLS, or its certificate is not accepted.
    pub async fn connect<Io>(&self, io: Io, address: &str) -> io::Result<TlsStream<Io>>
    where
        Io: AsyncRead + AsyncWrite + Unpin,
    {
        self.handshake(io, address).await.map_err(|error| with_address(&error, address))
    }

    /// Like `connect`, for a server that may speak only plain text. Returns `None` if it does. Then another connection is
    /// needed, because this one has ended.
    ///
    /// # Errors
    /// The server speaks TLS, but its certificate is not accepted, or the handshake has failed otherwise.
    pub async fn connect_if_served<Io: AsyncRead + AsyncWrite + Unpin>(
        &self,
        io: Io,
        address: &str,
    ) -> io::Result<Option<TlsStream<Io>>> {
        match self.handshake(io, address).await {
            Ok(stream) => Ok(Some(stream)),
            Err(error) if is_of_plain_server(&error) => Ok(None),
            Err(error) => Err(with_address(&error, address)),
        }
    }

    async fn handshake<Io>(&self, io: Io, address: &str) -> io::Result<TlsStream<Io>>
    where
        Io: AsyncRead + AsyncWrite + Unpin,
    {
        let config = self.keys.loaded().client(self.check).map_err(io::Error::other)?;
        let name = server_name(host_of(address)).map_err(io::Error::other)?;
        TlsConnector::from(config).connect(name, io).await
    }
}

fn with_address(error: &io::Error, address: &str) -> io::Error {
    use rustls::CertificateError::{BadSignature, UnknownIssuer};
    let hint = match error.get_ref().and_then(|cause| cause.downcast_ref()) {
        // The signature is bad if the two authorities have the same name.
        Some(rustls::Error::InvalidCertificate(UnknownIssuer | BadSignature)) => {
            "; its certificate is not from a trusted authority"
        }
        _ if is_of_plain_server(error) => "; it may speak plain text only",
        _ => "",
    };
    io::Error::new(error.kind(), format!("TLS with {address}: {error}{hint}"))
}

/// Whether a handshake has failed as it does with a server that speaks plain text alone. Most close the connection.
/// Signpost's port for RocketMQ's protocol sends an alert, and others answer with bytes that are not TLS.
fn is_of_plain_server(error: &io::Error) -> bool {
    use io::ErrorKind::{BrokenPipe, ConnectionAborted, ConnectionReset, UnexpectedEof};
    use rustls::Error::{AlertReceived, InvalidMessage};
    match error.get_ref().and_then(|cause| cause.downcast_ref()) {
        Some(AlertReceived(AlertDescription::HandshakeFailure) | InvalidMessage(_)) => true,
        Some(_) => false,
        None => {
            matches!(error.kind(), UnexpectedEof | ConnectionReset | ConnectionAborted | BrokenPipe)
        }
    }
}
