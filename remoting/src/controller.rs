//! Headers and bodies of the requests to a controller (1001 to 1013), which elects the masters of broker groups.
//!
//! Brokers are named by their *controller id*: a number from 1 on that a broker keeps for life, whatever its role is.
//! Source: RocketMQ `remoting.protocol.header.controller` and `remoting.protocol.body` (5.3.3).

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::body::BrokerMemberGroup;
pub use crate::fields::HeaderError;
use crate::fields::headers;

headers! {
    /// `CONTROLLER_ALTER_SYNC_STATE_SET` (1001): a master asks for another in-sync set, which is in the body.
    AlterInSyncSetHeader {
        /// The group.
        broker_name: String = "brokerName",
        /// Who asks.
        master_id: u64 = "masterBrokerId",
        /// The epoch in which it believes to be the master.
        master_epoch: i32 = "masterEpoch",
    }

    /// `CONTROLLER_ELECT_MASTER` (1002): a broker asks for a master, or an operator names one.
    ElectMasterHeader {
        /// The group's cluster.
        cluster_name: String = "clusterName",
        /// The group.
        broker_name: String = "brokerName",
        /// Who asks, or is named. -1: nobody.
        broker_id: Option<i64> = "brokerId",
        /// Whether an operator names the broker.
        is_designated: bool = "designateElect",
    }

    /// `CONTROLLER_REGISTER_BROKER` (1003): a broker has started.
    RegisterToControllerHeader {
        /// The group's cluster.
        cluster_name: String = "clusterName",
        /// The group.
        broker_name: String = "brokerName",
        broker_id: u64 = "brokerId",
        broker_address: String = "brokerAddress",
    }

    /// The master of a group, in a controller's answers (1002, 1003, 1004) and in `NOTIFY_BROKER_ROLE_CHANGED` (1008).
    MasterHeader {
        id: Option<u64> = "masterBrokerId",
        address: Option<String> = "masterAddress",
        /// Brokers ignore a master whose epoch is not above the last one that they know.
        master_epoch: Option<i32> = "masterEpoch",
        /// Brokers ignore an in-sync set whose epoch is not above the last one that they know.
        in_sync_epoch: Option<i32> = "syncStateSetEpoch",
    }

    /// The answer to `CONTROLLER_GET_METADATA_INFO` (1005).
    ControllerInfoHeader {
        /// The name of the controllers' cluster.
        group: String = "group",
        /// The controller that leads.
        leader_id: Option<String> = "controllerLeaderId",
        /// Where callers send all further requests.
        leader_address: Option<String> = "controllerLeaderAddress",
        /// Whether the controller that answers leads.
        is_leader: Option<bool> = "isLeader",
        /// `id:host:port;` for each controller.
        peers: String = "peers",
    }

    /// `CLEAN_BROKER_DATA` (1011): forget a group, or some of its brokers.
    CleanBrokersHeader {
        /// The group.
        broker_name: String = "brokerName",
        /// Ids, separated by `;`. `None` means the whole group.
        broker_ids: Option<String> = "brokerControllerIdsToClean",
        /// Whether to forget the brokers even if they are alive.
        even_if_alive: bool = "isCleanLivingBroker",
    }

    /// `CONTROLLER_APPLY_BROKER_ID` (1013): a broker that starts for the first time claims an id.
    ApplyBrokerIdHeader {
        /// The group's cluster.
        cluster_name: String = "clusterName",
        /// The group.
        broker_name: String = "brokerName",
        broker_id: u64 = "appliedBrokerId",
        /// `address;time`, by which a repeated claim is recognized.
        check_code: String = "registerCheckCode",
    }
}

/// The brokers that hold all acknowledged messages. It is the body of `CONTROLLER_ALTER_SYNC_STATE_SET` (1001) and
/// `NOTIFY_BROKER_ROLE_CHANGED` (1008), and of a controller's answers to 1001, 1003 and 1004.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct InSyncSet {
    /// Their ids.
    #[serde(rename = "syncStateSet")]
    pub members: BTreeSet<u64>,
    /// Rises with each change of the set.
    #[serde(rename = "syncStateSetEpoch")]
    pub epoch: i32,
}

/// The body of the answer to `CONTROLLER_ELECT_MASTER` (1002). Write it with quoted keys: `mqadmin` 5.5.0 cannot read the
/// unquoted keys of a stock controller.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct ElectionBody {
    /// The group. `None` means that the master stays.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub broker_member_group: Option<BrokerMemberGroup>,
    /// The in-sync set.
    pub sync_state_set: BTreeSet<u64>,
}

/// The body of the answer to `CONTROLLER_GET_SYNC_STATE_DATA` (1006).
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct GroupReports {
    /// By broker name.
    pub replicas_info_table: BTreeMap<String, GroupReport>,
}

/// One group in the answer to `CONTROLLER_GET_SYNC_STATE_DATA` (1006).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct GroupReport {
    /// The brokers of the in-sync set.
    pub in_sync_replicas: Vec<MemberReport>,
    /// The address of the master.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub master_address: Option<String>,
    /// The id of the master.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub master_broker_id: Option<u64>,
    /// The epoch of the master.
    pub master_epoch: i32,
    /// The other brokers.
    pub not_in_sync_replicas: Vec<MemberReport>,
    /// The epoch of the in-sync set.
    pub sync_state_set_epoch: i32,
}

/// One broker in the answer to `CONTROLLER_GET_SYNC_STATE_DATA` (1006).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct MemberReport {
    /// Whether it sends heartbeats.
    pub alive: bool,
    /// Its address.
    pub broker_address: String,
    /// Its id.
    pub broker_id: u64,
    /// Its group.
    pub broker_name: String,
}

/// The response codes of a controller. The names are RocketMQ's, without `CONTROLLER_`.
pub mod response {
    /// The master epoch is not the current one.
    pub const FENCED_MASTER_EPOCH: i32 = 2000;
    /// The epoch of the in-sync set is not the current one.
    pub const FENCED_SYNC_STATE_SET_EPOCH: i32 = 2001;
    /// The caller is not the master.
    pub const INVALID_MASTER: i32 = 2002;
    /// The in-sync set names an unknown broker.
    pub const INVALID_REPLICAS: i32 = 2003;
    /// The in-sync set names a dead broker.
    pub const BROKER_NOT_ALIVE: i32 = 2006;
    /// No controller leads, as far as this one knows.
    pub const NOT_LEADER: i32 = 2007;
    /// The group is unknown. A broker that is told so registers again.
    pub const BROKER_METADATA_NOT_EXIST: i32 = 2008;
    /// These brokers cannot be forgotten.
    pub const INVALID_CLEAN_BROKER_METADATA: i32 = 2009;
    /// The group or the id is unknown.
    pub const BROKER_NEED_TO_BE_REGISTERED: i32 = 2010;
    /// The master stays. The answer is otherwise that of a success.
    pub const MASTER_STILL_EXIST: i32 = 2011;
    /// Nobody can be elected.
    pub const ELECT_MASTER_FAILED: i32 = 2012;
    /// The in-sync set is unchanged, or lacks the master.
    pub const ALTER_SYNC_STATE_SET_FAILED: i32 = 2013;
    /// The id is taken.
    pub const BROKER_ID_INVALID: i32 = 2014;
}
