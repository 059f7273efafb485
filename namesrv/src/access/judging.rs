//! Who may do what. The replica that is called, the leader and the tables all decide by [`AccessTable::judge`].

#![expect(missing_docs, reason = "a field has a comment only where its name does not say enough")]

use serde::{Deserialize, Serialize};

use super::caller::Identity;
use super::change::AccessMode;
use super::credential::AccessRole;
use super::table::AccessTable;
use crate::routes::command::{BrokerKey, BrokerName, ClusterName};

/// A refusal shows at most this many characters of a broker's or cluster's name. Valid names are not longer.
const SHOWN_CHARS_MAX: usize = 255;

/// The rights that a call needs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Need<'a> {
    Anyone,
    Read,
    /// The caller must be allowed to speak for all these brokers.
    Broker(Vec<ClaimedBroker<'a>>),
    Admin,
    /// The caller must be an administrator in every mode: for membership, leadership and access control itself.
    AdminAlways,
}

/// A broker that a caller speaks for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct ClaimedBroker<'a> {
    /// `None` means that the request names no cluster.
    pub(crate) cluster: Option<&'a str>,
    pub(crate) name: &'a str,
}

impl<'a> Need<'a> {
    pub(crate) fn broker(key: &'a BrokerKey) -> Self {
        Self::brokers([key])
    }

    pub(crate) fn brokers(keys: impl IntoIterator<Item = &'a BrokerKey>) -> Self {
        let claimed =
            |key: &'a BrokerKey| ClaimedBroker { cluster: Some(&key.cluster), name: &key.name };
        Self::Broker(keys.into_iter().map(claimed).collect())
    }

    /// The right to speak for brokers that are known by their names alone.
    pub(crate) fn names(names: impl IntoIterator<Item = &'a BrokerName>) -> Self {
        let claimed = |name: &'a BrokerName| ClaimedBroker { cluster: None, name };
        Self::Broker(names.into_iter().map(claimed).collect())
    }

    /// The right to speak for the brokers of one name, whose cluster may not be known.
    pub(crate) fn group(cluster: Option<&'a str>, name: &'a str) -> Self {
        Self::Broker(vec![ClaimedBroker { cluster, name }])
    }

    fn role(&self) -> AccessRole {
        match self {
            Self::Anyone => AccessRole::Anonymous,
            Self::Read => AccessRole::Reader,
            Self::Broker(_) => AccessRole::Broker,
            Self::Admin | Self::AdminAlways => AccessRole::Admin,
        }
    }
}

/// Why a caller may not do something. Outcomes of log entries hold it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum Denial {
    #[error("this needs the role {needs}, not {has}")]
    Role { has: AccessRole, needs: AccessRole },
    /// `cluster` is None if the request names none.
    #[error("the credential does not name the broker {}/{name}", cluster.as_deref().unwrap_or("*"))]
    Broker { cluster: Option<ClusterName>, name: BrokerName },
    #[error("the credential, or this proof of it, was removed")]
    Removed,
    #[error("it is not known who asks for this")]
    Unnamed,
}

impl Denial {
    /// What the caller is told: who may not do what, and what helps.
    pub(crate) fn explain(&self, identity: &Identity, call: &str) -> String {
        match self {
            Self::Role { needs, .. } if *identity == Identity::Anonymous => format!(
                "{call} needs the role {needs}, and nothing has proved who asks for it; use a signing key, a token \
                 or a client certificate of a credential (`signpost access`); one that is unknown or revoked \
                 proves nothing, nor does a certificate that has expired, is not valid yet, or is not from the \
                 authority that the replicas trust"
            ),
            Self::Role { has, needs } => {
                format!("{identity} has the role {has}, and {call} needs the role {needs}")
            }
            Self::Broker { cluster, name } => {
                let cluster = cluster.as_deref().map_or_else(|| "*".to_owned(), excerpt);
                let name = excerpt(name);
                format!(
                    "{identity} may not speak for the broker {cluster}/{name}, as {call} does; \
                     `signpost access` changes for which brokers it may"
                )
            }
            Self::Removed => format!("{identity} was removed, so that {call} is not allowed"),
            Self::Unnamed => format!("it is not known who asks for {call}"),
        }
    }
}

/// Makes a name short and printable. A request may contain any text, and the refusal reaches logs, replicas and terminals.
fn excerpt(name: &str) -> String {
    let printable = |c: char| if c.is_control() { char::REPLACEMENT_CHARACTER } else { c };
    name.chars().take(SHOWN_CHARS_MAX).map(printable).collect()
}

impl AccessTable {
    /// Whether a caller has these rights, by the rules alone. The mode does not matter here.
    pub(crate) fn judge(&self, identity: &Identity, need: &Need<'_>) -> Result<(), Denial> {
        let (needs, has) = (need.role(), self.role_of(identity));
        if needs == AccessRole::Reader && self.settings().anonymous_reads {
            return Ok(());
        }
        if has < needs {
            let is_removed = matches!(identity, Identity::Credential { .. })
                && self.credential_of(identity).is_none();
            return Err(if is_removed { Denial::Removed } else { Denial::Role { has, needs } });
        }
        let (Need::Broker(claimed), AccessRole::Broker) = (need, has) else { return Ok(()) };
        let brokers =
            self.credential_of(identity).map_or(&[][..], |credential| &credential.brokers);
        let is_foreign = |of: &&ClaimedBroker<'_>| {
            !brokers.iter().any(|pattern| pattern.holds(of.cluster, of.name))
        };
        let Some(foreign) = claimed.iter().find(is_foreign) else { return Ok(()) };
        let (cluster, name) = (foreign.cluster.map(str::to_owned), foreign.name.to_owned());
        Err(Denial::Broker { cluster, name })
    }

    /// Whether a call with this need is refused if the rules do not allow it.
    pub(crate) fn enforces(&self, need: &Need<'_>) -> bool {
        self.mode() == AccessMode::Enforced || *need == Need::AdminAlways
    }
}
