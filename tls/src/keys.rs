//! A process's certificate and key, and the authorities that it trusts. Their files are read again when they change.

use std::ops::Range;
use std::path::Path;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use arc_swap::{ArcSwap, ArcSwapOption};
use rustls::client::danger::ServerCertVerifier as _;
use rustls::client::{WebPkiServerVerifier, verify_server_name};
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, UnixTime};
use rustls::server::danger::ClientCertVerifier;
use rustls::server::{ParsedCertificate, WebPkiClientVerifier};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{ClientConfig, RootCertStore, ServerConfig};

use crate::client_certificate::IfTrusted;
use crate::files::{TlsError, TlsFiles, certificates, in_words, read_all, tidied, wrong};
use crate::names::{dns_names, replica_name_in, server_name, validity_of};
use crate::verify::{AnyClient, ServerAnywhere, ServerCheck, provider};

/// How often the files are checked for changes.
const LOOK_INTERVAL: Duration = Duration::from_secs(10);

/// The warning that new files cannot be used is repeated after this many checks.
const WARNING_LOOKS: u32 = 30;

/// A process's certificate and key, and its trusted authorities. Clones share them, and see new files at the same time.
#[derive(Clone, derive_more::Debug)]
#[debug("TlsKeys({:?})", _0.load().files)]
pub struct TlsKeys(Arc<ArcSwap<Loaded>>);

/// The files and their content.
pub(crate) struct Loaded {
    files: TlsFiles,
    /// The contents of the files, kept so that unchanged files are not parsed again.
    bytes: [Vec<u8>; 3],
    /// `None` means that there is no certificate to show.
    pub(crate) server: Option<Arc<ServerConfig>>,
    /// `None` means that no authority is trusted, so that no client has a name.
    pub(crate) clients: Option<Arc<dyn ClientCertVerifier>>,
    servers: Option<Arc<WebPkiServerVerifier>>,
    own: Option<Arc<CertifiedKey>>,
    /// The settings of outgoing connections for each [`ServerCheck`], made when they are first needed. Connections that
    /// share them can resume each other's sessions.
    outgoing: [OnceLock<Arc<ClientConfig>>; 3],
    validities: Vec<Range<SystemTime>>,
    /// Why the files cannot be used since they have changed.
    reload_problem: ArcSwapOption<String>,
}

impl TlsKeys {
    /// Reads the files.
    ///
    /// # Errors
    /// A file is missing, unreadable or holds something else; or certificate and key do not fit together.
    pub fn load(files: TlsFiles) -> Result<Self, TlsError> {
        if files.certificate.is_some() != files.key.is_some() {
            return Err(TlsError::Half);
        }
        let loaded = Loaded::parse(&files, read_all(&files, None)?)?;
        Ok(Self(Arc::new(ArcSwap::from_pointee(loaded))))
    }

    /// Reads the files again if they have changed. Returns whether they had. Open connections stay as they are.
    ///
    /// # Errors
    /// As [`TlsKeys::load`]; or the certificate in use is valid now, and the new one is not. What was read before stays in use.
    pub fn reload(&self) -> Result<bool, TlsError> {
        let former = self.loaded();
        let bytes = read_all(&former.files, Some(&former.bytes))?;
        if bytes == former.bytes {
            return Ok(false);
        }
        let new = Loaded::parse(&former.files, bytes)?;
        if let (None, Some(why), Some(path)) =
            (former.why_not_valid(), new.why_not_valid(), &new.files.certificate)
        {
            return Err(wrong(path, why.to_owned()));
        }
        self.0.store(Arc::new(new));
        Ok(true)
    }

    /// Reads the files again whenever they change, for as long as the future is polled.
    pub async fn keep_fresh(self) {
        let mut failures = 0_u32;
        loop {
            tokio::time::sleep(LOOK_INTERVAL).await;
            let keys = self.clone();
            match tokio::task::spawn_blocking(move || keys.reload()).await {
                Ok(Ok(false)) => {
                    failures = 0;
                    self.0.load().reload_problem.store(None);
                }
                Ok(Ok(true)) => {
                    failures = 0;
                    tracing::info!("certificates have changed: new connections use the new ones");
                }
                Ok(Err(error)) => {
                    failures += 1;
                    // The files may be in the middle of a change, so the first failure means nothing yet.
                    if failures % WARNING_LOOKS == 2 {
                        tracing::warn!(%error, "changed certificates cannot be used; the former ones stay in use");
                    }
                    if failures >= 2 {
                        self.0.load().reload_problem.store(Some(Arc::new(error.to_string())));
                    }
                }
                Err(error) => tracing::error!(%error, "certificates could not be looked at"),
            }
        }
    }

    /// Why [`TlsKeys::keep_fresh`] cannot use the changed files.
    pub fn reload_problem(&self) -> Option<Arc<String>> {
        self.0.load().reload_problem.load_full()
    }

    /// The latest start of validity among all certificates, including the authority's. `None` means that there are none.
    pub fn begins(&self) -> Option<SystemTime> {
        self.0.load().validities.iter().map(|valid| valid.start).max()
    }

    /// The earliest expiry among all certificates, including the authority's. `None` means that there are none.
    pub fn ends(&self) -> Option<SystemTime> {
        self.0.load().validities.iter().map(|valid| valid.end).min()
    }

    /// Whether there is a certificate to show.
    pub fn can_serve(&self) -> bool {
        self.0.load().server.is_some()
    }

    /// Whether there is a certificate that a client accepts as one of this host, if it trusts the authority.
    pub fn is_for_host(&self, host: &str) -> bool {
        let loaded = self.loaded();
        let own = loaded.own.as_ref().and_then(|own| own.cert.first());
        let own = own.and_then(|own| ParsedCertificate::try_from(own).ok());
        own.zip(server_name(host).ok())
            .is_some_and(|(own, name)| verify_server_name(&own, &name).is_ok())
    }

    /// Whether an authority is trusted.
    pub fn can_verify(&self) -> bool {
        self.0.load().servers.is_some()
    }

    /// Why replicas that trust the same authorities would refuse this certificate, as a server's or as a client's.
    /// The answer does not depend on the clock. Without a certificate or an authority it is `None`.
    pub fn replica_problem(&self) -> Option<String> {
        let loaded = self.loaded();
        let (own, others) = loaded.own.as_ref()?.cert.split_first()?;
        let (servers, clients) = loaded.servers.as_ref().zip(loaded.clients.as_ref())?;
        let time = UnixTime::since_unix_epoch(self.begins()?.duration_since(UNIX_EPOCH).ok()?);
        let Some(name) = replica_name_in(own) else {
            return Some(format!("it is for {:?}, and not for a replica", dns_names(own)));
        };
        let verified = servers
            .verify_server_cert(own, others, &name, &[], time)
            .and_then(|_| clients.verify_client_cert(own, others, time));
        verified.err().map(|error| format!("the trusted authorities do not accept it ({error})"))
    }

    pub(crate) fn loaded(&self) -> Arc<Loaded> {
        self.0.load_full()
    }
}

impl Loaded {
    fn parse(files: &TlsFiles, bytes: [Vec<u8>; 3]) -> Result<Self, TlsError> {
        let [certificate, key, authority] = &bytes;
        let mut validities = Vec::new();
        let (mut servers, mut clients, mut own) = (None, None, None);
        if let Some(path) = &files.authority {
            let trusted = certificates(path, authority)?;
            validities.extend(trusted.iter().filter_map(validity_of));
            let mut store = RootCertStore::empty();
            let added = trusted.into_iter().try_for_each(|certificate| store.add(certificate));
            added.map_err(|error| wrong(path, format!("not usable: {error}")))?;
            let trusted = Arc::new(store);
            let verifier = WebPkiClientVerifier::builder_with_provider(trusted.clone(), provider());
            let verifier = verifier.allow_unauthenticated().build();
            clients = Some(verifier.map_err(|error| rustls::Error::General(error.to_string()))?);
            let verifier = WebPkiServerVerifier::builder_with_provider(trusted, provider()).build();
            servers = Some(verifier.map_err(|error| rustls::Error::General(error.to_string()))?);
        }
        if let (Some(path), Some(key_path)) = (&files.certificate, &files.key) {
            let chain = certificates(path, certificate)?;
            validities.extend(chain.iter().filter_map(validity_of));
            own = Some(Arc::new(certified_key(path, chain, key_path, key)?));
        }
        let server = own.as_ref().map(|own| server_config(own, clients.clone()));
        let server = server.transpose()?.map(Arc::new);
        let (files, (outgoing, reload_problem)) = (files.clone(), Default::default());
        Ok(Self {
            files,
            bytes,
            server,
            clients,
            servers,
            own,
            outgoing,
            validities,
            reload_problem,
        })
    }

    /// Why this process's own certificate is not valid now.
    fn why_not_valid(&self) -> Option<&'static str> {
        let (valid, now) = (validity_of(self.own.as_ref()?.cert.first()?)?, SystemTime::now());
        match (now < valid.start, now > valid.end) {
            (true, _) => Some("the certificate is not valid yet"),
            (_, true) => Some("the certificate has expired"),
            _ => None,
        }
    }

    /// The settings of outgoing connections.
    pub(crate) fn client(&self, check: ServerCheck) -> Result<Arc<ClientConfig>, rustls::Error> {
        let made = &self.outgoing[check as usize];
        if let Some(config) = made.get() {
            return Ok(Arc::clone(config));
        }
        let none = || rustls::Error::General("no authority is given that could be trusted".into());
        let trusted = self.servers.clone().ok_or_else(none);
        let builder = ClientConfig::builder_with_provider(provider())
            .with_safe_default_protocol_versions()?;
        let builder = match check {
            ServerCheck::Host => builder.with_webpki_verifier(trusted?),
            ServerCheck::Replica => {
                let verifier = Arc::new(ServerAnywhere::Replica(trusted?));
                builder.dangerous().with_custom_certificate_verifier(verifier)
            }
            ServerCheck::Nothing => {
                builder.dangerous().with_custom_certificate_verifier(Arc::new(ServerAnywhere::Any))
            }
        };
        let config = match &self.own {
            None => builder.with_no_client_auth(),
            Some(own) if check == ServerCheck::Nothing => {
                builder.with_client_cert_resolver(Arc::new(IfTrusted(Arc::clone(own))))
            }
            Some(own) => builder.with_client_cert_resolver(resolver(own)),
        };
        Ok(Arc::clone(made.get_or_init(|| Arc::new(config))))
    }
}

fn resolver(own: &Arc<CertifiedKey>) -> Arc<SingleCertAndKey> {
    Arc::new(Arc::clone(own).into())
}

fn server_config(
    own: &Arc<CertifiedKey>,
    clients: Option<Arc<dyn ClientCertVerifier>>,
) -> Result<ServerConfig, rustls::Error> {
    let builder =
        ServerConfig::builder_with_provider(provider()).with_safe_default_protocol_versions()?;
    let builder = match clients {
        None => builder.with_no_client_auth(),
        Some(clients) => builder.with_client_cert_verifier(Arc::new(AnyClient(clients))),
    };
    Ok(builder.with_cert_resolver(resolver(own)))
}

fn certified_key(
    path: &Path,
    chain: Vec<CertificateDer<'static>>,
    key_path: &Path,
    key: &[u8],
) -> Result<CertifiedKey, TlsError> {
    let key = PrivateKeyDer::from_pem_slice(&tidied(key))
        .map_err(|error| wrong(key_path, format!("no private key in PEM: {}", in_words(&error))))?;
    CertifiedKey::from_der(chain, key, &provider()).map_err(|error| match error {
        rustls::Error::InconsistentKeys(_) => {
            wrong(key_path, format!("not the key of the certificate in {}", path.display()))
        }
        rustls::Error::InvalidCertificate(_) => wrong(path, format!("not usable: {error}")),
        _ => wrong(key_path, format!("not usable: {error}")),
    })
}
