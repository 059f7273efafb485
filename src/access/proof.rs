//! New proofs: what is sent to the name cluster, and the secret that its owner gets.

use std::path::{Path, PathBuf};
use std::{fs, io};

use ring::digest::{SHA256, digest};
use serde::Serialize;
use signpost_client::CallError;
use signpost_client::types::{CredentialEntry, NewProof, ProofAdded, Secret, SigningKey};

use super::{ProofOptions, SecretKind};
use crate::failure::Failure;
use crate::key_file;
use crate::new_file::{EXISTS, Readers, write_new};
use crate::output::{self, Format};
use crate::secrets::random_bytes;

/// A secret that was made here. Its owner gets it once.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(untagged)]
pub(super) enum MintedSecret {
    Token { token: Secret },
    SigningKey(SigningKey),
}

/// A proof that is about to be added.
#[derive(Debug)]
pub(crate) struct PreparedProof {
    pub(crate) proof: NewProof,
    /// The new secret. `None` means that none was made, because the owner already has what the proof needs.
    minted: Option<MintedSecret>,
    /// The new file that the secret is in.
    file: Option<PathBuf>,
}

/// What the command prints when it has added a proof.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct ShownProof<'a> {
    credential: &'a str,
    #[serde(flatten)]
    added: &'a ProofAdded,
    #[serde(skip_serializing_if = "Option::is_none")]
    file: Option<&'a Path>,
    /// `None` means that the secret is in the file, or that none was made.
    #[serde(flatten)]
    secret: Option<&'a MintedSecret>,
}

impl MintedSecret {
    fn make(kind: SecretKind, credential: &str) -> io::Result<Self> {
        let secret = Secret::from(hex::encode(random_bytes()?));
        Ok(match kind {
            SecretKind::Token => Self::Token { token: secret },
            SecretKind::SigningKey => {
                // Each key gets a new AccessKey, so that the old key can be revoked by its name.
                let number = hex::encode(&random_bytes()?[..4]);
                let access_key = format!("{credential}-{number}");
                Self::SigningKey(SigningKey { access_key, secret_key: secret })
            }
        })
    }

    fn proof(&self) -> NewProof {
        match self {
            Self::Token { token } => {
                NewProof::TokenSha256(hex::encode(digest(&SHA256, token.reveal().as_bytes())))
            }
            Self::SigningKey(key) => NewProof::SigningKey(key.clone()),
        }
    }

    /// The secret in the format of a `--token-file`, or of RocketMQ's `tools.yml`.
    fn text(&self) -> String {
        match self {
            Self::Token { token } => format!("{}\n", token.reveal()),
            Self::SigningKey(SigningKey { access_key, secret_key }) => {
                format!("accessKey: {access_key}\nsecretKey: {}\n", secret_key.reveal())
            }
        }
    }
}

impl PreparedProof {
    /// Makes or reads the proof that `options` ask for. If they name no kind, it makes a secret of the kind `usual`.
    pub(crate) fn prepare(
        credential: &str,
        options: &ProofOptions,
        usual: SecretKind,
    ) -> Result<Self, Failure> {
        let proof = match options {
            ProofOptions { import: Some(file), access_key, .. } => {
                NewProof::SigningKey(key_file::read_proof(file, access_key.as_deref())?)
            }
            ProofOptions { certificate_name: Some(name), .. } => {
                // Names in certificates are compared in lower case.
                NewProof::Certificate(name.trim().to_ascii_lowercase())
            }
            ProofOptions { network: Some(network), .. } => NewProof::Network(network.to_string()),
            ProofOptions { mint, out, .. } => {
                let minted = MintedSecret::make(mint.unwrap_or(usual), credential)?;
                if let Some(file) = out {
                    if file.exists() {
                        let advice = "choose another name. If an interrupted command has left it, its \
                                      secret may be unknown to the name cluster";
                        return Err(Failure::failed(format!(
                            "{} {EXISTS}: {advice}",
                            file.display()
                        )));
                    }
                    write_new(file, &minted.text(), Readers::Owner)?;
                }
                let proof = minted.proof();
                return Ok(Self { proof, minted: Some(minted), file: out.clone() });
            }
        };
        Ok(Self { proof, minted: None, file: None })
    }

    /// What is shown when the proof is valid.
    pub(super) fn shown<'a>(&'a self, name: &'a str, added: &'a ProofAdded) -> ShownProof<'a> {
        let secret = self.minted.as_ref().filter(|_| self.file.is_none());
        ShownProof { credential: name, added, file: self.file.as_deref(), secret }
    }

    /// Turns the error into a failure, and removes the secret's file unless the proof may have been added after all.
    pub(crate) fn not_added(&self, error: CallError, was_sent: bool) -> Failure {
        let Some(file) = &self.file else { return error.into() };
        if !was_sent || error.is_definite() {
            // If it cannot be removed, it does no harm.
            let _ = fs::remove_file(file);
            return error.into();
        }
        let kept = format!("{} is kept, for its secret may be valid", file.display());
        Failure::from(error).with_line(kept)
    }
}

impl ShownProof<'_> {
    /// Unlike other answers, one with a secret fails if nobody reads it.
    pub(super) fn print(&self, format: Format) -> Result<(), Failure> {
        let (name, label) = (self.credential, &self.added.label);
        let why = match (output::streamed(format, self, || self.for_people()), self.secret) {
            (Ok(true), _) | (Ok(false), None) => return Ok(()),
            (Err(error), None) => format!("that could not be printed: {error}"),
            (_, Some(_)) => format!(
                "its secret could not be printed: `revoke {name} --proof {label}`, then `rotate` with --mint and --out"
            ),
        };
        Err(Failure::failed(format!("{name} has the proof {label}, but {why}")))
    }

    pub(super) fn for_people(&self) -> String {
        let Self { credential, added, file, secret } = self;
        let ProofAdded { index, label } = added;
        let mut text = format!("{credential} has the proof {label}, at index {index}\n");
        text.extend(file.map(|file| format!("the secret is in {}\n", file.display())));
        text.extend(secret.map(|it| format!("this secret is shown only now:\n{}", it.text())));
        text
    }
}

/// The kind of secret that a credential has already.
pub(super) fn present_kind(credential: &CredentialEntry) -> Option<SecretKind> {
    let has = |kind: &str| credential.proofs.iter().any(|proof| proof.label.starts_with(kind));
    match (has("token:"), has("key:")) {
        (true, false) => Some(SecretKind::Token),
        (false, true) => Some(SecretKind::SigningKey),
        _ => None,
    }
}
