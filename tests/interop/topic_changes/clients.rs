//! Calls and their outcomes, and a look at everything that can be seen of the topics.

use std::net::SocketAddr;
use std::time::Duration;

use itertools::iproduct;
use signpost_client::{CallError, ReadMode};
use signpost_remoting::{Client, InvokeError, RemotingCommand, request, response};
use signpost_testkit::requests::command;

use super::brokers::TestBroker;
use super::model::{Fault, Table, View, differences};
use super::plan::TOPICS;
use super::share::Queues;
use crate::support::calls::{ask, messages, refusal, success};
use crate::support::cluster::Cluster;

/// The queues of a topic that a message creates: `send_header` asks for four, as Java's producers do.
pub(crate) const MADE: Queues = Queues { read: 4, write: 4, perm: 6 };

#[derive(Debug, Clone, PartialEq, Eq, derive_more::Display)]
pub(crate) enum Outcome {
    #[display("done")]
    Done,
    /// The name cluster has done it, and the broker will when it can.
    #[display("done later by a broker")]
    Later(String),
    /// It was certainly not done.
    #[display("refused")]
    Failed(String),
    /// It may have been done, or may still be.
    #[display("of unknown outcome")]
    Unknown(String),
}

impl Outcome {
    pub(crate) fn is_done(&self) -> bool {
        *self == Self::Done
    }
}

/// Makes calls about one topic. [`super::operators`] has those that change it.
#[derive(Clone, Copy)]
pub(crate) struct Caller<'a> {
    pub(crate) cluster: &'a Cluster,
    pub(crate) client: &'a Client,
    pub(crate) topic: &'a str,
    /// How long a call over RocketMQ's protocol may take.
    pub(crate) timeout: Duration,
}

impl Caller<'_> {
    pub(crate) async fn call(self, to: &str, asked: RemotingCommand) -> Outcome {
        match self.client.invoke(to, asked, self.timeout).await {
            Ok(answer) => success(answer).map_or_else(Outcome::Failed, |_| Outcome::Done),
            Err(InvokeError::NotSent(cause)) => Outcome::Failed(cause.to_string()),
            Err(InvokeError::Unknown(cause)) => Outcome::Unknown(cause.to_string()),
        }
    }
}

/// The queues of a topic in the broker's own table. `None` means that it has no such topic.
async fn queues(client: &Client, at: SocketAddr, topic: &str) -> Result<Option<Queues>, String> {
    let asked = command(request::GET_TOPIC_CONFIG, &[("topic", topic), ("lo", "true")]);
    let answer = ask(client, at, asked).await?;
    match answer.code {
        response::TOPIC_NOT_EXIST => Ok(None),
        response::SUCCESS => serde_json::from_slice(&answer.body).map_err(|why| why.to_string()),
        _ => Err(refusal(&answer)),
    }
}

/// Looks at each replica's routes, each broker's own table, and all messages that a consumer reads.
///
/// # Errors
/// When somebody does not answer yet, or routes and brokers differ: then there is no need to read.
pub(crate) async fn look(
    cluster: &Cluster,
    brokers: &[TestBroker],
    client: &Client,
) -> Result<View, Vec<Fault>> {
    let unseen = |why| vec![Fault::Unseen(why)];
    let mut view = tables(cluster, brokers, client).await.map_err(unseen)?;
    let faults = differences(&view.routes, &view.brokers);
    if !faults.is_empty() {
        return Err(faults);
    }
    for (place @ (topic, name), queues) in &view.brokers {
        let broker = brokers.iter().find(|broker| broker.name == *name).expect("one of ours");
        let all = view.messages.entry(place.clone()).or_default();
        for queue in (0..queues.read).filter(|queue| queues.shows(*queue)) {
            let read = messages(client, broker.address, topic, queue.cast_signed()).await;
            for message in read.map_err(unseen)? {
                let body = String::from_utf8_lossy(&message.body);
                all.push((body.parse().map_err(|_| unseen(format!("the body {body:?}")))?, queue));
            }
        }
    }
    Ok(view)
}

async fn tables(
    cluster: &Cluster,
    brokers: &[TestBroker],
    client: &Client,
) -> Result<View, String> {
    let mut view = View::default();
    for replica in cluster.ids() {
        let (names, text) = (cluster.admin(replica), |error: CallError| error.to_string());
        let registered = names.brokers(ReadMode::AnyLocal).await.map_err(text)?.value.brokers;
        if registered.len() != brokers.len() {
            return Err(format!("replica {replica} knows only {registered:?}"));
        }
        let routes = names.routes(TOPICS, ReadMode::AnyLocal).await.map_err(text)?.value;
        let mut table = Table::new();
        for (topic, route) in routes.routes {
            for queues in route.into_iter().flat_map(|route| route.queue_datas) {
                let place = (topic.clone(), queues.broker_name);
                let (read, write) = (queues.read_queue_nums, queues.write_queue_nums);
                table.insert(place, Queues { read, write, perm: queues.perm });
            }
        }
        view.routes.insert(replica, table);
    }
    for (broker, topic) in iproduct!(brokers, TOPICS) {
        if let Some(queues) = queues(client, broker.address, topic).await? {
            view.brokers.insert((topic.to_owned(), broker.name.clone()), queues);
        }
    }
    Ok(view)
}
