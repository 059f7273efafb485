//! A certificate authority for tests, and keys that it has certified.

use std::fs;
use std::ops::Range;
use std::time::{Duration, SystemTime};

use signpost_tls::issue::Authority;
use signpost_tls::{TlsFiles, TlsKeys};
use tempfile::TempDir;

pub const DAY: Duration = Duration::from_hours(24);

pub struct TestAuthority {
    /// It holds `ca.crt`, and the last certificate that was issued with its key.
    pub dir: TempDir,
    authority: Authority,
}

impl TestAuthority {
    #[expect(clippy::new_without_default, reason = "each one is another authority")]
    pub fn new() -> Self {
        let (authority, issued) = Authority::create("test", DAY).expect("an authority");
        Self::of(authority, &issued.certificate)
    }

    pub fn of(authority: Authority, certificate: &str) -> Self {
        let dir = TempDir::new().expect("a directory");
        fs::write(dir.path().join("ca.crt"), certificate).expect("written");
        Self { dir, authority }
    }

    pub fn files(&self) -> TlsFiles {
        TlsFiles::in_dir(self.dir.path())
    }

    /// The keys of somebody with these names, who trusts this authority.
    pub fn keys(&self, names: &[&str]) -> TlsKeys {
        self.keys_for(names, SystemTime::now() - DAY..SystemTime::now() + DAY)
    }

    /// Like `keys`, but the certificate is valid in this period.
    pub fn keys_for(&self, names: &[&str], valid: Range<SystemTime>) -> TlsKeys {
        let names = names.iter().map(|name| (*name).to_owned()).collect();
        let issued = self.authority.issue_for(names, valid).expect("names");
        fs::write(self.dir.path().join("tls.crt"), issued.certificate).expect("written");
        fs::write(self.dir.path().join("tls.key"), issued.key).expect("written");
        TlsKeys::load(self.files()).expect("usable")
    }

    /// What somebody without a certificate needs to trust this authority.
    pub fn trust(&self) -> TlsKeys {
        TlsKeys::load(TlsFiles { certificate: None, key: None, ..self.files() }).expect("usable")
    }
}
