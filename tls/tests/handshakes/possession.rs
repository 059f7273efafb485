//! A certificate is public, so it identifies only a peer that also has its key.

use std::sync::Arc;

use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{ALL_VERSIONS, ClientConfig, RootCertStore, ServerConfig};
use signpost_tls::{AcceptedStream, ServerCheck, TlsClient, replica_name};
use tokio_rustls::{TlsAcceptor, TlsConnector};

use crate::{TestAuthority, answer, connection, greet, say_hello};

#[tokio::test]
async fn a_peer_needs_the_key_of_its_certificate_in_each_version_of_tls() {
    let (authority, name) = (TestAuthority::new(), replica_name(3));
    let file = |name| authority.dir.path().join(name);
    let key = || PrivateKeyDer::from_pem_file(file("tls.key")).unwrap();
    let (ours, other_key) = (authority.keys(&["server.example"]), key());
    authority.keys(&[&name]);
    let [root, certificate] =
        ["ca.crt", "tls.crt"].map(|name| CertificateDer::from_pem_file(file(name)).unwrap());
    #[expect(deprecated, reason = "it is the provider that the crate uses")]
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    for (key, is_own) in [(key(), true), (other_key, false)] {
        let key = provider.key_provider.load_private_key(key).unwrap();
        let shown = CertifiedKey::new(vec![certificate.clone()], key);
        let shown = Arc::new(SingleCertAndKey::from(shown));
        for version in ALL_VERSIONS {
            let server = ServerConfig::builder_with_provider(provider.clone());
            let server = server.with_protocol_versions(&[version]).unwrap();
            let server = server.with_no_client_auth().with_cert_resolver(shown.clone());
            let (acceptor, (near, far)) = (TlsAcceptor::from(Arc::new(server)), connection());
            let serving = async { answer(acceptor.accept(far).await?).await };
            let client = TlsClient::new(ours.clone(), ServerCheck::Replica);
            let (_, greeted) = tokio::join!(serving, greet(&client, near));
            assert_eq!(greeted.is_ok(), is_own, "a server of {version:?}: {greeted:?}");

            let mut roots = RootCertStore::empty();
            roots.add(root.clone()).unwrap();
            let client = ClientConfig::builder_with_provider(provider.clone());
            let client = client.with_protocol_versions(&[version]).unwrap();
            let client =
                client.with_root_certificates(roots).with_client_cert_resolver(shown.clone());
            let (connector, (near, far)) = (TlsConnector::from(Arc::new(client)), connection());
            let host = "server.example".try_into().unwrap();
            let greeting = async { say_hello(connector.connect(host, near).await?).await };
            let accepted = AcceptedStream::new(far, Some(ours.clone()));
            let peer = accepted.peer();
            let (answered, _) = tokio::join!(answer(accepted), greeting);
            let seen = (answered.is_ok(), peer.names().contains(&name));
            assert_eq!(seen, (is_own, is_own), "a client of {version:?}: {answered:?}");
        }
    }
}
