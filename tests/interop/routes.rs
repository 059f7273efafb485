//! Routes as stock clients see them: asked of name servers over RocketMQ's protocol.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::try_join_all;
use parking_lot::Mutex;
use signpost_remoting::body::TopicRouteData;
use signpost_remoting::{Client, response};
use signpost_testkit::requests;
use signpost_testkit::wait::until_within;
use tokio::time::sleep;

use crate::support::calls::{ask, client, success};
use crate::support::load::Load;
use crate::support::stock::broker::Broker;

const LOOK_INTERVAL: Duration = Duration::from_millis(20);

/// The name, id and address of each broker.
pub(crate) type Brokers = BTreeSet<(String, i64, String)>;

/// These brokers as routes show them.
pub(crate) fn of<'a>(brokers: impl IntoIterator<Item = &'a Broker>) -> Brokers {
    brokers.into_iter().map(|one| (one.name.clone(), one.id, one.address.to_string())).collect()
}

/// The brokers that a name server shows for a topic, and the answer's body; no brokers if it knows no such
/// topic (code 17).
async fn route(client: &Client, at: SocketAddr, topic: &str) -> Result<(Brokers, Bytes), String> {
    let answer = ask(client, at, requests::route(topic)).await?;
    if answer.code == response::TOPIC_NOT_EXIST {
        return Ok((Brokers::new(), Bytes::new()));
    }
    let answer = success(answer)?;
    let route = TopicRouteData::from_json(&answer.body).map_err(|error| error.to_string())?;
    assert!(route.broker_datas.iter().all(|one| !one.broker_addrs.is_empty()), "{route:?}");
    let brokers = route.broker_datas.iter().flat_map(|one| {
        one.broker_addrs.iter().map(|(id, address)| (one.broker_name.clone(), *id, address.clone()))
    });
    Ok((brokers.collect(), answer.body))
}

/// Waits until every name server shows a topic at exactly these brokers, all in the same bytes; no brokers:
/// until none knows the topic.
pub(crate) async fn shown(
    servers: &[SocketAddr],
    topic: &str,
    expected: &Brokers,
    within: Duration,
) {
    let client = client();
    until_within(within, &format!("every route of {topic} is {expected:?}"), || async {
        let seen = try_join_all(servers.iter().map(|at| route(&client, *at, topic))).await?;
        let is_same = seen.iter().all(|one| *one == seen[0]);
        if is_same && seen[0].0 == *expected { Ok(()) } else { Err(format!("{seen:?}")) }
    })
    .await;
}

/// Polls name servers for the route of a topic. Every answer must show all the expected
/// brokers. A missing answer is allowed, because stock clients then ask another server.
pub(crate) struct Watch {
    /// Yields the reason of each call that had no answer, or was refused.
    load: Load<Option<String>>,
    answers: Arc<Mutex<BTreeMap<SocketAddr, u64>>>,
}

impl Watch {
    pub(crate) fn start(servers: &[SocketAddr], topic: &'static str, expected: &Brokers) -> Self {
        let answers = Arc::new(Mutex::new(BTreeMap::from_iter(servers.iter().map(|at| (*at, 0)))));
        let tools = (client(), servers.to_vec(), expected.clone(), Arc::clone(&answers));
        let load = Load::with(tools, servers.len() as u64, move |tools, number, _| async move {
            let (client, servers, expected, answers) = tools;
            let server = servers[number as usize];
            let answer = route(&client, server, topic).await;
            if let Ok((shown, _)) = &answer {
                assert!(shown.is_superset(&expected), "{server} lacks a live broker: {shown:?}");
                *answers.lock().entry(server).or_default() += 1;
            }
            sleep(LOOK_INTERVAL).await;
            answer.err()
        });
        Self { load, answers }
    }

    /// How often this name server has answered so far.
    pub(crate) fn answers_of(&self, server: SocketAddr) -> u64 {
        self.answers.lock()[&server]
    }

    /// Stops polling. Panics if an answer has lacked a broker, or a name server has never answered.
    pub(crate) async fn stop(self) {
        let failed: Vec<String> = self.load.stop().await.into_iter().flatten().collect();
        let (answers, reasons) = (self.answers.lock(), BTreeSet::from_iter(&failed));
        eprintln!("whole routes: {answers:?}; {} calls had no answer: {reasons:?}", failed.len());
        assert!(answers.values().all(|count| *count > 0), "a name server has never answered");
    }
}
