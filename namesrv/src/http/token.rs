//! The admin token. Whoever can read the data directory may operate the cluster.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Read, Write};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;

use signpost_api::Secret;
use subtle::ConstantTimeEq;
use uuid::Uuid;

/// The name of the admin token's file in the data directory.
pub const ADMIN_TOKEN_FILE: &str = "admin-token";

/// At most this many bytes of a token file are read.
const TOKEN_BYTES_MAX: u64 = 4096;
const TOKEN_BYTES_MIN: usize = 16;

/// The secret that makes a caller this replica's operator, who may make every call. Logs never show it.
#[derive(Debug, Clone)]
pub struct AdminToken(Secret);

impl AdminToken {
    /// A token of 16 or more visible ASCII characters.
    pub fn new(secret: &str) -> Result<Self, String> {
        if secret.len() < TOKEN_BYTES_MIN || !secret.bytes().all(|byte| byte.is_ascii_graphic()) {
            return Err(format!(
                "an admin token must be at least {TOKEN_BYTES_MIN} visible ASCII characters"
            ));
        }
        Ok(Self(secret.into()))
    }

    /// The secret itself, to be passed to a client.
    pub fn secret(&self) -> &str {
        self.0.reveal()
    }

    /// Whether `shown` is this token. The comparison takes the same time for every wrong token of the same length.
    pub(super) fn equals(&self, shown: &str) -> bool {
        shown.as_bytes().ct_eq(self.secret().as_bytes()).into()
    }
}

/// Reads the admin token of this data directory. The first start creates it, with mode 0600.
///
/// # Errors
/// When the file cannot be read or written, or holds no token.
pub fn admin_token(data_dir: &Path) -> io::Result<AdminToken> {
    let path = data_dir.join(ADMIN_TOKEN_FILE);
    let token = match read(&path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            create(data_dir, &path).and_then(|()| read(&path))
        }
        other => other,
    };
    token.map_err(|error| io::Error::new(error.kind(), format!("{}: {error}", path.display())))
}

fn read(path: &Path) -> io::Result<AdminToken> {
    let mut text = String::new();
    File::open(path)?.take(TOKEN_BYTES_MAX).read_to_string(&mut text)?;
    AdminToken::new(text.trim()).map_err(|reason| {
        let advice = format!("{reason}; remove the file to have a new one minted");
        io::Error::new(io::ErrorKind::InvalidData, advice)
    })
}

/// Writes another file and renames it, so that a crash leaves no token or a whole one.
fn create(data_dir: &Path, path: &Path) -> io::Result<()> {
    let secret = random_text() + "\n";
    let draft = path.with_extension("new");
    match fs::remove_file(&draft) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
        _ => {}
    }
    let mut file = OpenOptions::new().write(true).create_new(true).mode(0o600).open(&draft)?;
    file.write_all(secret.as_bytes())?;
    file.sync_all()?;
    fs::rename(&draft, path)?;
    File::open(data_dir)?.sync_all()
}

/// 244 random bits from the operating system.
pub(super) fn random_text() -> String {
    format!("{}{}", Uuid::new_v4().simple(), Uuid::new_v4().simple())
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt as _;

    use super::*;

    #[test]
    fn it_is_created_once_and_only_its_owner_may_read_it() {
        let dir = tempfile::tempdir().expect("temp dir");
        let first = admin_token(dir.path()).expect("created");
        let again = admin_token(dir.path()).expect("read");
        assert_eq!(first.secret(), again.secret());
        assert_eq!(first.secret().len(), 64);
        assert!(!format!("{first:?}").contains(first.secret()));
        let file = fs::metadata(dir.path().join(ADMIN_TOKEN_FILE)).expect("file");
        assert_eq!(file.permissions().mode() & 0o777, 0o600);
        let other = tempfile::tempdir().expect("temp dir");
        assert_ne!(first.secret(), admin_token(other.path()).expect("created").secret());
    }

    #[test]
    fn an_empty_file_is_not_an_empty_token() {
        let dir = tempfile::tempdir().expect("temp dir");
        fs::write(dir.path().join(ADMIN_TOKEN_FILE), "\n").expect("written");
        let error = admin_token(dir.path()).expect_err("no token in it");
        assert_eq!(error.kind(), io::ErrorKind::InvalidData);
    }

    #[test]
    fn a_file_that_cannot_be_read_is_named() {
        let dir = tempfile::tempdir().expect("temp dir");
        fs::create_dir(dir.path().join(ADMIN_TOKEN_FILE)).expect("made");
        let error = admin_token(dir.path()).expect_err("no file");
        assert!(error.to_string().contains(ADMIN_TOKEN_FILE), "{error}");
    }
}
