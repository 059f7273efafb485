//! Sample commands and replicas for tests.

use signpost_raft::machine::{Index, NodeId};
use uuid::Uuid;

use crate::log::{Member, MemberRole, Role, Status};
use crate::routes::command::{
    AccessRole, BrokerKey, Caller, Claim, Expire, ExpiryCause, Identity, Protocol, QueueConfig,
    QueueMapping, Register, RouteCommand, Unregister,
};

/// The master of this name.
pub fn master(name: &str) -> BrokerKey {
    BrokerKey { cluster: "C".into(), name: name.into(), id: 0 }
}

/// RocketMQ's default queues.
pub fn queues() -> QueueConfig {
    QueueConfig { read_queues: 16, write_queues: 16, perm: 6, sys_flag: 0, order: false }
}

/// This broker owns two of the four queues of the static topic `T`.
pub fn mapping(broker: &str, epoch: i64) -> QueueMapping {
    QueueMapping {
        bname: broker.into(),
        curr_id_map: [(0, 0), (3, 1)].into(),
        dirty: false,
        epoch,
        scope: "__global__".into(),
        topic: "T".into(),
        total_queues: 4,
    }
}

/// A registration over HTTP by incarnation 1, with a ttl of 120 s.
pub fn registration(name: &str, seq: u64, topics: &[&str]) -> Register {
    Register {
        key: master(name),
        protocol: Protocol::Http,
        claim: Some(Claim { incarnation: 1, seq }),
        address: format!("{name}:10911"),
        lease_ttl_ms: 120_000,
        topics: topics.iter().map(|topic| ((*topic).to_owned(), queues())).collect(),
        ..Register::default()
    }
}

/// A registration as a stock broker repeats it: without a claim, on 9876.
pub fn stock_master(name: &str, topics: &[&str]) -> Register {
    Register { protocol: Protocol::Remoting, claim: None, ..registration(name, 1, topics) }
}

/// An operator's removal of whichever registration this broker has.
pub fn unregistration(key: BrokerKey) -> RouteCommand {
    RouteCommand::Unregister(Unregister { key, claim: None, epoch: None })
}

/// The expiry of a broker that was silent.
pub fn expiry(key: BrokerKey, epoch: Index) -> RouteCommand {
    RouteCommand::Expire(Expire { key, epoch, cause: ExpiryCause::Silent })
}

pub fn put_kv(namespace: &str, key: &str, value: &str) -> RouteCommand {
    let [namespace, key, value] = [namespace, key, value].map(str::to_owned);
    RouteCommand::PutKv { namespace, key, value, if_index: None }
}

/// Wraps a command so that it names this identity as its caller.
pub fn by(identity: Identity, command: RouteCommand) -> RouteCommand {
    let address = Some([10, 0, 0, 1].into());
    let caller = Caller { identity, role: AccessRole::Admin, address, call: "TEST".into() };
    RouteCommand::By { caller, time_ms: 0, command: Box::new(command) }
}

/// A voter that serves HTTP at `http`, and RocketMQ's protocol at `remoting-<id>`.
pub(crate) fn member(id: NodeId, http: &str) -> Member {
    Member {
        id,
        role: MemberRole::Voter,
        peer: format!("peer-{id}:7876"),
        http: http.to_owned(),
        remoting: format!("remoting-{id}:9876"),
        disk_id: Uuid::from_u128(u128::from(id)),
    }
}

/// A follower in term 1 that knows no leader. The members have ids from 1 on, and `http` lists their HTTP addresses.
pub(crate) fn status(node_id: NodeId, http: &[&str]) -> Status {
    Status {
        node_id,
        cluster_name: "test".into(),
        cluster: Some(Uuid::from_u128(0xC1)),
        role: Role::Follower,
        term: 1,
        members: (1..).zip(http).map(|(id, http)| member(id, http)).collect(),
        membership_index: 1,
        initialized: true,
        caught_up: true,
        disk_ok: true,
        ..Status::default()
    }
}
