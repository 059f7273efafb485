//! Files with certificates and keys, and what can be wrong with them.

use std::fs;
use std::io::{self, Read as _};
use std::path::{Path, PathBuf};

use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::{self, PemObject as _};

/// No certificate or key file is larger.
const FILE_BYTES_MAX: u64 = 1 << 20;

/// Where certificate, key and trusted authority are, as PEM.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct TlsFiles {
    /// The certificate of this process, with its intermediate certificates. Servers need one.
    pub certificate: Option<PathBuf>,
    /// Its private key.
    pub key: Option<PathBuf>,
    /// The authorities whose certificates are trusted.
    pub authority: Option<PathBuf>,
}

impl TlsFiles {
    /// `tls.crt`, `tls.key` and `ca.crt` in a directory, as `signpost certs` and Kubernetes name them.
    pub fn in_dir(dir: &Path) -> Self {
        let file = |name| Some(dir.join(name));
        Self { certificate: file("tls.crt"), key: file("tls.key"), authority: file("ca.crt") }
    }
}

/// Why certificates or keys cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum TlsError {
    /// A file cannot be read.
    #[error("{path}: {error}")]
    File {
        /// The file.
        path: PathBuf,
        /// Why it cannot be read.
        error: io::Error,
    },
    /// A file does not hold what it should.
    #[error("{path}: {problem}")]
    Content {
        /// The file.
        path: PathBuf,
        /// What is wrong.
        problem: String,
    },
    /// Only one of certificate and key is given.
    #[error("a certificate needs its private key, and a key its certificate: give both files")]
    Half,
    /// rustls refuses the certificates or the key.
    #[error("certificate and key cannot be used: {0}")]
    Rustls(#[from] rustls::Error),
}

/// The contents of the certificate, key and authority files, in this order; empty where no file is given. A pipe
/// cannot be read again, so it keeps its `former` content.
pub(crate) fn read_all(
    files: &TlsFiles,
    former: Option<&[Vec<u8>; 3]>,
) -> Result<[Vec<u8>; 3], TlsError> {
    let is_pipe = |path: &Path| path.metadata().is_ok_and(|file| !file.is_file() && !file.is_dir());
    let read = |at: usize, path: &Option<PathBuf>| match (path, former) {
        (None, _) => Ok(Vec::new()),
        (Some(path), Some(former)) if is_pipe(path) => Ok(former[at].clone()),
        (Some(path), _) => {
            read_file(path).map_err(|error| TlsError::File { path: path.clone(), error })
        }
    };
    Ok([read(0, &files.certificate)?, read(1, &files.key)?, read(2, &files.authority)?])
}

fn read_file(path: &Path) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    fs::File::open(path)?.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes)?;
    if bytes.len() as u64 > FILE_BYTES_MAX {
        let why = format!("larger than {FILE_BYTES_MAX} bytes, which no certificate is");
        return Err(io::Error::new(io::ErrorKind::InvalidData, why));
    }
    Ok(bytes)
}

/// The certificates in the text of a file, at least one.
pub(crate) fn certificates(
    path: &Path,
    pem: &[u8],
) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    match CertificateDer::pem_slice_iter(&tidied(pem)).collect::<Result<Vec<_>, _>>() {
        Ok(found) if found.is_empty() => Err(wrong(path, "no certificate in PEM".into())),
        Ok(found) => Ok(found),
        Err(error) => Err(wrong(path, format!("no certificate in PEM: {}", in_words(&error)))),
    }
}

/// Removes byte-order marks, and adds the newline that joined files may lack between END and BEGIN. Otherwise the PEM
/// parser would silently skip the next section.
pub(crate) fn tidied(pem: &[u8]) -> Vec<u8> {
    let text = String::from_utf8_lossy(pem).replace('\u{feff}', "");
    text.replace("----------BEGIN", "-----\n-----BEGIN").into_bytes()
}

/// Why a text is no PEM. The library's own messages would show parts of the text as lists of numbers.
pub(crate) fn in_words(error: &pem::Error) -> String {
    match error {
        pem::Error::MissingSectionEnd { .. } => "the file is cut short before its END line".into(),
        pem::Error::IllegalSectionStart { .. } => "a BEGIN line is damaged or cut short".into(),
        other => other.to_string(),
    }
}

/// The error for a file with the wrong content.
pub(crate) fn wrong(path: &Path, problem: String) -> TlsError {
    TlsError::Content { path: path.to_owned(), problem }
}
