//! What can be changed in the access table. The log stores these types, so variants and fields are only ever appended.

#![expect(missing_docs, reason = "a field has a comment only where its name does not say enough")]

use serde::{Deserialize, Serialize};
pub use signpost_api::AccessMode;
use smart_default::SmartDefault;

use super::credential::{AccessRole, BrokerPattern, Credential, Proof};
use super::sealing::SealedSecret;
use crate::routes::command::Name;

#[derive(Debug, Clone, SmartDefault, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct AccessSettings {
    #[default(AccessMode::Open)]
    pub(crate) mode: AccessMode,
    /// Whether anonymous callers may read.
    #[default(true)]
    pub(crate) anonymous_reads: bool,
    /// The key with which calls to brokers are signed.
    pub(crate) brokers_key: Option<BrokersKey>,
}

/// The key with which the name service signs its calls to brokers: RocketMQ's AccessKey and SecretKey.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BrokersKey {
    pub access_key: String,
    pub secret: SealedSecret,
}

/// A change of the access table.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum AccessChange {
    /// Creates a credential, or changes its role and brokers. Its proofs stay.
    PutCredential { name: String, role: AccessRole, brokers: Vec<BrokerPattern> },
    /// Removes a credential with all its proofs.
    RemoveCredential { name: String },
    /// Adds a proof to a credential. If the credential already has this signing key, the key's secret is replaced.
    AddProof { credential: String, proof: Proof },
    /// Removes a proof from a credential.
    RemoveProof { credential: String, label: String },
    /// Changes settings. What is `None` stays as it is.
    SetMode { mode: Option<AccessMode>, anonymous_reads: Option<bool> },
    /// Sets or removes the key with which calls to brokers are signed.
    SetBrokersKey(Option<BrokersKey>),
}

/// Why the table has refused a change. Nothing was changed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum AccessConflict {
    /// There is no such credential.
    UnknownCredential { name: String },
    /// This credential has the proof already, or another one with the same label.
    ProofTaken { label: String, credential: String },
    /// Only a credential with the role [`AccessRole::Broker`] may be proved by a network.
    NetworkProvesBrokersOnly { credential: String },
}

/// The one row that a change writes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum AccessWrite {
    Settings(AccessSettings),
    /// `None` means that the credential is removed.
    Credential(Name, Option<Credential>),
}
