//! `signpost consumers`: consumer groups, their members and their lag.

use clap::Args;
use itertools::Itertools as _;
use serde_json::{Value, json};
use signpost_client::ReadMode;
use signpost_mq::{Client, GroupMember, GroupStatus, QueueLag};
use signpost_remoting::message::RETRY_PREFIX;

use super::broker_access::BrokerAccess;
use super::target::Target;
use crate::failure::{FAILED, Failure, OK};
use crate::output::{self, Format, Table};

/// Lists the consumer groups with their lag, or the members and queues of one
///
/// Asks every master. The lag is the number of messages between a group's stored progress and the
/// ends of its queues. Broadcasting consumers store no progress at brokers.
///
/// Exit codes: 0 listed, 1 there is no such group, or the list may be incomplete because a broker could not
/// be asked or the name cluster has no quorum, 64 wrong options.
#[derive(Debug, Args)]
pub(crate) struct ConsumersArgs {
    #[command(flatten)]
    pub(crate) target: Target,
    #[command(flatten)]
    brokers: BrokerAccess,
    /// Only this group, with each member and queue
    #[arg(value_name = "GROUP")]
    only: Option<String>,
}

/// Lists what the brokers that answer know, and names the others.
pub(crate) async fn run(options: &ConsumersArgs, format: Format) -> Result<u8, Failure> {
    let connections = options.brokers.connections(options.target.tls())?;
    let (names, key) = (options.target.client()?, options.brokers.signing_key()?);
    // After this read, the client accepts no older answer, for example from a replica that is cut off.
    let unconfirmed = match names.clusters(ReadMode::Linearizable).await {
        Err(error) if error.status() != Some(503) => return Err(error.into()),
        confirmed => confirmed.err(),
    };
    let mq = Client::of_cluster(names, connections, key);
    let (groups, mut errors) = mq.consumer_groups(options.only.as_deref()).await?;
    errors.extend(unconfirmed.map(Into::into));
    for error in &errors {
        output::complain(format!("signpost: the list is incomplete: {error}"));
    }
    if let (Some(group), []) = (&options.only, &*groups) {
        return Err(Failure::failed(format!(
            "group {group} has no member and no progress on any broker that has answered; `signpost consumers` lists the groups"
        )));
    }
    let all = json!({ "groups": groups.iter().map(to_json).collect::<Value>() });
    output::answer(format, &all, || match options.only {
        Some(_) => groups.iter().map(details).collect(),
        None => overview(&groups),
    })?;
    Ok(if errors.is_empty() { OK } else { FAILED })
}

fn to_json(group: &GroupStatus) -> Value {
    let member = |one: &GroupMember| json!({ "clientId": one.client_id, "address": one.address });
    let queue = |one: &QueueLag| {
        json!({
            "topic": one.queue.topic, "broker": one.queue.broker_name, "queueId": one.queue.queue_id,
            "progress": one.progress, "end": one.end, "lag": one.lag(),
        })
    };
    json!({
        "group": group.group,
        "lag": group.lag(),
        "members": group.members.iter().map(member).collect::<Value>(),
        "queues": group.queues.iter().map(queue).collect::<Value>(),
    })
}

fn overview(groups: &[GroupStatus]) -> String {
    let mut table = Table::new(["GROUP", "MEMBERS", "LAG", "TOPICS"]);
    for group in groups {
        let topics = group.queues.iter().map(|one| one.queue.topic.as_str());
        let topics = topics.filter(|topic| !topic.starts_with(RETRY_PREFIX));
        let topics = topics.sorted().dedup().join(",");
        table.row([&group.group, &group.members.len(), &group.lag(), &topics]);
    }
    table.to_string()
}

fn details(group: &GroupStatus) -> String {
    let mut members = Table::new(["MEMBER", "ADDRESS"]);
    for one in &group.members {
        members.row([&one.client_id, &one.address]);
    }
    let mut queues = Table::new(["TOPIC", "BROKER", "QUEUE", "PROGRESS", "END", "LAG"]);
    for one in &group.queues {
        let (topic, broker) = (&one.queue.topic, &one.queue.broker_name);
        queues.row([topic, broker, &one.queue.queue_id, &one.progress, &one.end, &one.lag()]);
    }
    format!("{members}\n{queues}")
}
