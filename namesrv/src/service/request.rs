//! What the name service can be asked for, and what it answers.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};

use derive_more::{From, TryInto};
use serde::{Deserialize, Serialize};
use signpost_raft::machine::{Index, NodeId};

use crate::access::{AccessChange, Caller, Identity, Need};
use crate::answers::{
    Alarm, Compared, Heartbeat, ModeChange, Patched, Registered, Renewed, ReplicaAccess,
    ReplicaState, StockRenewal, StockRenewalAnswer, TopicChange, TopicChanged, UpgradeFinished,
    Written,
};
use crate::controller::{GroupCall, GroupState, Heard};
use crate::liveness::evidence::{ConnectionState, Dialled, Probe, Probed};
use crate::liveness::others::{ChangeCursor, Connected};
use crate::routes::command::{
    BrokerKey, BrokerName, ClusterName, Patch, QueueConfig, Register, Topic, Unregister,
};

/// What the name service can be asked for. Sent between replicas: variants are only ever appended.
///
/// The operators' writes look like those of [`RouteCommand`](crate::routes::command::RouteCommand), but that enum also
/// holds what only a leader may propose: an expiry, a difference with its base, the version of the cluster. A replica
/// cannot ask for these, because this enum has no variant for them.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, strum::IntoStaticStr)]
#[strum(serialize_all = "kebab-case")]
pub(crate) enum Request {
    /// Registers a broker with its whole content. `base` must be None.
    Register(Register),
    /// Changes topics of a live registration.
    Patch(Patch),
    /// Renews a lease. Writes nothing to the log.
    Heartbeat(Heartbeat),
    /// Removes a registration. It is no error if it is gone already.
    Unregister(Unregister),
    /// Removes or restores the write permission of a broker name on all its topics.
    SetWritePermission { cluster: Option<ClusterName>, broker_name: BrokerName, writable: bool },
    /// Creates or changes a topic in the routes, but not on the brokers: [`Request::ChangeTopic`] does both.
    PutTopic { topic: Topic, brokers: BTreeMap<BrokerName, QueueConfig> },
    /// Deletes a topic from the routes, but not from the brokers.
    DeleteTopic { topic: Topic, cluster: Option<ClusterName> },
    /// Sets a KV configuration.
    PutKv { namespace: String, key: String, value: String, if_index: Option<Index> },
    /// Deletes a KV configuration. It is no error if there is none.
    DeleteKv { namespace: String, key: String, if_index: Option<Index> },
    /// Adds a replica as a learner. The leader asks it for the identity of its disk.
    AddMember { id: NodeId, peer: String },
    /// Makes a learner a voter.
    PromoteMember(NodeId),
    /// Removes a member for ever: its number is not given again.
    RemoveMember(NodeId),
    /// Hands the leadership over to another voter.
    TransferLeadership(NodeId),
    /// The leader's alarms, sorted by kind.
    Alarms,
    /// An operator has seen an alarm. Releasing the mass-expiry alarm also releases the brake.
    ReleaseAlarm(String),
    /// Registers a stock broker; `NameService::lead_registration` explains `former`.
    RegisterStock { register: Register, former: Option<Index> },
    /// Renews each of these leases, if the broker's registration is unchanged.
    RenewUnchanged(Vec<StockRenewal>),
    /// These brokers, which had renewed these epochs, have no connection to the calling replica any more.
    Left(Vec<(BrokerKey, Index)>),
    /// Asks which connections of these brokers there are. Every replica answers this and the next two for itself.
    ConnectionStates(Vec<BrokerKey>),
    /// Asks for more about these brokers. Replicas of the first release cannot read this: `liveness/questions.rs`
    /// explains how they are recognized.
    Probe(Vec<Probe>),
    /// Asks which brokers have connected after this position.
    Connected(ChangeCursor),
    /// Changes a topic in the routes and on the brokers.
    ChangeTopic { topic: Topic, change: TopicChange },
    /// A forwarded request with its caller. The first release cannot read the variants from `Probe` on. So either
    /// they are not sent to such a replica, or the sender learns from the error that it runs an earlier release.
    By {
        caller: Caller,
        #[serde(deserialize_with = "crate::access::not_nested")]
        request: Box<Request>,
    },
    /// [`Request::RenewUnchanged`], with the identity of each broker's process.
    RenewWithIdentity(Vec<RenewalWithIdentity>),
    /// Changes who may do what.
    ChangeAccess(AccessChange),
    /// Changes what happens to calls that the rules do not allow, after checking which calls would be refused.
    ChangeMode(ModeChange),
    /// Raises the version of the cluster, if all members support it.
    FinishUpgrade,
    /// Asks for the highest version of the cluster that a replica supports. Every replica answers this and the next one
    /// for itself.
    SupportedVersion,
    /// Asks for what a replica alone knows of access control. `forget` clears the refusals that it reports.
    ReplicaAccess { forget: bool },
    /// Drains a broker name for this many milliseconds and for this reason, or ends its drain.
    SetDrain { broker: BrokerName, begin: Option<(u64, String)>, force: bool },
    /// Reports that replicas may connect to this broker at this host, which is the host of its registered address. It
    /// is sent if the broker has called the asking replica from that host, if a connection to any replica has shown
    /// the host, or if the host is in `probe_networks`.
    CallableAt(BrokerKey, IpAddr),
    /// A call about a broker group. Some requests do not name its cluster.
    CallGroup { cluster: Option<ClusterName>, name: BrokerName, call: GroupCall },
    /// Asks for these groups, or all. The asking replica has checked the caller's right to read.
    Groups(Option<BTreeSet<BrokerName>>),
    /// Asks what a replica has heard of these groups. Every replica answers this and the next one for itself.
    HeardOfGroups(Vec<BrokerName>),
    /// Asks whether anybody listens at these addresses.
    DialMasters(Vec<SocketAddr>),
    /// Asks for the state of a replica. Every replica answers this for itself.
    ReplicaState,
    /// Asks how many milliseconds are left of the leases of these brokers.
    LeasesLeft(Vec<BrokerKey>),
    /// Asks which missing masters the mass-expiry brake keeps in the routes. The asking replica has checked the caller's
    /// right to read.
    KeptByBrake,
}

/// A renewal, and who asks for it. Only `AdmittedCaller::renewal` makes one.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct RenewalWithIdentity {
    pub(super) identity: Identity,
    pub(super) renewal: StockRenewal,
}

/// The answer to a [`Request`]. Sent between replicas: variants are only ever appended.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, From, TryInto)]
pub(crate) enum Answer {
    Registered(Registered),
    Patched(Patched),
    Renewed(Renewed),
    Written(Written),
    Alarms(Vec<Alarm>),
    Done(()),
    Compared(Compared),
    Renewals(Vec<StockRenewalAnswer>),
    ConnectionStates(Vec<ConnectionState>),
    Probed(Vec<Probed>),
    Connected(Connected),
    TopicChanged(TopicChanged),
    SupportedVersion(u32),
    ReplicaAccess(ReplicaAccess),
    UpgradeFinished(UpgradeFinished),
    Group(GroupState),
    Groups(Vec<GroupState>),
    HeardOfGroups(Vec<Vec<Heard>>),
    Dialled(Vec<Dialled>),
    ReplicaState(ReplicaState),
    LeasesLeft(Vec<Option<u64>>),
    KeptByBrake(BTreeSet<BrokerName>),
}

impl Request {
    /// Whether each replica answers it for itself, and not the leader for all.
    pub(super) fn is_for_each_replica(&self) -> bool {
        matches!(
            self,
            Self::ConnectionStates(_)
                | Self::Probe(_)
                | Self::Connected(_)
                | Self::HeardOfGroups(_)
                | Self::DialMasters(_)
                | Self::SupportedVersion
                | Self::ReplicaState
                | Self::ReplicaAccess { .. }
        )
    }

    /// Whether a lease or the master of a group depends on this request. Such requests are forwarded under a limit of
    /// their own, so that a flood of other calls cannot make a live broker expire.
    pub(super) fn is_vital(&self) -> bool {
        match self {
            Self::By { request, .. } => request.is_vital(),
            Self::Heartbeat(_)
            | Self::RenewUnchanged(_)
            | Self::RenewWithIdentity(_)
            | Self::Left(_) => true,
            Self::CallGroup { call, .. } => !call.is_of_operator(),
            _ => false,
        }
    }

    /// The rights that a caller needs for this request. `None` means that only replicas ask for it.
    pub(super) fn need(&self) -> Option<Need<'_>> {
        Some(match self {
            Self::Register(register) | Self::RegisterStock { register, .. } => {
                Need::broker(&register.key)
            }
            Self::Patch(patch) => Need::broker(&patch.key),
            Self::Heartbeat(heartbeat) => Need::broker(&heartbeat.key),
            Self::Unregister(unregister) => Need::broker(&unregister.key),
            Self::RenewUnchanged(renewals) => Need::brokers(renewals.iter().map(|of| &of.key)),
            Self::PutTopic { brokers, .. } => Need::names(brokers.keys()),
            Self::SetWritePermission { .. }
            | Self::DeleteTopic { .. }
            | Self::PutKv { .. }
            | Self::DeleteKv { .. }
            | Self::ChangeTopic { .. }
            | Self::SetDrain { .. } => Need::Admin,
            Self::CallGroup { call, .. } if call.is_of_operator() => Need::Admin,
            Self::CallGroup { cluster, name, .. } => Need::group(cluster.as_deref(), name),
            Self::Alarms | Self::LeasesLeft(_) => Need::Read,
            Self::AddMember { .. }
            | Self::PromoteMember(_)
            | Self::RemoveMember(_)
            | Self::TransferLeadership(_)
            | Self::ReleaseAlarm(_)
            | Self::ChangeAccess(_)
            | Self::ChangeMode(_)
            | Self::FinishUpgrade => Need::AdminAlways,
            Self::Left(_)
            | Self::CallableAt(..)
            | Self::Groups(_)
            | Self::KeptByBrake
            | Self::HeardOfGroups(_)
            | Self::DialMasters(_)
            | Self::ConnectionStates(_)
            | Self::Probe(_)
            | Self::Connected(_)
            | Self::By { .. }
            | Self::RenewWithIdentity(_)
            | Self::ReplicaState
            | Self::SupportedVersion
            | Self::ReplicaAccess { .. } => return None,
        })
    }

    /// The request's name, for logs and error messages.
    pub(crate) fn name(&self) -> &'static str {
        match self {
            Self::By { request, .. } => request.name(),
            Self::SetWritePermission { .. } => "write-permission",
            other => other.into(),
        }
    }
}
