//! Signing secrets are encrypted before they enter the log, with a key that every replica has in a file. So neither the
//! log nor a snapshot nor a backup reveals a secret.

use std::fs::File;
use std::io::Read as _;
use std::path::Path;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use ring::aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use ring::rand::{SecureRandom as _, SystemRandom};
use serde::{Deserialize, Serialize};

/// The length of the key, before it is encoded.
const KEY_BYTES: usize = 32;

/// At most this many bytes of a key file are read.
const FILE_BYTES_MAX: u64 = 4096;

/// A secret in plain text. Unlike the type of the HTTP API, it cannot be encoded: so no log entry, and no call between
/// replicas, can hold one.
#[derive(derive_more::Debug, Clone, PartialEq, Eq)]
#[debug("Secret(..)")]
pub(crate) struct Secret(String);

impl Secret {
    /// The secret itself, to sign or to check a signature.
    pub(crate) fn expose(&self) -> &str {
        &self.0
    }
}

/// An encrypted secret: the nonce, the ciphertext and its tag.
#[derive(derive_more::Debug, Clone, PartialEq, Eq, Serialize, Deserialize, derive_more::From)]
#[debug("SealedSecret(..)")]
pub struct SealedSecret(Vec<u8>);

/// The cluster's key for signing secrets.
#[derive(derive_more::Debug)]
#[debug("SecretsKey(..)")]
pub(crate) struct SecretsKey(LessSafeKey);

impl SecretsKey {
    /// Reads the key from a file.
    pub(crate) fn load(file: &Path) -> Result<Self, String> {
        let mut text = String::new();
        File::open(file)
            .and_then(|file| file.take(FILE_BYTES_MAX).read_to_string(&mut text))
            .map_err(|error| format!("{}: {error}", file.display()))?;
        Self::parse(&text).ok_or_else(|| {
            format!("{}: it does not hold {KEY_BYTES} bytes in base64", file.display())
        })
    }

    /// The key from its text. Returns `None` if the text is not a key.
    fn parse(text: &str) -> Option<Self> {
        let bytes = STANDARD.decode(text.trim_start_matches('\u{feff}').trim()).ok()?;
        // This fails if the length is wrong.
        Some(Self(LessSafeKey::new(UnboundKey::new(&AES_256_GCM, &bytes).ok()?)))
    }

    /// Encrypts the secret of this AccessKey of this credential. The result cannot be used for another key or credential.
    ///
    /// # Errors
    /// The system gives no random numbers.
    pub(crate) fn seal(
        &self,
        credential: &str,
        access_key: &str,
        secret: &str,
    ) -> Result<SealedSecret, String> {
        let mut nonce = [0; NONCE_LEN];
        SystemRandom::new().fill(&mut nonce).map_err(|_| "the system has no random numbers")?;
        let mut bytes = secret.as_bytes().to_vec();
        let unique = Nonce::assume_unique_for_key(nonce);
        self.0
            .seal_in_place_append_tag(unique, owner(credential, access_key), &mut bytes)
            .expect("a secret is far below the limit of 64 GiB");
        Ok(SealedSecret([&nonce[..], &bytes].concat()))
    }

    /// Decrypts a secret. `None` means that it was encrypted with another key, or for another AccessKey or credential.
    pub(crate) fn open(
        &self,
        credential: &str,
        access_key: &str,
        sealed: &SealedSecret,
    ) -> Option<Secret> {
        let (nonce, ciphertext) = sealed.0.split_first_chunk::<NONCE_LEN>()?;
        let mut bytes = ciphertext.to_vec();
        let nonce = Nonce::assume_unique_for_key(*nonce);
        let opened = self.0.open_in_place(nonce, owner(credential, access_key), &mut bytes).ok()?;
        String::from_utf8(opened.to_vec()).ok().map(Secret)
    }
}

/// The associated data (AAD) of an encrypted secret. The length prefix keeps the two names apart.
fn owner(credential: &str, access_key: &str) -> Aad<Vec<u8>> {
    let length = (credential.len() as u64).to_le_bytes();
    Aad::from([&length[..], credential.as_bytes(), access_key.as_bytes()].concat())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(byte: u8) -> SecretsKey {
        SecretsKey::parse(&STANDARD.encode([byte; KEY_BYTES])).expect("a key")
    }

    #[test]
    fn a_secret_is_opened_only_with_its_key_and_for_its_owner() {
        let secret = Secret("not-a-real-secret".into());
        let sealed = key(1).seal("ops", "ak", secret.expose()).expect("sealed");
        assert_eq!(key(1).open("ops", "ak", &sealed), Some(secret.clone()));
        assert_eq!(key(2).open("ops", "ak", &sealed), None, "another key");
        for (credential, access_key) in [("dev", "ak"), ("ops", "al"), ("op", "sak"), ("", "")] {
            assert_eq!(key(1).open(credential, access_key, &sealed), None);
        }
        for at in 0..sealed.0.len() {
            let mut damaged = sealed.clone();
            damaged.0[at] ^= 1;
            assert_eq!(key(1).open("ops", "ak", &damaged), None, "byte {at}");
        }
        assert_eq!(key(1).open("ops", "ak", &SealedSecret(vec![0; 5])), None);
        let again = key(1).seal("ops", "ak", secret.expose()).expect("sealed");
        assert_ne!(again, sealed, "equal secrets look different");
        let shown = format!("{secret:?} {sealed:?} {:?}", key(1));
        assert_eq!(shown, "Secret(..) SealedSecret(..) SecretsKey(..)");
    }

    #[test]
    fn a_file_that_holds_no_key_is_named() {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let file = dir.path().join("secrets.key");
        let said = |file: &Path| SecretsKey::load(file).expect_err("no key");
        assert!(said(&file).contains("secrets.key"));
        for (text, is_key) in [
            (format!("{}\n", STANDARD.encode([7; KEY_BYTES])), true),
            (STANDARD.encode([7; KEY_BYTES - 1]), false),
            (STANDARD.encode([7; KEY_BYTES + 1]), false),
            (String::new(), false),
            ("no base64".to_owned(), false),
            ("A".repeat(1 << 20), false),
        ] {
            std::fs::write(&file, &text).expect("written");
            assert_eq!(SecretsKey::load(&file).is_ok(), is_key, "{} bytes", text.len());
        }
        assert!(said(dir.path()).contains(&dir.path().display().to_string()));
    }
}
