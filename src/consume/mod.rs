//! `signpost consume`: reads a topic's queues as `mqadmin printMsg` does, or as a member of a group.
//!
//! | module | holds |
//! | --- | --- |
//! | [`queue`] | reads one queue: where it begins and ends, pulls, the tag filter |
//! | [`follow`] | goes on with what arrives, whoever is restarted meanwhile |
//! | [`group`] | reads as a member of a consumer group |
//! | [`shown`] | a message as it is shown (pure) |

#[cfg(test)]
mod fake;
mod follow;
mod group;
mod queue;
mod shown;

use std::sync::Arc;
use std::time::Duration;

use signpost_client::types::Route;
use signpost_client::{CallResult, Client as Names, ReadMode};
use signpost_remoting::Client;
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::Instant;

use self::follow::Follower;
use self::queue::{QueueReader, readable};
use crate::cli::consume::ConsumeArgs;
use crate::cli::target::{Freshness, other_topic};
use crate::failure::{Failure, OK};
use crate::output::{self, Format};
use crate::stop;

/// Messages read ahead of what is shown.
const READ_AHEAD: usize = 64;
/// How long a name cluster may take over a linearizable read before a local one has to do: longer than an
/// election.
const QUORUM_PATIENCE: Duration = Duration::from_secs(1);

pub(crate) async fn run(options: &ConsumeArgs, format: Format) -> Result<u8, Failure> {
    if options.consumer_group.is_none() && (options.ordered || options.stored_within.is_some()) {
        return Err(Failure::usage("--ordered and --stored-within need --group"));
    }
    let stop = stop::on_signals()?;
    let (client, topic) = (options.target.client()?, options.topic.name());
    let connections = options.brokers.connections(options.target.tls())?;
    let key = options.brokers.signing_key()?;
    let answer = route(&client, topic, options.freshness).await;
    let answer = answer.map_err(|error| options.freshness.unanswered(error))?;
    let Some(route) = answer.value else {
        let other = other_topic(&client, topic).await;
        return Err(Failure::failed(format!("there is no topic {topic}{other}")));
    };
    let queues = readable(topic, &route);
    if queues.is_empty() {
        return Err(Failure::failed(format!("topic {topic} has no readable queue on any master")));
    }
    if let Some(group) = &options.consumer_group {
        let mq = signpost_mq::Client::of_cluster(client, connections, key);
        return group::run(&mq, group, options, format, &stop).await;
    }
    let brokers = Client::new(connections).signing_with(key);
    let reader = QueueReader { brokers, from: options.from, tags: options.tag.clone() };
    let (messages, mut arriving) = mpsc::channel(READ_AHEAD);
    let mut reading = JoinSet::new();
    // The readers' clones of `messages` are the only ones: the channel ends with the last reader.
    if options.follow {
        let follower = Follower::new(reader, messages);
        let following = follower.run(client, topic.to_owned(), queues);
        reading.spawn(async move {
            following.await;
            Ok(())
        });
    } else {
        let reader = Arc::new(reader);
        for queue in queues {
            let (reader, messages) = (Arc::clone(&reader), messages.clone());
            reading.spawn(async move { reader.read(queue, messages).await });
        }
        drop(messages);
    }
    let mut left = options.count.unwrap_or(u64::MAX);
    while left > 0 {
        let Some(Some(message)) = stop.run_until_cancelled(arriving.recv()).await else { break };
        output::answer(format, &message, || message.for_people())?;
        left -= 1;
    }
    // Those that have more to give see that nobody takes it.
    drop(arriving);
    if left == 0 || stop.is_cancelled() {
        return Ok(OK);
    }
    while let Some(ended) = reading.join_next().await {
        ended.map_err(Failure::failed)??;
    }
    Ok(OK)
}

/// The topic's route. Unless it was said how fresh that must be, one replica's word will do while there is
/// no quorum, and is marked.
async fn route(names: &Names, topic: &str, freshness: Freshness) -> CallResult<Option<Route>> {
    if let Some(mode) = freshness.asked() {
        return names.route(topic, mode).await;
    }
    let begun = Instant::now();
    let patience = names.call_timeout().min(QUORUM_PATIENCE);
    if let Ok(answer) = names.with_timeout(patience).route(topic, ReadMode::Linearizable).await {
        return Ok(answer);
    }
    let left = names.call_timeout().saturating_sub(begun.elapsed()).max(patience);
    let answer = names.with_timeout(left).route(topic, ReadMode::AnyLocal).await?;
    output::complain(format!(
        "signpost: no quorum of the name cluster answers: read by the route that {} knows, which may be old",
        answer.freshness.replica
    ));
    Ok(answer)
}
