//! Credentials: the entries of the access table, and the proofs by which a caller shows that it has one.

#![expect(missing_docs, reason = "a field has a comment only where its name does not say enough")]

use std::collections::BTreeMap;
use std::fmt::{self, Debug, Formatter};
use std::str::FromStr;

use derive_more::Display;
use serde::{Deserialize, Serialize};
use signpost_raft::machine::Index;

use super::sealing::SealedSecret;
use crate::routes::command::{BrokerName, ClusterName, Name};

/// What a caller may do. Each role may also do what the roles before it may.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, Display)]
#[display(rename_all = "lowercase")]
pub enum AccessRole {
    /// The caller has proved nothing. No credential has this role.
    Anonymous,
    /// The caller may read.
    Reader,
    /// The caller may register the brokers that its credential names.
    Broker,
    /// The caller may do everything.
    Admin,
}

/// Brokers that a credential may speak for: `DefaultCluster/broker-a`, `DefaultCluster/*` or `*/*`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, Display)]
#[display("{}/{}", cluster.as_deref().unwrap_or("*"), name.as_deref().unwrap_or("*"))]
pub struct BrokerPattern {
    /// `None` means every cluster.
    pub cluster: Option<ClusterName>,
    /// `None` means every broker.
    pub name: Option<BrokerName>,
}

impl BrokerPattern {
    /// Whether the pattern matches this broker. Without a cluster only the names are compared.
    pub(super) fn holds(&self, cluster: Option<&str>, name: &str) -> bool {
        let fits =
            |pattern: &Option<String>, name: &str| pattern.as_ref().is_none_or(|of| of == name);
        cluster.is_none_or(|cluster| fits(&self.cluster, cluster)) && fits(&self.name, name)
    }
}

impl FromStr for BrokerPattern {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let part = |part: &str| (part != "*").then(|| part.to_owned());
        let is_valid = |part: &str| part == "*" || !(part.is_empty() || part.contains('*'));
        match text.split_once('/') {
            Some((cluster, name)) if is_valid(cluster) && is_valid(name) => {
                Ok(Self { cluster: part(cluster), name: part(name) })
            }
            _ => Err("CLUSTER/BROKER, CLUSTER/* or */*, where * stands for a whole name".into()),
        }
    }
}

/// What proves that a caller has a credential.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Proof {
    /// RocketMQ's AccessKey and SecretKey, with which requests are signed. The secret is encrypted, not hashed, because
    /// a signature cannot be checked with a hash of the secret.
    SigningKey { access_key: String, secret: SealedSecret },
    /// A token for HTTP. Tokens are random and long, so a slow hash would gain nothing.
    Token { sha256: [u8; 32] },
    /// A client certificate that the trusted authority has issued, by one of its DNS names in lower case.
    Certificate { name: String },
    /// An address in a network such as `10.0.0.0/8`. This proves little, and is for brokers that can do nothing else.
    Network { network: String },
}

impl Proof {
    /// The name under which the proof is listed and revoked. It contains no secret.
    pub fn label(&self) -> String {
        match self {
            Self::SigningKey { access_key, .. } => label::key(access_key),
            Self::Token { sha256 } => label::token(sha256),
            Self::Certificate { name } => label::certificate(name),
            Self::Network { network } => format!("{}{network}", label::NETWORK),
        }
    }
}

impl Debug for Proof {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        write!(f, "Proof({})", self.label())
    }
}

/// The labels of proofs. Each label belongs to one credential at most, and so does each proof.
pub(super) mod label {
    pub(crate) const NETWORK: &str = "network:";

    pub(crate) fn key(access_key: &str) -> String {
        format!("key:{access_key}")
    }

    pub(crate) fn token(sha256: &[u8; 32]) -> String {
        format!("token:{}", hex::encode(&sha256[..4]))
    }

    pub(crate) fn certificate(name: &str) -> String {
        format!("cert:{name}")
    }
}

/// An entry of the access table.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Credential {
    pub role: AccessRole,
    /// The brokers that it may speak for, if its role is [`AccessRole::Broker`].
    pub brokers: Vec<BrokerPattern>,
    /// Its proofs, by label. To replace one, the new one is added before the old one is removed.
    pub proofs: BTreeMap<Name, KnownProof>,
}

/// A proof that a credential has.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct KnownProof {
    pub proof: Proof,
    /// The log index at which it was added.
    pub added: Index,
}

impl Credential {
    /// Whether it has a proof that only brokers may have.
    pub(super) fn has_network(&self) -> bool {
        self.proofs.values().any(|known| matches!(known.proof, Proof::Network { .. }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn patterns_hold_whole_names_or_all() {
        for (pattern, inside, outside) in [
            ("C/a", "C/a", "C/ab"),
            ("C/a", "C/a", "D/a"),
            ("C/*", "C/b", "D/b"),
            ("*/a", "D/a", "D/b"),
        ] {
            let of: BrokerPattern = pattern.parse().expect(pattern);
            assert_eq!(of.to_string(), pattern);
            let holds = |broker: &str| {
                let (cluster, name) = broker.split_once('/').expect("both");
                of.holds(Some(cluster), name)
            };
            assert!(holds(inside) && !holds(outside), "{pattern}");
        }
        let all: BrokerPattern = "*/*".parse().expect("all");
        assert!(all.holds(Some("C"), "a") && all.holds(None, "a"));
        for wrong in ["", "a", "/", "C/", "/a", "C/broker-*", "C*/a"] {
            wrong.parse::<BrokerPattern>().expect_err(wrong);
        }
    }

    #[test]
    fn labels_and_debug_output_show_no_secret() {
        let secret = SealedSecret::from(b"ciphertext".to_vec());
        let key = Proof::SigningKey { access_key: "ak".into(), secret };
        assert_eq!((&*key.label(), &*format!("{key:?}")), ("key:ak", "Proof(key:ak)"));
        let token = Proof::Token { sha256: [0xab; 32] };
        assert_eq!(format!("{token:?}"), "Proof(token:abababab)");
    }
}
