//! Why a call was not done, or may not have been. The HTTP API and the gateway for RocketMQ's protocol share this
//! error; [`ServiceError::wire`] says how they report it (docs/HTTP.md, "Errors").

use std::fmt::Display;

use serde::{Deserialize, Serialize};
use signpost_raft::machine::{Index, NodeId};
use signpost_remoting::namesrv::HeaderError;
use signpost_remoting::response;
use strum::IntoStaticStr;
use uuid::Uuid;

use crate::access::{AccessConflict, Identity};
use crate::routes::command::{Claim, Refusal};
use crate::routes::group::GroupRefusal;

/// What was looked for and does not exist.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum Missing {
    /// `modified` is the index of the topic's deletion, or else the index below which this replica knows of no deletions.
    #[error("No topic route info in name server for the topic: {topic}")]
    Topic { topic: String, modified: Index },
    #[error("no config item, namespace: {namespace} key: {key}")]
    KvKey { namespace: String, key: String },
    #[error("no broker named {0} is registered")]
    Broker(String),
    #[error("no alarm of kind {0} is raised")]
    Alarm(String),
    #[error("no namespace {0} of KV configuration")]
    KvNamespace(String),
    #[error("no credential named {0}")]
    Credential(String),
}

/// Why a replica cannot serve at the moment. Nothing was done. A variant's name is the `reason` that HTTP clients see.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error, IntoStaticStr)]
#[strum(serialize_all = "kebab-case")]
pub enum Unavailable {
    #[error("no leader is known; retry")]
    NoLeader,
    /// A forwarded call has reached a replica that does not lead. Calls are forwarded only once.
    #[error("the replica that received the call {}", describe_leader(.leader))]
    NotLeader { leader: Option<NodeId> },
    #[error("the leader cannot be reached: {0}")]
    LeaderUnreachable(String),
    /// No quorum confirmed the read, or the leadership, before the deadline.
    #[error("no quorum confirmed in time; nothing was done")]
    NoQuorum,
    /// This replica had not applied everything up to `min_index` before the deadline.
    #[error("this replica has applied up to {applied}, not yet {min_index}")]
    Behind { applied: Index, min_index: Index },
    /// The expiry of a lease was not decided before the deadline, or before the leadership changed.
    #[error("this lease's expiry is not decided yet; retry")]
    ExpiryUndecided,
    #[error("other changes have kept this one from being made; retry")]
    Contended,
    /// This replica has no data yet, so it must not answer that something does not exist.
    #[error("this replica has not received the cluster's tables yet")]
    #[strum(serialize = "not-fed")]
    NoData,
    #[error("this replica is stopping; ask another")]
    Stopping,
    #[error(
        "this call needs a cluster version above {current}: once all replicas are upgraded, run \
         `signpost cluster finish-upgrade`"
    )]
    ClusterVersion { current: u32 },
    /// The call is not possible now (membership and leadership), and why.
    #[error("{0}")]
    Refused(String),
    /// The leader does not count this replica as a member. Unlike after a refusal, the caller may ask another replica.
    #[error("{0}")]
    #[strum(serialize = "leader-unreachable")]
    NotMember(String),
    /// The replica that has forwarded a call has named no caller, because it has not applied the end of an upgrade yet.
    #[error("the replica that was called does not know yet who may do this; retry")]
    #[strum(serialize = "behind")]
    CallerUnknown,
}

fn describe_leader(leader: &Option<NodeId>) -> String {
    match leader {
        Some(leader) => format!("does not lead; replica {leader} does"),
        None => "no longer leads, and knows of no other leader; retry".into(),
    }
}

/// Why a call failed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum ServiceError {
    /// The request itself is wrong.
    #[error("{field}: expected {expected}")]
    Invalid { field: String, expected: String },
    #[error(
        "this call needs the admin token of this replica (<data-dir>/admin-token), or a valid admin credential"
    )]
    Unauthorized,
    #[error("{0}")]
    NotFound(Missing),
    /// A newer process holds this identity: the only error that tells a broker to stop.
    #[error("superseded: incarnation {} holds this identity", highest.incarnation)]
    Superseded { highest: Claim },
    /// Another live process holds this identity at another address.
    #[error(
        "this identity is alive at {address}; stop that process, or replace it with --takeover (in HTTP: takeover=true); \
         a group's master is replaced only by an election"
    )]
    LiveElsewhere { address: String },
    #[error("this broker name is registered in cluster {cluster}; choose another name")]
    NameInOtherCluster { cluster: String },
    /// A lower seq than one already seen, or the same with other content.
    #[error(
        "stale: incarnation {} has already written seq {}",
        highest.incarnation,
        highest.seq
    )]
    Stale { highest: Claim },
    #[error("moved: the live registration's epoch is {epoch}")]
    Moved { epoch: Index },
    /// The caller's index, epoch or cache belongs to another history of this cluster.
    #[error("this is another history of the cluster; drop indices, epochs and caches")]
    OtherHistory { cluster: Option<Uuid> },
    /// There is no such registration any more: register again.
    #[error("expired: this registration is gone; register again")]
    Expired,
    #[error("the key's modified index is {modified}, not the one asked for")]
    IndexMismatch { modified: Index },
    #[error("{what} is larger than the limit of {limit}")]
    TooLarge { what: String, limit: u64 },
    #[error("this replica was removed from the cluster; ask {}", peers.join(", "))]
    Removed { peers: Vec<String> },
    /// A bound on concurrent work was reached. Nothing was done.
    #[error("overloaded: too many {what}; retry later")]
    Overloaded { what: String },
    /// Nothing was done.
    #[error(transparent)]
    Unavailable(#[from] Unavailable),
    /// The call may have taken effect, at most once.
    #[error("outcome unknown: {detail}")]
    Unknown { detail: String },
    /// The caller may not do this. `is_known`: it has proved who it is.
    #[error("access denied by Signpost: {why}")]
    Denied { why: String, is_known: bool },
    #[error("broker group {name}: {why}")]
    Group { name: String, why: GroupRefusal },
}

impl ServiceError {
    pub(crate) fn invalid(field: impl Into<String>, expected: impl Into<String>) -> Self {
        Self::Invalid { field: field.into(), expected: expected.into() }
    }

    pub(crate) fn overloaded(what: impl Into<String>) -> Self {
        Self::Overloaded { what: what.into() }
    }

    /// The rules do not allow this caller to make this call.
    pub(crate) fn denied(identity: &Identity, why: String) -> Self {
        Self::Denied { why, is_known: *identity != Identity::Anonymous }
    }

    /// The answer was lost after the request may have taken effect.
    pub(crate) fn unknown(detail: impl Into<String>) -> Self {
        Self::Unknown { detail: detail.into() }
    }

    /// Whether nothing was done because no replica is known to lead with a quorum, or this one has not caught up with it.
    pub(crate) fn lacks_leader(&self) -> bool {
        matches!(
            self,
            Self::Unavailable(
                Unavailable::NoLeader
                    | Unavailable::NotLeader { .. }
                    | Unavailable::LeaderUnreachable(_)
                    | Unavailable::NoQuorum
                    | Unavailable::Behind { .. }
            )
        )
    }
}

/// Refuses a value that is not `right`. The texts are made only for a refusal, because a registration may hold 100,000
/// topics.
pub(crate) fn require(
    right: bool,
    field: impl Display,
    expected: impl Display,
) -> Result<(), ServiceError> {
    match right {
        true => Ok(()),
        false => Err(ServiceError::invalid(field.to_string(), expected.to_string())),
    }
}

/// Refuses a text that is empty, too long, or contains control characters.
pub(crate) fn require_text(
    field: impl Display,
    text: &str,
    bytes_max: usize,
) -> Result<(), ServiceError> {
    let right = (1..=bytes_max).contains(&text.len()) && !text.chars().any(char::is_control);
    let expected = "bytes of UTF-8 without control characters";
    require(right, field, format_args!("1 to {bytes_max} {expected}"))
}

/// Refuses a text that is too long.
pub(crate) fn check_length(field: &str, text: &str, bytes_max: usize) -> Result<(), ServiceError> {
    require(text.len() <= bytes_max, field, format_args!("at most {bytes_max} bytes"))
}

impl From<HeaderError> for ServiceError {
    fn from(error: HeaderError) -> Self {
        Self::invalid(error.field(), format!("a value that can be read, but {error}"))
    }
}

impl From<Refusal> for ServiceError {
    fn from(refusal: Refusal) -> Self {
        match refusal {
            Refusal::Superseded { highest } => Self::Superseded { highest },
            Refusal::LiveElsewhere { address } => Self::LiveElsewhere { address },
            Refusal::Stale { highest } => Self::Stale { highest },
            Refusal::Moved { epoch } => Self::Moved { epoch },
            Refusal::NotRegistered => Self::Expired,
            Refusal::NameInOtherCluster { cluster } => Self::NameInOtherCluster { cluster },
            Refusal::UnknownBroker { broker_name } => Self::NotFound(Missing::Broker(broker_name)),
            Refusal::IndexMismatch { modified } => Self::IndexMismatch { modified },
            Refusal::ClusterVersion { current } => Unavailable::ClusterVersion { current }.into(),
            Refusal::Denied(denial) => Self::Denied { why: denial.to_string(), is_known: true },
            Refusal::Access(conflict) => conflict.into(),
            Refusal::Group { name, why } => Self::Group { name, why },
        }
    }
}

impl From<AccessConflict> for ServiceError {
    fn from(conflict: AccessConflict) -> Self {
        match conflict {
            AccessConflict::UnknownCredential { name } => Self::NotFound(Missing::Credential(name)),
            AccessConflict::ProofTaken { label, credential } => {
                Self::invalid("proof", format!("another one: {label} belongs to {credential}"))
            }
            AccessConflict::NetworkProvesBrokersOnly { credential } => {
                let expected = format!("broker, because {credential} is identified by a network");
                Self::invalid("role", expected)
            }
        }
    }
}

/// How an error is reported over HTTP and on port 9876.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct WireError<'a> {
    pub(crate) status: u16,
    /// RocketMQ's response code.
    pub(crate) code: i32,
    /// `reason` of the problem details, one of those in docs/HTTP.md, "Errors".
    pub(crate) reason: &'static str,
    /// `field` of the problem details.
    pub(crate) field: Option<&'a str>,
}

impl ServiceError {
    pub(crate) fn wire(&self) -> WireError<'_> {
        let (status, reason) = match self {
            Self::Invalid { .. } => (400, "invalid"),
            // In HTTP, 401 means that an unauthenticated caller may try again with credentials.
            Self::Unauthorized | Self::Denied { is_known: false, .. } => (401, "unauthorized"),
            Self::Denied { is_known: true, .. } => (403, "denied"),
            Self::NotFound(Missing::Topic { .. }) => (404, "no-such-topic"),
            Self::NotFound(Missing::KvKey { .. }) => (404, "no-such-key"),
            Self::NotFound(Missing::KvNamespace(_)) => (404, "no-such-namespace"),
            Self::NotFound(Missing::Broker(_)) => (404, "no-such-broker"),
            Self::NotFound(Missing::Alarm(_)) => (404, "no-such-alarm"),
            Self::NotFound(Missing::Credential(_)) => (404, "no-such-credential"),
            Self::Group { why: GroupRefusal::UnknownGroup, .. } => (404, "no-such-group"),
            Self::Group { .. } => (409, "group"),
            Self::Superseded { .. } => (409, "superseded"),
            Self::LiveElsewhere { .. } | Self::NameInOtherCluster { .. } => (409, "live-elsewhere"),
            Self::Stale { .. } => (409, "stale"),
            Self::Moved { .. } => (409, "moved"),
            Self::OtherHistory { .. } => (409, "other-history"),
            Self::Expired => (410, "expired"),
            Self::IndexMismatch { .. } => (412, "if-index"),
            Self::TooLarge { .. } => (413, "too-large"),
            Self::Removed { .. } => (421, "removed"),
            Self::Overloaded { .. } => (429, "overloaded"),
            Self::Unavailable(why) => (503, why.into()),
            Self::Unknown { .. } => (504, "unknown"),
        };
        let code = match self {
            Self::Unauthorized | Self::Denied { .. } => response::NO_PERMISSION,
            Self::NotFound(Missing::Topic { .. }) => response::TOPIC_NOT_EXIST,
            Self::NotFound(Missing::KvKey { .. } | Missing::KvNamespace(_)) => {
                response::QUERY_NOT_FOUND
            }
            Self::Overloaded { .. } => response::SYSTEM_BUSY,
            _ => response::SYSTEM_ERROR,
        };
        let field = match self {
            Self::Invalid { field, .. } => Some(field.as_str()),
            Self::LiveElsewhere { .. } => Some("address"),
            Self::NameInOtherCluster { .. } => Some("cluster"),
            Self::Stale { .. } => Some("seq"),
            Self::Moved { .. } => Some("epoch"),
            Self::IndexMismatch { .. } => Some("if_index"),
            _ => None,
        };
        WireError { status, code, reason, field }
    }

    /// The text that accompanies [`WireError::code`] on port 9876. It is RocketMQ's own wording where stock tools print
    /// it or people search for it (`DefaultRequestProcessor`, `ClientRequestProcessor`).
    pub(crate) fn remark(&self) -> String {
        match self {
            Self::NotFound(Missing::Topic { .. }) => {
                format!("{self}\nSee https://rocketmq.apache.org/docs/faq/ for further details.")
            }
            Self::NotFound(Missing::KvKey { namespace, key }) => {
                format!("No config item, Namespace: {namespace} Key: {key}")
            }
            Self::NotFound(Missing::KvNamespace(namespace)) => {
                format!("No config item, Namespace: {namespace}")
            }
            Self::Overloaded { what } => format!("[OVERLOAD]system busy: too many {what}"),
            other => other.to_string(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::access::Denial;

    #[test]
    fn each_error_has_its_status_and_a_remark_and_survives_forwarding() {
        let conflicts = ["superseded", "live-elsewhere", "stale", "moved", "other-history"];
        let highest = Claim { incarnation: 9, seq: 2 };
        let denied = |identity| ServiceError::denied(&identity, "it was removed".into());
        let proved = Identity::Credential { name: "a".into(), proof: "key:ak".into() };
        for (error, status) in [
            (ServiceError::invalid("perm", "0 to 7"), 400),
            (ServiceError::Unauthorized, 401),
            (ServiceError::NotFound(Missing::Topic { topic: "t".into(), modified: 3 }), 404),
            (ServiceError::Superseded { highest }, 409),
            (ServiceError::LiveElsewhere { address: "a:1".into() }, 409),
            (ServiceError::NameInOtherCluster { cluster: "c".into() }, 409),
            (ServiceError::Stale { highest }, 409),
            (ServiceError::Moved { epoch: 4 }, 409),
            (ServiceError::OtherHistory { cluster: None }, 409),
            (ServiceError::Expired, 410),
            (ServiceError::IndexMismatch { modified: 1 }, 412),
            (ServiceError::TooLarge { what: "bytes of body".into(), limit: 1 }, 413),
            (ServiceError::Removed { peers: vec!["h:1".into()] }, 421),
            (ServiceError::overloaded("proposals"), 429),
            (Unavailable::NoLeader.into(), 503),
            (ServiceError::unknown("lost"), 504),
            (denied(Identity::Anonymous), 401),
            (denied(proved), 403),
            (AccessConflict::UnknownCredential { name: "a".into() }.into(), 404),
        ] {
            assert_eq!(error.wire().status, status, "{error}");
            assert!(status != 409 || conflicts.contains(&error.wire().reason), "{error}");
            assert!(!error.remark().is_empty(), "{error:?}");
            let bytes = signpost_raft::codec::encode(&error).expect("an error is small");
            let back: ServiceError = signpost_raft::codec::decode(&bytes).expect("own encoding");
            assert_eq!(back, error);
        }
    }

    #[test]
    fn a_refused_caller_can_search_for_what_it_is_told() {
        let broker = Denial::Broker { cluster: Some("C".into()), name: "b".into() };
        let caller = Identity::Credential { name: "x".into(), proof: "key:ak".into() };
        let refused = ServiceError::denied(&caller, broker.explain(&caller, "REGISTER_BROKER"));
        assert_eq!(refused.wire().code, response::NO_PERMISSION);
        let remark = refused.remark();
        assert!(remark.starts_with("access denied by Signpost: credential \"x\""), "{remark}");
        assert!(remark.contains("C/b") && remark.contains("REGISTER_BROKER"), "{remark}");
    }
}
