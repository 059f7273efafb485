//! The names in a certificate, and how replicas are named in theirs.

use std::ops::Range;
use std::time::SystemTime;

use rustls::pki_types::{CertificateDer, InvalidDnsNameError, ServerName};
use x509_cert::Certificate;
use x509_cert::der::{Decode as _, Encode as _};
use x509_cert::ext::pkix::SubjectAltName;
use x509_cert::ext::pkix::name::GeneralName;

use crate::address::ip_of;

/// Every replica's certificate has a name with this suffix. No host has one, because `signpost` is no top-level domain.
const REPLICA_DOMAIN: &str = ".replica.signpost";

/// The name that marks a certificate as that of a replica.
pub fn replica_name(id: u64) -> String {
    format!("{id}{REPLICA_DOMAIN}")
}

pub(crate) fn is_replica(name: &str) -> bool {
    let number = name.strip_suffix(REPLICA_DOMAIN);
    number.is_some_and(|number| number.parse::<u64>().is_ok())
}

/// The name that marks this certificate as a replica's, if it has one.
pub(crate) fn replica_name_in(certificate: &CertificateDer<'_>) -> Option<ServerName<'static>> {
    dns_names(certificate).into_iter().find(|name| is_replica(name))?.try_into().ok()
}

/// The name that a certificate must have for this host. An IPv6 address may be in brackets.
pub(crate) fn server_name(host: &str) -> Result<ServerName<'static>, InvalidDnsNameError> {
    ip_of(host).map_or_else(|| host.to_owned(), |ip| ip.to_string()).try_into()
}

/// The DNS names of a certificate. The common name does not count: anybody may have chosen it.
pub(crate) fn dns_names(certificate: &CertificateDer<'_>) -> Vec<String> {
    let Ok(certificate) = Certificate::from_der(certificate) else { return Vec::new() };
    let names = certificate.tbs_certificate().get_extension::<SubjectAltName>();
    let Ok(Some((_, SubjectAltName(names)))) = names else { return Vec::new() };
    let dns_name = |name| match name {
        GeneralName::DnsName(name) => Some(name.as_str().to_ascii_lowercase()),
        _ => None,
    };
    names.into_iter().filter_map(dns_name).collect()
}

/// The two distinguished names in a certificate, in DER.
pub(crate) fn issuer_and_subject(certificate: &CertificateDer<'_>) -> Option<[Vec<u8>; 2]> {
    let certificate = Certificate::from_der(certificate).ok()?;
    let fields = certificate.tbs_certificate();
    Some([fields.issuer().to_der().ok()?, fields.subject().to_der().ok()?])
}

/// From when until when a certificate is valid. `None`: it cannot be read.
pub(crate) fn validity_of(certificate: &CertificateDer<'_>) -> Option<Range<SystemTime>> {
    let certificate = Certificate::from_der(certificate).ok()?;
    let validity = certificate.tbs_certificate().validity();
    Some(validity.not_before.to_system_time()..validity.not_after.to_system_time())
}
