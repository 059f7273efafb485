//! How a client connects to a replica. Simulations replace this by their own network.

use std::io;
use std::pin::Pin;

use signpost_tls::TlsClient;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;

/// A byte stream to a replica.
pub trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}
impl<T: AsyncRead + AsyncWrite + Send + Unpin> Stream for T {}

/// A connection to a replica.
pub type BoxedStream = Box<dyn Stream>;

/// What [`Dial::dial`] returns.
pub type Dialing<'a> = Pin<Box<dyn Future<Output = io::Result<BoxedStream>> + Send + 'a>>;

/// Opens a stream to `host:port`. The caller sets the deadline.
pub trait Dial: Send + Sync + 'static {
    /// Connects. Host names are resolved each time.
    fn dial<'a>(&'a self, authority: &'a str) -> Dialing<'a>;

    /// Whether nobody but the replica can read what is sent. Then replicas are `https://host:port`.
    fn is_encrypted(&self) -> bool {
        false
    }
}

/// Real TCP, without Nagle's delay.
#[derive(Debug, Clone, Copy, Default)]
pub struct TcpDialer;

impl Dial for TcpDialer {
    fn dial<'a>(&'a self, authority: &'a str) -> Dialing<'a> {
        Box::pin(async move { Ok(Box::new(connect(authority).await?) as BoxedStream) })
    }
}

/// TLS over TCP, for [`Client::with_dialer`](crate::Client::with_dialer).
///
/// ```no_run
/// use std::sync::Arc;
///
/// use signpost_client::tls::{ServerCheck, TlsClient, TlsFiles, TlsKeys};
/// use signpost_client::{Client, Options, TlsDialer};
///
/// # fn example() -> Result<(), Box<dyn std::error::Error>> {
/// // tls.crt, tls.key and ca.crt, as `signpost certs client` makes them.
/// let keys = TlsKeys::load(TlsFiles::in_dir("/etc/signpost/tls".as_ref()))?;
/// let dialer = TlsDialer::new(TlsClient::new(keys, ServerCheck::Host));
/// let replicas = ["https://name-1.example:8876", "https://name-2.example:8876"];
/// let client = Client::with_dialer(replicas, Options::default(), Arc::new(dialer))?;
/// # Ok(())
/// # }
/// ```
#[derive(Debug, Clone)]
pub struct TlsDialer(TlsClient);

impl TlsDialer {
    /// `tls` supplies the client certificate, and decides which replicas are trusted.
    #[must_use]
    pub fn new(tls: TlsClient) -> Self {
        Self(tls)
    }
}

impl Dial for TlsDialer {
    fn dial<'a>(&'a self, authority: &'a str) -> Dialing<'a> {
        Box::pin(async move {
            let stream = connect(authority).await?;
            Ok(Box::new(self.0.connect(stream, authority).await?) as BoxedStream)
        })
    }

    fn is_encrypted(&self) -> bool {
        true
    }
}

async fn connect(authority: &str) -> io::Result<TcpStream> {
    let stream = TcpStream::connect(authority).await?;
    stream.set_nodelay(true)?;
    Ok(stream)
}
