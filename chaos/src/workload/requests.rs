//! The HTTP request of each call (docs/HTTP.md), and what its reply means: the same contract that
//! `signpost-client` speaks.

use std::collections::BTreeMap;

use hyper::Method;
use serde_json::{Value, json};
use signpost_client::types::headers;
use signpost_local::http::{Reply, Request};
use signpost_namesrv::routes::command::{BrokerKey, QueueConfig, RouteCommand, Unregister};
use signpost_raft::machine::Index;

use crate::history::{Answer, Call, Outcome, Read, ReadTarget, WITHOUT_HEADERS};

/// The request of a call. `None` means that no client can make it over HTTP.
pub fn of(call: &Call) -> Option<Request> {
    match call {
        Call::Write(command) => write(command),
        Call::Read(wanted) => Some(Request::get(read(wanted))),
        Call::Heartbeat(beat) => {
            let body = json!({ "incarnation": beat.incarnation, "epoch": beat.epoch });
            Some(Request::new(Method::POST, format!("{}/heartbeat", broker(&beat.key)), Some(body)))
        }
        Call::Send(_) | Call::Renewal(_) => None,
    }
}

fn broker(key: &BrokerKey) -> String {
    format!("/v1/brokers/{}/{}/{}", key.cluster, key.name, key.id)
}

fn read(read: &Read) -> String {
    let mut query = match &read.what {
        ReadTarget::Route(topic) => format!("/v1/routes/{topic}?"),
        ReadTarget::Routes(topics) => format!("/v1/routes?topics={}&", topics.join(",")),
        ReadTarget::Kv(namespace, key) => format!("/v1/kv/{namespace}/{key}?"),
        ReadTarget::Brokers => "/v1/brokers?".to_owned(),
    };
    query += if read.linearizable { "consistency=linearizable" } else { "consistency=local" };
    query.extend(read.min_index.map(|min_index| format!("&min_index={min_index}")));
    query.extend(read.after.map(|after| format!("&index={after}&wait=500ms")));
    query
}

fn write(command: &RouteCommand) -> Option<Request> {
    let (method, path, body) = match command {
        RouteCommand::Register(register) => {
            let topics: BTreeMap<_, _> =
                register.topics.iter().map(|(topic, of)| (topic, queues(of))).collect();
            let mut body = json!({
                "address": register.address,
                "leaseTtlMs": register.lease_ttl_ms,
                "topics": topics,
            });
            if let Some(claim) = register.claim {
                body["incarnation"] = claim.incarnation.into();
                body["seq"] = claim.seq.into();
            }
            let takeover = if register.takeover { "?takeover=true" } else { "" };
            (Method::PUT, format!("{}{takeover}", broker(&register.key)), Some(body))
        }
        RouteCommand::Patch(patch) => {
            let topics: BTreeMap<_, _> =
                patch.topics.iter().map(|(topic, of)| (topic, of.as_ref().map(queues))).collect();
            let body = json!({
                "incarnation": patch.claim.incarnation,
                "seq": patch.claim.seq,
                "epoch": patch.epoch,
                "topics": topics,
            });
            (Method::PATCH, format!("{}/topics", broker(&patch.key)), Some(body))
        }
        RouteCommand::Unregister(Unregister { key, claim, epoch }) => {
            let claim = claim.map(|own| format!("incarnation={}&seq={}", own.incarnation, own.seq));
            let epoch = epoch.map(|epoch| format!("epoch={epoch}"));
            let query: Vec<String> = claim.into_iter().chain(epoch).collect();
            let path = format!("{}?{}", broker(key), query.join("&"));
            (Method::DELETE, path.trim_end_matches('?').to_owned(), None)
        }
        RouteCommand::SetWritePermission { cluster, broker_name, writable } => {
            let cluster = cluster.as_deref()?;
            let path = format!("/v1/brokers/{cluster}/{broker_name}/write-permission");
            (Method::POST, path, Some(json!({ "writable": writable })))
        }
        RouteCommand::DeleteTopic { topic, .. } => {
            (Method::DELETE, format!("/v1/topics/{topic}"), None)
        }
        RouteCommand::PutKv { namespace, key, value, if_index } => {
            (Method::PUT, kv(namespace, key, *if_index), Some(json!({ "value": value })))
        }
        RouteCommand::DeleteKv { namespace, key, if_index } => {
            (Method::DELETE, kv(namespace, key, *if_index), None)
        }
        // No client of a run makes other writes.
        _ => return None,
    };
    Some(Request::new(method, path, body))
}

fn kv(namespace: &str, key: &str, if_index: Option<Index>) -> String {
    let query = if_index.map(|index| format!("?if_index={index}")).unwrap_or_default();
    format!("/v1/kv/{namespace}/{key}{query}")
}

fn queues(queues: &QueueConfig) -> Value {
    json!({
        "readQueueNums": queues.read_queues,
        "writeQueueNums": queues.write_queues,
        "perm": queues.perm,
        "topicSysFlag": queues.sys_flag,
        "order": queues.order,
    })
}

/// The outcome of a call, according to its reply.
pub fn outcome(call: &Call, reply: Reply) -> Outcome {
    let reply = match reply {
        Reply::Answered(reply) => reply,
        Reply::NotSent(why) => return Outcome::Refused(format!("not sent: {why}")),
        Reply::Lost(why) => return Outcome::Unknown(why),
    };
    let (status, json) = (reply.status, reply.json());
    let absent = matches!(call, Call::Read(_))
        && matches!(json["reason"].as_str(), Some("no-such-topic" | "no-such-key"));
    match status {
        504 => Outcome::Unknown(format!("504 {}", json["detail"])),
        200 | 404 if status == 200 || absent => {
            let Some((index, consistency)) = reply.index().zip(reply.header(headers::CONSISTENCY))
            else {
                return Outcome::Unknown(WITHOUT_HEADERS.into());
            };
            // A write's index is that of its own log entry, which is in the body.
            let written = matches!(call, Call::Write(_)).then(|| json["index"].as_u64()).flatten();
            Outcome::Answered(Answer {
                index: written.unwrap_or(index),
                modified: reply.modified(),
                found: status == 200,
                attempts: 0,
                place: None,
                epoch: json["epoch"].as_u64(),
                lease_ttl_ms: json["leaseTtlMs"].as_u64(),
                at_follower: reply.number(headers::LEADER) != reply.number(headers::NODE),
                linearizable: Some(consistency == "linearizable"),
                cluster: reply.header(headers::CLUSTER).map(str::to_owned),
                body: reply.body.to_vec(),
            })
        }
        _ => Outcome::Refused(format!("{status} {} {}", json["reason"], json["detail"])),
    }
}
