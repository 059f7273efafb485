//! Certificates and keys as `signpost` makes them, and clients that show them.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use signpost_client::types::SigningKey;
use signpost_client::{Client, Options, TlsDialer};
use signpost_remoting::{Client as RemotingClient, ClientOptions, DialTls};
use signpost_testkit::credentials;
use signpost_testkit::wait::until;
use signpost_tls::{ServerCheck, TlsClient, TlsFiles, TlsKeys};
use tempfile::TempDir;

use super::cluster::Cluster;
use super::program::{Ended, signpost};

/// An authority of its own, and the certificates that it has issued. Clones share them.
#[derive(Debug, Clone)]
pub(crate) struct Certificates(Arc<TempDir>);

impl Certificates {
    /// An authority with certificates for three replicas.
    pub(crate) async fn create() -> Self {
        let dir = tempfile::tempdir().expect("a temporary directory");
        signpost(&format!("certs init {}", dir.path().display()), &[]).await.ok();
        let certificates = Self(Arc::new(dir));
        for id in 1..=3 {
            certificates.issue(&format!("replica {id}")).await;
        }
        certificates
    }

    pub(crate) fn authority(&self) -> &Path {
        self.0.path()
    }

    /// Issues a certificate to `replica ID`, `broker NAME` or `client NAME`. Returns its directory.
    pub(crate) async fn issue(&self, owner: &str) -> PathBuf {
        self.issue_to(owner, &self.dir(owner)).await;
        self.dir(owner)
    }

    /// The directory with the certificate that was issued to this owner.
    pub(crate) fn dir(&self, owner: &str) -> PathBuf {
        self.authority().join(owner.replace(' ', "-"))
    }

    /// Replaces the certificate and the key of an owner by new ones, as an operator does before the certificate expires.
    pub(crate) async fn renew(&self, owner: &str) {
        let (own, new) = (self.dir(owner), self.dir(&format!("{owner} renewed")));
        self.issue_to(owner, &new).await;
        for file in ["tls.crt", "tls.key"] {
            fs::rename(new.join(file), own.join(file)).expect("replaced");
        }
    }

    /// Connects over TLS without a certificate of its own, and accepts the servers that the authority knows.
    pub(crate) fn anonymous(&self) -> TlsClient {
        let authority = Some(self.authority().join("ca.crt"));
        let keys = TlsKeys::load(TlsFiles { authority, ..TlsFiles::default() });
        TlsClient::new(keys.expect("what `signpost certs` has made"), ServerCheck::Host)
    }

    /// Speaks RocketMQ's protocol over TLS, and proves who it is by the signing key in this file alone.
    pub(crate) fn signing_client(&self, file: &Path) -> RemotingClient {
        let SigningKey { access_key, secret_key } = signing_key(file);
        let key = signpost_remoting::SigningKey::new(access_key, secret_key.reveal());
        let options = ClientOptions::default().with_tls(self.anonymous(), DialTls::Always);
        RemotingClient::new(options).signing_with(Some(Arc::new(key)))
    }

    /// Issues a certificate into this directory. Returns what the command says.
    pub(crate) async fn issue_to(&self, owner: &str, dir: &Path) -> String {
        // Nobody connects to a client.
        let host = if owner.starts_with("client ") { "" } else { "--host 127.0.0.1" };
        let (authority, out) = (self.authority().display(), dir.display());
        let line = format!("certs {owner} {host} --authority {authority} --out {out}");
        signpost(&line, &[]).await.ok()
    }
}

/// The key in a file that `signpost access … --out` has written.
pub(crate) fn signing_key(file: &Path) -> SigningKey {
    let text = fs::read_to_string(file).expect("a key was made");
    let value = |name: &str| {
        let line = text.lines().find_map(|line| line.strip_prefix(name));
        line.unwrap_or_else(|| panic!("{name} is missing")).trim().to_owned()
    };
    SigningKey { access_key: value("accessKey:"), secret_key: value("secretKey:").into() }
}

impl Cluster {
    /// A client of all replicas that connects over TLS and shows the certificate in this directory.
    pub(crate) fn encrypted_client(&self, dir: &Path) -> Client {
        self.client_showing(TlsKeys::load(TlsFiles::in_dir(dir)).expect("made by `signpost certs`"))
    }

    pub(crate) fn client_showing(&self, keys: TlsKeys) -> Client {
        let replicas = self.ids().into_iter().map(|id| self.http(id).to_string());
        let dialer = TlsDialer::new(TlsClient::new(keys, ServerCheck::Host));
        Client::with_dialer(replicas, Options::default(), Arc::new(dialer)).expect("addresses")
    }

    /// Enforces access control on all replicas, with the credentials of benchmarks. The upgrade must be finished.
    pub(crate) async fn enforce_for_benchmarks(&self) {
        let admin = self.admin(1);
        until("access control is enforced", || credentials::enforce(&admin)).await;
        self.converged().await;
    }

    /// `signpost access …` that writes a token or a key. Returns its file, which has this name.
    pub(crate) async fn mint(&self, name: &str, words: &str) -> PathBuf {
        self.access(&format!("{words} --out {}", self.path(name).display())).await.ok();
        self.path(name)
    }

    /// `signpost access …` by whoever can read the admin token of a replica that is up.
    pub(crate) async fn access(&self, words: &str) -> Ended {
        self.as_admin(self.up()[0], &format!("access {words}")).await
    }
}
