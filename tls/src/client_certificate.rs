//! When a client presents its certificate to a server that it does not verify, such as a stock broker.
//!
//! With its default settings a stock broker asks for a certificate, and serves a client that has none. But it closes the
//! connection of a client whose authority the JVM does not trust.

use std::sync::Arc;

use rustls::SignatureScheme;
use rustls::client::ResolvesClientCert;
use rustls::sign::CertifiedKey;

use crate::names::issuer_and_subject;

/// Presents the certificate, unless the server lists the authorities that it trusts and none of them is in the chain.
#[derive(Debug)]
pub(crate) struct IfTrusted(pub(crate) Arc<CertifiedKey>);

impl ResolvesClientCert for IfTrusted {
    fn resolve(&self, trusted: &[&[u8]], _: &[SignatureScheme]) -> Option<Arc<CertifiedKey>> {
        let mut names = self.0.cert.iter().filter_map(issuer_and_subject).flatten();
        (trusted.is_empty() || names.any(|name| trusted.contains(&&*name))).then(|| self.0.clone())
    }

    fn has_certs(&self) -> bool {
        true
    }
}
