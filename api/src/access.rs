//! Access control: who may do what, and how that is changed.
//!
//! | call | body | answer |
//! | --- | --- | --- |
//! | `GET /v1/access` | | [`AccessStatus`] |
//! | `PUT /v1/access/credentials/{name}` | [`PutCredential`] | [`Written`](super::Written) |
//! | `DELETE /v1/access/credentials/{name}` | | [`Written`](super::Written) |
//! | `POST /v1/access/credentials/{name}/proofs` | [`NewProof`] | [`ProofAdded`] |
//! | `DELETE /v1/access/credentials/{name}/proofs/{label}` | | [`Written`](super::Written) |
//! | `PUT /v1/access/mode` | [`PutAccessMode`] | [`Written`](super::Written) |
//! | `GET`, `DELETE /v1/access/refusals` | | [`Refusals`] |
//! | `PUT /v1/access/broker-key` | [`SigningKey`] | [`Written`](super::Written) |
//! | `DELETE /v1/access/broker-key` | | [`Written`](super::Written) |
//! | `POST /v1/cluster/finish-upgrade` | | [`UpgradeFinished`] |
//!
//! All of them need an administrator, in every mode: otherwise anybody could become one before access control is
//! enforced. No answer holds a secret.

use derive_more::Display;
use serde::{Deserialize, Serialize};

use super::{Secret, null_is_default};

/// What a credential allows. Each role includes those before it.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Display, Serialize, Deserialize,
)]
#[display(rename_all = "lowercase")]
#[serde(rename_all = "lowercase")]
pub enum AccessRole {
    /// Reads routes, brokers, topics and KV configuration.
    Reader,
    /// Registers and changes the brokers whose names match the credential's patterns.
    Broker,
    /// Does everything.
    Admin,
}

/// What happens to a call that its caller may not make.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash, Display, Serialize, Deserialize)]
#[display(rename_all = "lowercase")]
#[serde(rename_all = "lowercase")]
pub enum AccessMode {
    /// The call is executed. Nobody is checked.
    #[default]
    Open,
    /// The call is executed, and listed as one that would be refused.
    Observe,
    /// The call is refused.
    Enforced,
}

/// Answer to `GET /v1/access`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct AccessStatus {
    /// What happens to calls that are not allowed.
    pub mode: AccessMode,
    /// Whether callers without a credential may read.
    pub anonymous_reads: bool,
    /// The AccessKey with which replicas sign their calls to brokers. `None` means that they do not sign.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub broker_key: Option<String>,
    /// Sorted by name.
    #[serde(default)]
    pub credentials: Vec<CredentialEntry>,
    /// Why this replica cannot judge every call as it should, for example because it lacks the key with which signing
    /// keys are encrypted.
    #[serde(default)]
    pub problems: Vec<String>,
}

/// One credential.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct CredentialEntry {
    /// Its name.
    pub name: String,
    /// What it allows.
    pub role: AccessRole,
    /// Patterns of broker names, for the role `broker`.
    #[serde(default)]
    pub brokers: Vec<String>,
    /// Sorted by label.
    #[serde(default)]
    pub proofs: Vec<ProofEntry>,
}

/// Something that proves that a caller is a credential's owner.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProofEntry {
    /// `key:<AccessKey>`, `token:<first 8 hexadecimal digits of its SHA-256>`, `cert:<DNS name>` or `network:<CIDR>`.
    pub label: String,
    /// Log index at which it was added.
    pub added: u64,
}

/// Body of `PUT /v1/access/credentials/{name}`, which creates a credential without proofs, or changes what one allows.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct PutCredential {
    /// What it allows.
    pub role: AccessRole,
    /// Patterns of broker names: `DefaultCluster/broker-a`, `DefaultCluster/*` or `*/*`. The role `broker` needs some.
    #[serde(default, deserialize_with = "null_is_default")]
    pub brokers: Vec<String>,
}

/// Body of `POST /v1/access/credentials/{name}/proofs`. A proof belongs to one credential alone.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum NewProof {
    /// The SHA-256 of a token's text, as 64 hexadecimal digits. HTTP requests carry the token itself.
    TokenSha256(String),
    /// A key with which RocketMQ's programs sign requests. The replicas need the secret itself, and store it encrypted.
    SigningKey(SigningKey),
    /// A DNS name in client certificates that the replicas' trusted authority has issued.
    Certificate(String),
    /// The callers' network, such as `10.1.0.0/16`. For brokers that can prove nothing else.
    Network(String),
}

/// RocketMQ's pair of keys: a name, and the secret that signatures are made with.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct SigningKey {
    /// RocketMQ's AccessKey. It is no secret.
    pub access_key: String,
    /// RocketMQ's SecretKey.
    pub secret_key: Secret,
}

/// Answer to `POST /v1/access/credentials/{name}/proofs`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProofAdded {
    /// Log index at which it was added.
    pub index: u64,
    /// The proof's name in lists, and in the call that revokes it.
    pub label: String,
}

/// Body of `PUT /v1/access/mode`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct PutAccessMode {
    /// What happens to calls that are not allowed from now on.
    pub mode: AccessMode,
    /// Whether callers without a credential may read. `None` keeps the present setting.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub anonymous_reads: Option<bool>,
    /// Enforces access control even if calls of the last 24 hours would have been refused, or a member does not answer.
    #[serde(default, deserialize_with = "null_is_default")]
    pub force: bool,
}

/// Answer to `GET /v1/access/refusals`, and to `DELETE`, which returns the refusals and clears them.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Refusals {
    /// Calls of the last 24 hours that were refused, or would be if access control were enforced.
    pub refusals: Vec<RefusedCalls>,
    /// Members whose refusals are missing, because they did not answer.
    #[serde(default)]
    pub missing_members: Vec<MemberProblem>,
    /// Members that cannot judge every call.
    #[serde(default)]
    pub misjudging_members: Vec<MemberProblem>,
}

/// Calls of one kind, by one caller.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct RefusedCalls {
    /// The caller's credential. `None` means that the caller has proved nothing.
    pub credential: Option<String>,
    /// The caller's IP address. `None` means that it is not known.
    pub host: Option<String>,
    /// The call, such as `103 REGISTER_BROKER` or `PUT /v1/topics/{topic}`.
    pub call: String,
    /// Why it is not allowed, and what would allow it.
    pub why: String,
    /// How many there were.
    pub count: u64,
    /// How long ago the first one came, in milliseconds.
    pub first_age_ms: u64,
    /// How long ago the last one came, in milliseconds.
    pub last_age_ms: u64,
}

/// What is wrong with a member.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemberProblem {
    /// Its node id.
    pub id: u64,
    /// What is wrong.
    pub problem: String,
}

/// Answer to `POST /v1/cluster/finish-upgrade`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct UpgradeFinished {
    /// Log index at which the version took effect.
    pub index: u64,
    /// The version of log and peers' protocol that all members use now.
    pub cluster_version: u32,
}
