//! Certificates and handshakes, on connections in memory.

mod accepting;
mod connecting;
mod files;
mod possession;

use std::io;

use rustls::pki_types::CertificateDer;
use signpost_testkit::certificates::{DAY, TestAuthority};
use signpost_tls::{AcceptedStream, ServerCheck, TlsClient, TlsKeys};
use tokio::io::{
    AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, DuplexStream, duplex,
};

/// The address that all clients dial.
const ADDRESS: &str = "server.example:9876";

/// Two ends of a connection.
fn connection() -> (DuplexStream, DuplexStream) {
    duplex(64 * 1024)
}

/// Echoes one greeting.
async fn answer(mut accepted: impl AsyncRead + AsyncWrite + Unpin) -> io::Result<()> {
    let mut greeting = [0; 5];
    accepted.read_exact(&mut greeting).await?;
    accepted.write_all(&greeting).await?;
    accepted.flush().await
}

/// Sends a greeting, and checks the answer.
async fn say_hello(mut stream: impl AsyncRead + AsyncWrite + Unpin) -> io::Result<()> {
    stream.write_all(b"hello").await?;
    stream.flush().await?;
    let mut answer = [0; 5];
    stream.read_exact(&mut answer).await?;
    assert_eq!(&answer, b"hello");
    Ok(())
}

/// Greets a server over TLS, and returns its certificate.
async fn greet(client: &TlsClient, io: DuplexStream) -> io::Result<CertificateDer<'static>> {
    let mut stream = client.connect(io, ADDRESS).await?;
    say_hello(&mut stream).await?;
    let certificates = stream.get_ref().1.peer_certificates().expect("a server has one");
    Ok(certificates[0].clone())
}

/// Has this client greet a server with these keys. Returns the client's result, and the client's names as
/// the server knows them.
async fn meet(
    server: &TlsKeys,
    client: TlsKeys,
    check: ServerCheck,
) -> (io::Result<CertificateDer<'static>>, Vec<String>) {
    let (near, far) = connection();
    let accepted = AcceptedStream::new(far, Some(server.clone()));
    let peer = accepted.peer();
    let client = TlsClient::new(client, check);
    let (answered, greeted) = tokio::join!(answer(accepted), greet(&client, near));
    assert_eq!(answered.is_ok(), greeted.is_ok(), "{answered:?} {greeted:?}");
    (greeted, peer.names().to_vec())
}
