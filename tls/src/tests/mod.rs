//! An authority, its certificates, and connections in memory.

mod accepting;
mod connecting;
mod files;
mod issuing;

use std::fs;
use std::io;
use std::ops::Range;
use std::time::{Duration, SystemTime};

use rustls::pki_types::CertificateDer;
use tempfile::TempDir;
use tokio::io::{
    AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, DuplexStream, duplex,
};

use crate::issue::Authority;
use crate::{AcceptedStream, ServerCheck, TlsClient, TlsFiles, TlsKeys};

const DAY: Duration = Duration::from_secs(24 * 3600);

/// The address that all clients dial.
const ADDRESS: &str = "server.example:9876";

/// An authority with `ca.crt`, and the last certificate that it has issued, in a directory.
struct TestAuthority {
    dir: TempDir,
    authority: Authority,
}

impl TestAuthority {
    fn new() -> Self {
        let (authority, issued) = Authority::create("test", DAY).expect("an authority");
        Self::of(authority, &issued.certificate)
    }

    fn of(authority: Authority, certificate: &str) -> Self {
        let dir = TempDir::new().expect("a directory");
        fs::write(dir.path().join("ca.crt"), certificate).expect("written");
        Self { dir, authority }
    }

    fn files(&self) -> TlsFiles {
        TlsFiles::in_dir(self.dir.path())
    }

    /// Replaces certificate and key in the directory.
    fn write(&self, name: &str, valid: Range<SystemTime>) {
        let issued = self.authority.issue_for(vec![name.to_owned()], valid).expect("issued");
        let TlsFiles { certificate, key, .. } = self.files();
        fs::write(certificate.expect("named"), issued.certificate).expect("written");
        fs::write(key.expect("named"), issued.key).expect("written");
    }

    fn keys_for(&self, name: &str, valid: Range<SystemTime>) -> TlsKeys {
        self.write(name, valid);
        TlsKeys::load(self.files()).expect("usable")
    }

    /// Keys of somebody with this name.
    fn keys(&self, name: &str) -> TlsKeys {
        self.keys_for(name, around_now())
    }

    /// Keys of somebody without a certificate, who trusts this authority.
    fn trust(&self) -> TlsKeys {
        let files = TlsFiles { authority: self.files().authority, ..TlsFiles::default() };
        TlsKeys::load(files).expect("usable")
    }
}

fn around_now() -> Range<SystemTime> {
    SystemTime::now() - DAY..SystemTime::now() + DAY
}

/// Two ends of a connection.
fn connection() -> (DuplexStream, DuplexStream) {
    duplex(64 * 1024)
}

/// Answers one greeting with the same.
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

/// Has this client greet a server with these keys. Returns what became of it at the client, and the client's names as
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
