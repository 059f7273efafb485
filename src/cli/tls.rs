//! Options that name certificates and keys: the same for services and for commands that ask them.

use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};

use clap::{Args, ValueEnum};
use signpost_tls::{PortSecurity, TlsError, TlsFiles, TlsKeys};

/// Where certificate, private key and trusted authority are, as PEM.
#[derive(Debug, Clone, Default, Args)]
pub(crate) struct TlsOptions {
    /// Directory with tls.crt, tls.key and ca.crt, as `signpost certs` makes it; each file may be
    /// replaced by one of the next three options
    #[arg(long, global = true, value_name = "DIR")]
    pub(crate) tls_dir: Option<PathBuf>,
    /// Certificates of the trusted certificate authorities
    #[arg(long, global = true, value_name = "FILE")]
    tls_ca: Option<PathBuf>,
    /// Certificate of this process, which others see
    #[arg(long, visible_alias = "cert", global = true, value_name = "FILE")]
    tls_cert: Option<PathBuf>,
    /// Private key of the certificate
    #[arg(long, visible_alias = "key", global = true, value_name = "FILE")]
    tls_key: Option<PathBuf>,
    /// A file may be a pipe, which can be read only once.
    #[arg(skip)]
    loaded: Arc<OnceLock<Result<TlsKeys, String>>>,
}

/// What a port serves, as it is written.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum PortProtocol {
    /// Plain text only
    Plain,
    /// TLS and plain text: the first byte of a connection tells them apart
    Both,
    /// TLS only
    Tls,
}

impl TlsOptions {
    /// The options with their files.
    pub(crate) fn options(&self) -> [(&'static str, &Option<PathBuf>); 4] {
        let Self { tls_dir, tls_ca, tls_cert, tls_key, .. } = self;
        [("tls-dir", tls_dir), ("tls-ca", tls_ca), ("tls-cert", tls_cert), ("tls-key", tls_key)]
    }

    /// Whether any file is named.
    pub(crate) fn is_given(&self) -> bool {
        self.files() != TlsFiles::default()
    }

    /// Whether a certificate for this process is named.
    pub(crate) fn has_certificate(&self) -> bool {
        self.files().certificate.is_some()
    }

    pub(crate) fn certificate_dir(&self) -> Option<PathBuf> {
        self.files().certificate.as_deref().and_then(Path::parent).map(Path::to_owned)
    }

    /// Reads the files, at the first call. `None` means that none is named.
    /// An error begins with the name of the option.
    pub(crate) fn load(&self) -> Result<Option<TlsKeys>, String> {
        let named = |error| format!("{}: {error}", self.option_of(&error));
        let load = || TlsKeys::load(self.files()).map_err(named);
        self.is_given().then(|| self.loaded.get_or_init(load).clone()).transpose()
    }

    /// Like [`Self::load`], and follows changes of the files for as long as the command runs.
    pub(crate) fn load_and_follow(&self) -> Result<Option<TlsKeys>, String> {
        let keys = self.load()?;
        if let (Some(keys), Ok(runtime)) = (&keys, tokio::runtime::Handle::try_current()) {
            runtime.spawn(keys.clone().keep_fresh());
        }
        Ok(keys)
    }

    fn files(&self) -> TlsFiles {
        let of_dir = self.tls_dir.as_deref().map(TlsFiles::in_dir).unwrap_or_default();
        TlsFiles {
            certificate: self.tls_cert.clone().or(of_dir.certificate),
            key: self.tls_key.clone().or(of_dir.key),
            authority: self.tls_ca.clone().or(of_dir.authority),
        }
    }

    fn option_of(&self, error: &TlsError) -> &'static str {
        let file = match error {
            TlsError::File { path, .. } | TlsError::Content { path, .. } => path,
            TlsError::Half | TlsError::Rustls(_) => return "tls-cert",
        };
        // The first option names a directory. It is blamed only if no other option names the path.
        let naming =
            self.options().into_iter().skip(1).find(|(_, named)| named.as_ref() == Some(file));
        naming.map_or("tls-dir", |(option, _)| option)
    }
}

impl PortProtocol {
    /// Chooses what a port serves. The default is both TLS and plain text if there is a certificate, else plain text.
    ///
    /// # Errors
    /// TLS is asked for, and there is no certificate.
    pub(crate) fn choose(
        option: &str,
        asked: Option<Self>,
        keys: Option<&TlsKeys>,
    ) -> Result<PortSecurity, String> {
        let keys = keys.filter(|keys| keys.can_serve()).cloned();
        match (asked, keys) {
            (Some(Self::Plain), _) | (None, None) => Ok(PortSecurity::Plain),
            (Some(Self::Both) | None, Some(keys)) => Ok(PortSecurity::Both(keys)),
            (Some(Self::Tls), Some(keys)) => Ok(PortSecurity::TlsOnly(keys)),
            (Some(Self::Both | Self::Tls), None) => Err(format!(
                "{option}: TLS needs a certificate and its key: give --tls-dir, or --tls-cert and --tls-key"
            )),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::fixtures::{certificate_dir, parse};

    fn options(line: &str) -> TlsOptions {
        parse(line)
    }

    #[test]
    fn single_files_replace_those_of_the_directory() {
        let given = options("--tls-dir /d --tls-ca /other/ca.pem");
        let files = given.files();
        assert_eq!(files.certificate.as_deref(), Some(Path::new("/d/tls.crt")));
        assert_eq!(files.authority.as_deref(), Some(Path::new("/other/ca.pem")));
        assert_eq!(given.certificate_dir().as_deref(), Some(Path::new("/d")));
        let short = options("--cert c.pem --key k.pem");
        assert_eq!(short.files().key.as_deref(), Some(Path::new("k.pem")));
        assert!(!options("").is_given() && !options("--tls-ca c").has_certificate());
    }

    #[test]
    fn an_error_names_the_option_whose_file_it_is_about() {
        let dir = certificate_dir();
        let path = dir.path().display();
        assert!(options(&format!("--tls-dir {path}")).load().expect("read").is_some());
        assert!(options("").load().expect("nothing to read").is_none());
        for (line, option) in [
            (format!("--tls-dir {path}/none"), "tls-dir: "),
            (format!("--tls-dir {path} --tls-ca {path}"), "tls-ca: "),
            (format!("--tls-dir {path} --tls-ca {path}/none"), "tls-ca: "),
            (format!("--tls-dir {path} --tls-ca {path}/tls.key"), "tls-ca: "),
            (format!("--tls-cert {path}/tls.crt"), "tls-cert: "),
            (format!("--tls-cert {path}/tls.crt --tls-key {path}/ca.crt"), "tls-key: "),
        ] {
            let said = options(&line).load().expect_err(&line);
            assert!(said.starts_with(option), "{line}: {said}");
        }
    }
}
