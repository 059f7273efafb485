//! A KV key as an object: what it holds, and calls that set, delete, or read it.
//!
//! Indices are used only as names of versions, as a client may use them: `if_index` N means the value that some answer
//! returned together with N. They order nothing here.

use std::collections::{BTreeMap, BTreeSet};

use signpost_namesrv::routes::command::RouteCommand;
use signpost_raft::machine::Index;

use super::{Calls, timed};
use crate::history::{Answer, Call, Operation, Outcome, Read, ReadTarget};

/// A namespace and a key.
pub(super) type Key = (String, String);

/// What a key holds: a value, or nothing.
type Held = Option<String>;
type Versions = BTreeMap<(Key, Index), Held>;

/// A call to one key. A read requires the value that it returned, and leaves it unchanged.
pub(super) struct KvCall {
    /// What the key must have held, if that is known.
    from: Option<Held>,
    to: Held,
}

pub(super) fn step(held: &Held, call: &KvCall) -> Option<Held> {
    call.from.as_ref().is_none_or(|from| from == held).then(|| call.to.clone())
}

/// Writes and linearizable reads, key by key. Unknown writes of values that nobody ever saw are left
/// out: with or without them the same orders explain the answers.
pub(super) fn by_key(operations: &[Operation]) -> BTreeMap<Key, Calls<'_, KvCall>> {
    let versions = versions(operations);
    let seen: BTreeSet<&Held> = versions.values().collect();
    let mut keys: BTreeMap<Key, Calls<'_, KvCall>> = BTreeMap::new();
    for operation in operations {
        let Some((key, call)) = call_of(operation, &versions) else { continue };
        let may_matter = match operation.outcome {
            Outcome::Unknown(_) => call.to.is_none() || seen.contains(&call.to),
            _ => operation.answer().is_some(),
        };
        if may_matter {
            keys.entry(key).or_default().push(timed(call, operation));
        }
    }
    keys
}

/// The value of each version, as far as clients know it from acknowledged writes and from reads of any kind.
fn versions(operations: &[Operation]) -> Versions {
    let mut versions = BTreeMap::new();
    for operation in operations {
        let Some(answer) = operation.answer() else { continue };
        match &operation.call {
            Call::Write(RouteCommand::PutKv { namespace, key, value, .. }) => {
                let key = (namespace.clone(), key.clone());
                versions.insert((key, answer.index), Some(value.clone()));
            }
            Call::Read(Read { what: ReadTarget::Kv(namespace, key), .. }) => {
                if let (Some(value), Some(modified)) = told(answer) {
                    versions.insert(((namespace.clone(), key.clone()), modified), Some(value));
                }
            }
            _ => {}
        }
    }
    versions
}

fn told(answer: &Answer) -> (Held, Option<Index>) {
    if !answer.found {
        return (None, None);
    }
    let body = answer.json();
    // What cannot be read equals no value that was ever written.
    let value = body["value"].as_str().unwrap_or("an unreadable answer").to_owned();
    (Some(value), body["modified"].as_u64())
}

fn call_of(operation: &Operation, versions: &Versions) -> Option<(Key, KvCall)> {
    let set = |namespace: &str, key: &str, to: Held, if_index: &Option<Index>| {
        let key = (namespace.to_owned(), key.to_owned());
        let from = match if_index {
            Some(0) => Some(None),
            Some(index) => versions.get(&(key.clone(), *index)).cloned(),
            None => None,
        };
        Some((key, KvCall { to, from }))
    };
    match &operation.call {
        Call::Write(RouteCommand::PutKv { namespace, key, value, if_index }) => {
            set(namespace, key, Some(value.clone()), if_index)
        }
        Call::Write(RouteCommand::DeleteKv { namespace, key, if_index }) => {
            set(namespace, key, None, if_index)
        }
        Call::Read(Read { what: ReadTarget::Kv(namespace, key), linearizable: true, .. }) => {
            let (held, _) = told(operation.answer()?);
            Some(((namespace.clone(), key.clone()), KvCall { from: Some(held.clone()), to: held }))
        }
        _ => None,
    }
}
