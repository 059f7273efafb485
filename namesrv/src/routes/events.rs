//! What the history says of each command. Snapshots store these types, so variants are only ever appended.

use std::time::Duration;

use itertools::{Itertools as _, join};
use serde::{Deserialize, Serialize};
use signpost_api::PENDING_TOPICS;
use signpost_raft::machine::NodeId;

use super::command::{
    AccessChange, BrokerKey, DrainChange, ExpiryCause, RouteCommand, RouteOutcome,
};
use super::group::GroupChange;

/// How many brokers the summary of a topic's change lists.
const BROKERS_LISTED: usize = 3;

/// How details about a broker with id 0 begin.
const MASTER: &str = "the master";

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Action {
    Registered,
    /// A live broker has changed its topics or its entry in the routes.
    Changed,
    Unregistered,
    Expired,
    PermissionWiped,
    PermissionRestored,
    Drained,
    DrainEnded,
    TopicPut,
    TopicDeleted,
    KvPut,
    KvDeleted,
    AccessChanged,
    MembersChanged,
    UpgradeFinished,
    MasterElected,
    GroupChanged,
}

impl Action {
    /// The kind of its subject, and its own name, as the HTTP API has them.
    pub(crate) fn names(self) -> (&'static str, &'static str) {
        match self {
            Self::Registered => ("broker", "registered"),
            Self::Changed => ("broker", "changed"),
            Self::Unregistered => ("broker", "unregistered"),
            Self::Expired => ("broker", "expired"),
            Self::PermissionWiped => ("broker", "permission-wiped"),
            Self::PermissionRestored => ("broker", "permission-restored"),
            Self::Drained => ("broker", "drained"),
            Self::DrainEnded => ("broker", "drain-ended"),
            Self::MasterElected => ("broker", "master-elected"),
            Self::GroupChanged => ("broker", "group-changed"),
            Self::TopicPut => ("topic", "put"),
            Self::TopicDeleted => ("topic", "deleted"),
            Self::KvPut => ("kv", "put"),
            Self::KvDeleted => ("kv", "deleted"),
            Self::AccessChanged => ("access", "changed"),
            Self::MembersChanged => ("cluster", "members-changed"),
            Self::UpgradeFinished => ("cluster", "upgrade-finished"),
        }
    }
}

/// What has happened to what. It holds no secret and no value of the KV configuration.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Summary {
    pub(crate) action: Action,
    /// A broker name, a topic, `namespace/key` or a credential. Empty: the whole cluster.
    pub(crate) subject: String,
    /// A description for people to read.
    pub(crate) detail: String,
}

fn summary(action: Action, subject: impl Into<String>, detail: impl Into<String>) -> Summary {
    Summary { action, subject: subject.into(), detail: detail.into() }
}

impl Summary {
    /// What this command does if it is not refused. `None` means nothing that an operator would look for.
    pub(super) fn of(command: &RouteCommand) -> Option<Self> {
        Some(match command {
            RouteCommand::Register(register) => {
                let detail = format!("{} at {}", role(&register.key), register.address);
                summary(Action::Registered, &register.key.name, detail)
            }
            RouteCommand::Patch(patch) => {
                summary(Action::Changed, &patch.key.name, role(&patch.key))
            }
            RouteCommand::Unregister(unregister) => {
                summary(Action::Unregistered, &unregister.key.name, role(&unregister.key))
            }
            RouteCommand::Expire(expire) | RouteCommand::ExpireAt { expire, .. } => {
                let cause = match expire.cause {
                    ExpiryCause::Silent => "was silent for its whole ttl",
                    ExpiryCause::Closed => "has closed its connections, and has not come back",
                };
                summary(Action::Expired, &expire.key.name, format!("{} {cause}", role(&expire.key)))
            }
            RouteCommand::SetWritePermission { broker_name, writable, .. } => match writable {
                true => summary(Action::PermissionRestored, broker_name, ""),
                false => summary(Action::PermissionWiped, broker_name, ""),
            },
            RouteCommand::PutTopic { topic, brokers } => {
                let listed = brokers.iter().take(BROKERS_LISTED).map(|(broker, queues)| {
                    let (read, write) = (queues.read_queues, queues.write_queues);
                    format!("{broker}: {read} read, {write} write, perm {}", queues.perm)
                });
                let more = brokers.len().saturating_sub(BROKERS_LISTED);
                let mut listed = listed.chain((more > 0).then(|| format!("{more} more brokers")));
                summary(Action::TopicPut, topic, listed.join("; "))
            }
            RouteCommand::DeleteTopic { topic, cluster } => {
                let detail = cluster.as_ref().map(|cluster| format!("in {cluster}"));
                summary(Action::TopicDeleted, topic, detail.unwrap_or_default())
            }
            RouteCommand::PutKv { namespace, .. } | RouteCommand::DeleteKv { namespace, .. }
                if namespace == PENDING_TOPICS =>
            {
                return None;
            }
            RouteCommand::PutKv { namespace, key, .. } => {
                summary(Action::KvPut, format!("{namespace}/{key}"), "")
            }
            RouteCommand::DeleteKv { namespace, key, .. } => {
                summary(Action::KvDeleted, format!("{namespace}/{key}"), "")
            }
            RouteCommand::SetClusterVersion(version) => {
                summary(Action::UpgradeFinished, "", format!("version {version}"))
            }
            RouteCommand::ChangeAccess(change) => Self::of_access(change),
            RouteCommand::ChangeDrain { broker, change } => match change {
                DrainChange::Begin { for_ms, reason } => {
                    let detail = format!("for {} ({reason})", span(Duration::from_millis(*for_ms)));
                    summary(Action::Drained, broker, detail)
                }
                DrainChange::End => summary(Action::DrainEnded, broker, "before its time"),
                DrainChange::Count { left_ms: 0, .. } => {
                    summary(Action::DrainEnded, broker, "its time is over")
                }
                DrainChange::Count { .. } => return None,
            },
            RouteCommand::ChangeGroup { name, change, .. } => Self::of_group(name, change)?,
            RouteCommand::By { .. } => return None,
        })
    }

    /// Adjusts the summary to the command's outcome. `None` means that the command has changed nothing.
    pub(super) fn after(self, outcome: &RouteOutcome) -> Option<Self> {
        match outcome {
            RouteOutcome::Registered { new_epoch: false, changed: true, .. } => {
                Some(Self { action: Action::Changed, ..self })
            }
            RouteOutcome::Registered { changed: false, .. }
            | RouteOutcome::Unregistered { removed: false }
            | RouteOutcome::Written { changed: 0 }
            | RouteOutcome::Refused(_) => None,
            _ => Some(self),
        }
    }

    /// Whether it is about a broker with id 0.
    pub(crate) fn is_of_master(&self) -> bool {
        self.detail.starts_with(MASTER)
    }

    /// Whether this deletion in one cluster may concern the broker of that event. It compares the `in CLUSTER` of their
    /// details. An election's detail names no cluster, so it always counts.
    pub(crate) fn may_concern(&self, event: &Self) -> bool {
        let is_same_cluster = format!("{} ", event.detail).contains(&format!(" {} ", self.detail));
        is_same_cluster || event.action == Action::MasterElected
    }

    /// Whether it may have put a topic on this broker. The detail names only the first brokers.
    pub(crate) fn may_put_on(&self, broker: &str) -> bool {
        let is_listed = format!("; {}", self.detail).contains(&format!("; {broker}: "));
        self.action == Action::TopicPut && (is_listed || self.detail.ends_with(" more brokers"))
    }

    /// The summary of a change of the name cluster's members.
    pub(super) fn of_members(voters: &[NodeId], learners: &[NodeId]) -> Self {
        let detail = match learners {
            [] => format!("voters {}", join(voters, ", ")),
            _ => format!("voters {}; learners {}", join(voters, ", "), join(learners, ", ")),
        };
        summary(Action::MembersChanged, "", detail)
    }

    fn of_group(name: &str, change: &GroupChange) -> Option<Self> {
        let detail = match change {
            GroupChange::Elect { id, cause, former_epoch } => {
                let detail = format!(
                    "member {id} (cause: {cause}), after epoch {former_epoch}; it alone is in sync"
                );
                return Some(summary(Action::MasterElected, name, detail));
            }
            GroupChange::ClaimId { id, .. } => format!("member {id} is new"),
            GroupChange::Join { id, address } => format!("member {id} is at {address}"),
            GroupChange::Adopt { master_epoch } => {
                format!("its brokers know master epoch {master_epoch} from elsewhere")
            }
            GroupChange::SetInSync { members, .. } => format!("in sync: {}", join(members, ", ")),
            GroupChange::Prefer(Some(id)) => format!("member {id} is preferred"),
            GroupChange::Prefer(None) => "no member is preferred".to_owned(),
            GroupChange::Forget(Some(ids)) => format!("forgotten: {}", join(ids, ", ")),
            GroupChange::Forget(None) => "the group is forgotten".to_owned(),
            GroupChange::RecordLogs { .. } => return None,
        };
        Some(summary(Action::GroupChanged, name, detail))
    }

    fn of_access(change: &AccessChange) -> Self {
        let (subject, detail) = match change {
            AccessChange::PutCredential { name, role, .. } => (&**name, format!("role {role}")),
            AccessChange::RemoveCredential { name } => (&**name, "removed".into()),
            AccessChange::AddProof { credential, proof } => {
                (&**credential, format!("{} added", proof.label()))
            }
            AccessChange::RemoveProof { credential, label } => {
                (&**credential, format!("{label} revoked"))
            }
            AccessChange::SetMode { mode, anonymous_reads } => {
                let mode = mode.map(|mode| format!("mode {mode}"));
                let switch = |is_on: bool| if is_on { "on" } else { "off" };
                let reads = anonymous_reads.map(|on| format!("anonymous reads {}", switch(on)));
                ("", mode.into_iter().chain(reads).join(", "))
            }
            AccessChange::SetBrokersKey(Some(_)) => ("", "key for calls to brokers set".into()),
            AccessChange::SetBrokersKey(None) => ("", "key for calls to brokers removed".into()),
        };
        summary(Action::AccessChanged, subject, detail)
    }
}

fn role(key: &BrokerKey) -> String {
    match key.id {
        0 => format!("{MASTER} in {}", key.cluster),
        id => format!("slave {} in {}", id.cast_signed(), key.cluster),
    }
}

/// A duration for people, in its two largest units: `2 h`, `1 h 59 min`, `45 s`.
pub(crate) fn span(duration: Duration) -> String {
    let seconds = duration.as_millis().div_ceil(1_000);
    let (large, small, small_unit) = match seconds {
        0..60 => return format!("{seconds} s"),
        60..3_600 => (format!("{} min", seconds / 60), seconds % 60, "s"),
        _ => (format!("{} h", seconds / 3_600), seconds / 60 % 60, "min"),
    };
    if small == 0 { large } else { format!("{large} {small} {small_unit}") }
}
