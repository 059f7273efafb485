//! Maps errors to HTTP statuses, RocketMQ codes and remarks (docs/HTTP.md, "Errors").

use signpost_remoting::response;

use super::{Missing, ServiceError, Unavailable};
use crate::routes::group::GroupRefusal;

/// How an error is reported over HTTP and on port 9876.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct WireError<'a> {
    /// The HTTP status.
    pub(crate) status: u16,
    /// RocketMQ's response code.
    pub(crate) code: i32,
    /// `reason` of the problem details, one of those in docs/HTTP.md, "Errors".
    pub(crate) reason: Option<&'static str>,
    /// `field` of the problem details.
    pub(crate) field: Option<&'a str>,
}

impl ServiceError {
    pub(crate) fn wire(&self) -> WireError<'_> {
        let (status, reason) = match self {
            Self::Invalid { .. } => (400, "invalid"),
            // As HTTP has it: a caller that has proved nothing may try again with a proof.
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
            Self::Unavailable(why) => (503, why.reason()),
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
        WireError { status, code, reason: Some(reason), field }
    }

    /// What a response on 9876 says beside [`WireError::code`]. Where stock tools print, or people
    /// look for, RocketMQ's own words, it is those (`DefaultRequestProcessor`,
    /// `ClientRequestProcessor`).
    pub(crate) fn remark(&self) -> String {
        match self {
            Self::NotFound(Missing::Topic { .. }) => format!(
                "{self}\nSee https://rocketmq.apache.org/docs/bestPractice/06FAQ for further details."
            ),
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

impl Unavailable {
    /// The `reason` of the problem details.
    pub(crate) fn reason(&self) -> &'static str {
        match self {
            Self::NoLeader => "no-leader",
            Self::NotLeader { .. } => "not-leader",
            Self::LeaderUnreachable(_) | Self::NotMember(_) => "leader-unreachable",
            Self::NoQuorum => "no-quorum",
            Self::Behind { .. } => "behind",
            Self::ExpiryUndecided => "expiry-undecided",
            Self::Contended => "contended",
            Self::NoData => "not-fed",
            Self::Stopping => "stopping",
            Self::ClusterVersion { .. } => "cluster-version",
            Self::Refused(_) => "refused",
        }
    }
}
