//! Building blocks of the short histories that the checkers' own tests use.

use std::collections::BTreeMap;
use std::time::Duration;

use serde_json::json;
use signpost_namesrv::routes::command::{
    BrokerKey, Claim, Expire, ExpiryCause, RouteCommand, Unregister,
};
use signpost_raft::codec;
use signpost_raft::machine::Index;
use signpost_raft::store::journal::JournalRecord;

use crate::checks::agreement::Truth;
use crate::history::{Answer, Call, Operation, Outcome, Read, ReadTarget};
use crate::workload::session::registration;

/// What a checker finds in a correct history.
pub(super) const NOTHING: [&str; 0] = [];

pub(super) fn ms(ms: u64) -> Duration {
    Duration::from_millis(ms)
}

pub(super) fn key(name: &str) -> BrokerKey {
    BrokerKey { cluster: "C".into(), name: name.into(), id: 0 }
}

pub(super) fn put(key: &str, value: &str) -> RouteCommand {
    let (namespace, key, value) = ("n".to_owned(), key.to_owned(), value.to_owned());
    RouteCommand::PutKv { namespace, key, value, if_index: None }
}

/// A write of key `k` that depends on its version.
pub(super) fn put_if(value: &str, index: Index) -> RouteCommand {
    let RouteCommand::PutKv { namespace, key, value, .. } = put("k", value) else { unreachable!() };
    RouteCommand::PutKv { namespace, key, value, if_index: Some(index) }
}

/// A registration with a ttl of 1 s.
pub(super) fn register(name: &str, seq: u64) -> RouteCommand {
    let claim = Claim { incarnation: 1, seq };
    RouteCommand::Register(registration(key(name), claim, ms(1_000), BTreeMap::new()))
}

/// The end of broker b's registration.
pub(super) fn unregister(seq: u64) -> RouteCommand {
    let claim = Some(Claim { incarnation: 1, seq });
    RouteCommand::Unregister(Unregister { key: key("b"), claim, epoch: None })
}

pub(super) fn truth(commands: &[(Index, RouteCommand)]) -> Truth {
    let mut truth = Truth::default();
    for (index, command) in commands {
        truth.apply(*index, command.clone());
    }
    truth
}

/// Broker b registers at index 3 and expires at index 4. [`seen`] is the write that follows.
pub(super) fn expired(cause: ExpiryCause) -> Truth {
    let expire = RouteCommand::Expire(Expire { key: key("b"), epoch: 3, cause });
    truth(&[(3, register("b", 1)), (4, expire), (5, put("k", "a"))])
}

/// A call that shows that the expiry has been applied.
pub(super) fn seen(began: u64) -> Operation {
    wrote(put("k", "a"), 5, began, began + 10)
}

pub(super) fn journal(commands: &[(Index, RouteCommand)]) -> Vec<JournalRecord> {
    let mut truth = Truth::default();
    let record = |(index, command): &(Index, RouteCommand)| {
        let (outcome, digest) = truth.apply(*index, command.clone());
        JournalRecord {
            index: *index,
            command: codec::encode(command).expect("small").into(),
            outcome: codec::encode(&outcome).expect("small").into(),
            digest,
        }
    };
    commands.iter().map(record).collect()
}

pub(super) fn operation(call: Call, outcome: Outcome, began: u64, ended: u64) -> Operation {
    Operation { client: 1, replica: 1, began: ms(began), ended: ms(ended), call, outcome }
}

/// A write that was acknowledged at `index`.
pub(super) fn wrote(command: RouteCommand, index: Index, began: u64, ended: u64) -> Operation {
    let epoch = matches!(command, RouteCommand::Register(_)).then_some(index);
    let answer = Answer { index, found: true, epoch, ..Answer::default() };
    operation(Call::Write(command), Outcome::Answered(answer), began, ended)
}

pub(super) fn refused(command: RouteCommand) -> Operation {
    operation(Call::Write(command), Outcome::Refused("no".into()), 0, 1)
}

pub(super) fn unknown(command: RouteCommand) -> Operation {
    operation(Call::Write(command), Outcome::Unknown("lost".into()), 0, 1)
}

/// A linearizable read with this answer; `None`: what was read does not exist.
pub(super) fn saw(
    what: ReadTarget,
    body: Option<String>,
    index: Index,
    began: u64,
    ended: u64,
) -> Operation {
    let (found, body) = (body.is_some(), body.unwrap_or_default().into_bytes());
    let answer = Answer { index, found, body, ..Answer::default() };
    operation(Call::Read(Read::linearizable(what)), Outcome::Answered(answer), began, ended)
}

/// A read of key `k`. `held` is what was answered, with its `modified`.
pub(super) fn read(held: Option<(&str, Index)>, index: Index, began: u64, ended: u64) -> Operation {
    let body = held.map(|(value, at)| json!({ "value": value, "modified": at }).to_string());
    saw(ReadTarget::Kv("n".into(), "k".into()), body, index, began, ended)
}

/// A read of the list of brokers. It shows broker b with this `seq`, or no broker if that is `None`.
pub(super) fn listed(seq: Option<u64>, index: Index, began: u64, ended: u64) -> Operation {
    let entry = seq.map(|seq| {
        json!({
            "cluster": "C", "name": "b", "id": 0, "address": "b:1", "epoch": 3, "incarnation": 1,
            "seq": seq, "leaseTtlMs": 1_000,
        })
    });
    let body = json!({ "brokers": entry.as_slice() }).to_string();
    saw(ReadTarget::Brokers, Some(body), index, began, ended)
}

/// The same read, made locally with a `min_index`.
pub(super) fn local(mut operation: Operation, min_index: Option<Index>) -> Operation {
    if let Call::Read(read) = &mut operation.call {
        read.linearizable = false;
        read.min_index = min_index;
    }
    operation
}
