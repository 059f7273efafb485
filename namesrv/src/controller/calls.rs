//! What brokers and operators ask for, and how a call is sent to the leader. `leader` has what the leader does with it.

mod leader;

use std::collections::BTreeSet;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use signpost_raft::machine::Index;
use tokio::time::Instant;

use super::evidence::GroupEvidence;
use super::plan::why_no_master;
use crate::errors::ServiceError;
use crate::routes::command::{BrokerName, ClusterName};
use crate::routes::group::Group;
use crate::service::caller::AdmittedCaller;
use crate::service::request::{Answer, Request};
use crate::service::{NameService, explain_old_leader};

/// A call about one group. Sent between replicas: variants are only ever appended.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum GroupCall {
    /// 1013. The answer is [`Written`](crate::answers::Written).
    ClaimId {
        id: u64,
        check_code: String,
    },
    /// 1003: a broker has started.
    Register {
        id: u64,
        address: String,
    },
    /// 1002 of a broker.
    AskForMaster {
        id: u64,
    },
    /// 1001.
    SetInSync {
        master: u64,
        master_epoch: i32,
        in_sync_epoch: i32,
        members: BTreeSet<u64>,
    },
    /// An operator elects this member, or the best one. `force`: even if it is not in sync.
    Elect {
        id: Option<u64>,
        force: bool,
    },
    Prefer(Option<u64>),
    /// An operator removes these members, or the whole group. `force`: even if they are alive. The answer is [`Written`](crate::answers::Written).
    Clean {
        ids: Option<BTreeSet<u64>>,
        force: bool,
    },
}

impl GroupCall {
    pub(crate) fn is_of_operator(&self) -> bool {
        matches!(self, Self::Elect { .. } | Self::Prefer(_) | Self::Clean { .. })
    }
}

/// A group as the leader sees it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct GroupState {
    pub(crate) name: BrokerName,
    pub(crate) group: Arc<Group>,
    pub(crate) evidence: GroupEvidence,
    /// The log index of the tables that it was read from.
    pub(crate) index: Index,
    /// Whether the call has elected a master.
    pub(crate) is_elected: bool,
}

impl GroupState {
    /// Why it has no master that serves, and what helps.
    pub(crate) fn why_no_master(&self) -> Option<String> {
        why_no_master(&self.group, &self.evidence)
    }
}

impl AdmittedCaller {
    /// Makes a call about a group. `T` is [`GroupState`], unless the call says otherwise.
    pub(crate) async fn call_group<T: TryFrom<Answer, Error = Answer>>(
        &self,
        (cluster, name): (Option<ClusterName>, BrokerName),
        call: GroupCall,
        deadline: Instant,
    ) -> Result<T, ServiceError> {
        self.call(Request::CallGroup { cluster, name, call }, deadline)
            .await
            .map_err(explain_old_leader)
    }
}

impl NameService {
    /// These groups, or all, as the leader sees them. Unknown names are left out.
    pub(crate) async fn group_states(
        self: &Arc<Self>,
        names: Option<BTreeSet<BrokerName>>,
        deadline: Instant,
    ) -> Result<Vec<GroupState>, ServiceError> {
        self.call(None, Request::Groups(names), deadline).await.map_err(explain_old_leader)
    }
}
