//! An authority, and keys that it has certified.

use std::fs;
use std::time::Duration;

use signpost_tls::issue::Authority;
use signpost_tls::{TlsFiles, TlsKeys};
use tempfile::TempDir;

const DAY: Duration = Duration::from_secs(24 * 3600);

pub struct TestAuthority {
    dir: TempDir,
    authority: Authority,
}

impl Default for TestAuthority {
    fn default() -> Self {
        Self::new()
    }
}

impl TestAuthority {
    pub fn new() -> Self {
        let dir = TempDir::new().expect("a directory");
        let (authority, issued) = Authority::create("test", DAY).expect("an authority");
        fs::write(dir.path().join("ca.crt"), issued.certificate).expect("written");
        Self { dir, authority }
    }

    /// The keys of somebody with these names, who trusts this authority.
    pub fn keys(&self, names: &[&str]) -> TlsKeys {
        let names = names.iter().map(|name| (*name).to_owned()).collect();
        let issued = self.authority.issue(names, DAY).expect("names");
        let files = TlsFiles::in_dir(self.dir.path());
        fs::write(self.dir.path().join("tls.crt"), issued.certificate).expect("written");
        fs::write(self.dir.path().join("tls.key"), issued.key).expect("written");
        TlsKeys::load(files).expect("usable")
    }

    /// What somebody without a certificate needs to trust this authority.
    pub fn trust(&self) -> TlsKeys {
        let authority = Some(self.dir.path().join("ca.crt"));
        TlsKeys::load(TlsFiles { authority, ..TlsFiles::default() }).expect("usable")
    }
}
