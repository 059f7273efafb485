//! A broker's identity as an object: alive or not, and its highest claim.
//!
//! As far as a client knows, the lease may end at any time, so the broker may go missing at any time. Once missing, it
//! comes back only with a claim higher than all its earlier ones. A live broker shows exactly its latest claim. (The module
//! `leases` judges when a lease may end.)

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;
use signpost_client::types::{BrokerEntry, BrokerList};
use signpost_namesrv::routes::command::{BrokerKey, Claim, Register, RouteCommand};

use super::{Calls, timed};
use crate::history::{Operation, Outcome, ReadTarget};

/// The highest claim, and whether it is alive.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub(super) struct BrokerState {
    highest: Option<Claim>,
    alive: bool,
}

/// A call that concerns one broker.
#[derive(Debug, Clone)]
pub(super) enum BrokerCall {
    Register(Claim),
    Patch(Claim),
    Unregister(Option<Claim>),
    /// It was in the list of brokers with this claim, or not.
    Listed(Option<Claim>),
    /// Its address was in a route.
    Routed,
}

pub(super) fn step(now: &BrokerState, call: &BrokerCall) -> Option<BrokerState> {
    let alive = |claim| BrokerState { highest: Some(claim), alive: true };
    match *call {
        BrokerCall::Register(claim) if Some(claim) > now.highest => Some(alive(claim)),
        // With an equal claim it is a retry.
        BrokerCall::Register(claim) | BrokerCall::Patch(claim) => {
            (now.alive && Some(claim) >= now.highest).then(|| alive(claim))
        }
        BrokerCall::Unregister(claim) => {
            Some(BrokerState { highest: now.highest.max(claim), alive: false })
        }
        BrokerCall::Listed(None) => Some(BrokerState { alive: false, ..now.clone() }),
        BrokerCall::Listed(Some(claim)) => (*now == alive(claim)).then(|| now.clone()),
        BrokerCall::Routed => now.alive.then(|| now.clone()),
    }
}

/// Groups writes and linearizable reads by broker. Brokers that have registered without a claim are left out.
pub(super) fn by_key(operations: &[Operation]) -> BTreeMap<BrokerKey, Calls<'_, BrokerCall>> {
    let mut brokers: BTreeMap<BrokerKey, Calls<'_, BrokerCall>> = BTreeMap::new();
    for operation in operations.iter().filter(|one| !matches!(one.outcome, Outcome::Refused(_))) {
        let (key, call) = match operation.write() {
            Some(RouteCommand::Register(Register { key, claim: Some(claim), .. })) => {
                (key, BrokerCall::Register(*claim))
            }
            Some(RouteCommand::Patch(write)) => (&write.key, BrokerCall::Patch(write.claim)),
            Some(RouteCommand::Unregister(end)) => (&end.key, BrokerCall::Unregister(end.claim)),
            _ => continue,
        };
        brokers.entry(key.clone()).or_default().push(timed(call, operation));
    }
    for operation in operations {
        if let Some(RouteCommand::Register(Register { key, claim: None, .. })) = operation.write() {
            brokers.remove(key);
        }
        let Some(read) = operation.read().filter(|read| read.linearizable) else { continue };
        let Some(answer) = operation.answer() else { continue };
        match &read.what {
            ReadTarget::Brokers => {
                let mut listed = listed(&answer.body);
                for (key, calls) in &mut brokers {
                    let call = listed.remove(key).unwrap_or(BrokerCall::Listed(None));
                    calls.push(timed(call, operation));
                }
            }
            ReadTarget::Route(_) | ReadTarget::Routes(_) => {
                for key in routed(&answer.json()) {
                    if let Some(calls) = brokers.get_mut(&key) {
                        calls.push(timed(BrokerCall::Routed, operation));
                    }
                }
            }
            ReadTarget::Kv(..) => {}
        }
    }
    brokers
}

fn listed(body: &[u8]) -> BTreeMap<BrokerKey, BrokerCall> {
    let list: BrokerList = serde_json::from_slice(body).unwrap_or_default();
    let entry = |entry: BrokerEntry| {
        let call = match entry.seq {
            Some(seq) => BrokerCall::Listed(Some(Claim { incarnation: entry.incarnation, seq })),
            None => BrokerCall::Routed,
        };
        (BrokerKey { cluster: entry.cluster, name: entry.name, id: entry.id }, call)
    };
    list.brokers.into_iter().map(entry).collect()
}

/// The brokers that have an address in this answer, which holds one route or several.
fn routed(body: &Value) -> BTreeSet<BrokerKey> {
    let many = body["routes"].as_object().into_iter().flat_map(|routes| routes.values());
    let mut keys = BTreeSet::new();
    for broker in many.chain([body]).filter_map(|route| route["brokerDatas"].as_array()).flatten() {
        for id in broker["brokerAddrs"].as_object().into_iter().flat_map(|ids| ids.keys()) {
            let text = |field: &str| broker[field].as_str().unwrap_or_default().to_owned();
            let Ok(id) = id.parse() else { continue };
            keys.insert(BrokerKey { cluster: text("cluster"), name: text("brokerName"), id });
        }
    }
    keys
}
