//! Creates a cluster's own certificate authority, and issues certificates with it.

use std::ops::Range;
use std::time::{Duration, SystemTime};

use rcgen::{
    CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    KeyUsagePurpose,
};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject as _;
use x509_cert::Certificate;
use x509_cert::der::Decode as _;
use x509_cert::ext::pkix::BasicConstraints;
use x509_cert::name::Name;

use crate::files::in_words;

/// A certificate may be used this long before it was made: the clocks of other hosts may be slow.
const CLOCK_TOLERANCE: Duration = Duration::from_hours(24);

/// A certificate and its private key, both as PEM.
pub struct Issued {
    /// The certificate.
    pub certificate: String,
    /// The private key. Whoever has it is the certificate's subject.
    pub key: String,
}

/// Why no certificate could be made.
#[derive(Debug, thiserror::Error)]
pub enum IssueError {
    /// The authority's files do not hold a certificate and its key.
    #[error("the authority cannot be used: {0}")]
    Authority(String),
    /// No name was given, so the certificate would identify nobody.
    #[error("a certificate needs at least one name")]
    NoName,
    /// A requested name or value is not valid in a certificate.
    #[error("no certificate can be made: {0}")]
    Certificate(#[from] rcgen::Error),
}

/// A certificate authority. Whoever trusts its certificate also trusts the certificates that it issues.
pub struct Authority {
    issuer: Issuer<'static, KeyPair>,
}

impl Authority {
    /// A new authority with this name.
    ///
    /// # Errors
    /// The name is not valid in a certificate.
    pub fn create(name: &str, lifetime: Duration) -> Result<(Self, Issued), IssueError> {
        let params = authority_params(name, validity(lifetime));
        let key = KeyPair::generate()?;
        let certificate = params.self_signed(&key)?.pem();
        let issued = Issued { certificate, key: key.serialize_pem() };
        Ok((Self { issuer: Issuer::new(params, key) }, issued))
    }

    /// An authority that [`Authority::create`] has made.
    ///
    /// # Errors
    /// The texts do not hold such a certificate and its key.
    pub fn open(certificate: &str, key: &str) -> Result<Self, IssueError> {
        let wrong = |error: &dyn std::fmt::Display| IssueError::Authority(error.to_string());
        let der = CertificateDer::from_pem_slice(certificate.as_bytes())
            .map_err(|e| wrong(&in_words(&e)))?;
        let certificate = Certificate::from_der(&der).map_err(|e| wrong(&e))?;
        let certificate = certificate.tbs_certificate();
        let key = KeyPair::from_pem(key).map_err(|e| wrong(&e))?;
        let of_certificate = &certificate.subject_public_key_info().subject_public_key;
        if of_certificate.raw_bytes() != key.public_key_raw() {
            return Err(wrong(&"the key belongs to another certificate"));
        }
        if !matches!(certificate.get_extension(), Ok(Some((_, BasicConstraints { ca: true, .. }))))
        {
            return Err(wrong(&"the certificate is not that of an authority"));
        }
        let subject = certificate.subject();
        let name = common_name(subject).ok_or_else(|| {
            wrong(&format!("it was not made by `signpost certs`: its subject is {subject}"))
        })?;
        // Its own certificate exists already, so that only its name and key matter here.
        let params = authority_params(&name, validity(Duration::ZERO));
        Ok(Self { issuer: Issuer::new(params, key) })
    }

    /// A certificate for these host names and addresses, for servers and clients alike.
    ///
    /// # Errors
    /// There is no name, or one of them is not valid in a certificate.
    pub fn issue(&self, names: Vec<String>, lifetime: Duration) -> Result<Issued, IssueError> {
        self.issue_for(names, validity(lifetime))
    }

    /// Like `issue`, with any validity period. It is public only for tests.
    #[doc(hidden)]
    pub fn issue_for(
        &self,
        names: Vec<String>,
        valid: Range<SystemTime>,
    ) -> Result<Issued, IssueError> {
        let mut params = params(names.first().ok_or(IssueError::NoName)?, valid);
        params.subject_alt_names = CertificateParams::new(names)?.subject_alt_names;
        params.use_authority_key_identifier_extension = true;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages =
            vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        let key = KeyPair::generate()?;
        let certificate = params.signed_by(&key, &self.issuer)?.pem();
        Ok(Issued { certificate, key: key.serialize_pem() })
    }
}

/// The common name of a subject that has nothing else.
fn common_name(subject: &Name) -> Option<String> {
    let name = subject.common_name().ok()??;
    (subject.iter().count() == 1).then(|| name.into())
}

/// The validity period of a certificate that is issued now.
fn validity(lifetime: Duration) -> Range<SystemTime> {
    let now = SystemTime::now();
    now - CLOCK_TOLERANCE..now + lifetime
}

fn authority_params(name: &str, valid: Range<SystemTime>) -> CertificateParams {
    let mut params = params(name, valid);
    params.is_ca = IsCa::Ca(rcgen::BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    params
}

fn params(common_name: &str, valid: Range<SystemTime>) -> CertificateParams {
    let mut params = CertificateParams::default();
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, common_name);
    params.not_before = valid.start.into();
    params.not_after = valid.end.into();
    params
}
