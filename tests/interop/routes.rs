//! Routes as stock clients see them: asked of name servers over RocketMQ's protocol.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::future::try_join_all;
use signpost_remoting::body::TopicRouteData;
use signpost_remoting::{Client, response};
use signpost_testkit::wait::until_within;
use signpost_testkit::{lock, requests};
use tokio::time::sleep;

use crate::support::calls::{ask, client, refusal};
use crate::support::load::Load;
use crate::support::stock::broker::Broker;

const LOOK_INTERVAL: Duration = Duration::from_millis(20);

/// Broker name → id → address.
pub(crate) type Brokers = BTreeMap<String, BTreeMap<i64, String>>;

/// These brokers as routes show them.
pub(crate) fn of<'a>(brokers: impl IntoIterator<Item = &'a Broker>) -> Brokers {
    let mut expected = Brokers::new();
    for broker in brokers {
        let of_name = expected.entry(broker.name.clone()).or_default();
        of_name.insert(broker.id, broker.address.to_string());
    }
    expected
}

/// The brokers that a name server shows for a topic, and the answer's body; no brokers if it knows no such
/// topic (code 17).
async fn route(
    client: &Client,
    server: SocketAddr,
    topic: &str,
) -> Result<(Brokers, Vec<u8>), String> {
    let answer = ask(client, server, requests::route(topic)).await?;
    match answer.code {
        response::SUCCESS => {}
        response::TOPIC_NOT_EXIST => return Ok((Brokers::new(), Vec::new())),
        _ => return Err(refusal(&answer)),
    }
    let route = TopicRouteData::from_json(&answer.body).map_err(|error| error.to_string())?;
    let brokers = route
        .broker_datas
        .into_iter()
        .map(|one| (one.broker_name, one.broker_addrs.into_iter().collect()));
    Ok((brokers.collect(), answer.body.to_vec()))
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

/// Asks each of some name servers for a topic, all the time: every answer must show all of some
/// brokers. No answer is no fault; stock clients ask another one then.
pub(crate) struct Watch {
    load: Load<()>,
    seen: Arc<Mutex<WatchedRoutes>>,
    servers: usize,
}

/// What a [`Watch`] saw.
#[derive(Debug, Default, Clone)]
pub(crate) struct WatchedRoutes {
    /// Answers that showed all brokers, by name server.
    pub(crate) good: BTreeMap<SocketAddr, u64>,
    /// Answers that did not.
    bad: BTreeSet<String>,
    /// Calls without an answer, or refused.
    pub(crate) without: BTreeMap<String, u64>,
}

impl Watch {
    pub(crate) fn start(servers: &[SocketAddr], topic: &str, expected: &Brokers) -> Self {
        let seen = Arc::new(Mutex::new(WatchedRoutes::default()));
        let watched = (servers.to_vec(), topic.to_owned(), expected.clone(), Arc::clone(&seen));
        let client = client();
        let load = Load::start(servers.len() as u64, move |number, _| {
            let ((servers, topic, expected, seen), client) = (watched.clone(), client.clone());
            async move {
                let server = servers[number as usize];
                let answer = route(&client, server, &topic).await;
                lock(&seen).add(server, answer.map(|(brokers, _)| brokers), &expected);
                sleep(LOOK_INTERVAL).await;
            }
        });
        Self { load, seen, servers: servers.len() }
    }

    pub(crate) fn seen(&self) -> WatchedRoutes {
        lock(&self.seen).clone()
    }

    /// Ends, and answers what it saw, which had no fault.
    ///
    /// # Panics
    /// When an answer lacked a broker, or a name server never answered.
    pub(crate) async fn stop(self) -> WatchedRoutes {
        self.load.stop().await;
        let seen = lock(&self.seen).clone();
        assert!(seen.bad.is_empty(), "live brokers were not in a route: {seen:#?}");
        assert_eq!(seen.good.len(), self.servers, "each has answered: {seen:#?}");
        seen
    }
}

impl WatchedRoutes {
    fn add(&mut self, server: SocketAddr, answer: Result<Brokers, String>, expected: &Brokers) {
        let shown = match answer {
            Ok(shown) => shown,
            Err(why) => return *self.without.entry(why).or_default() += 1,
        };
        let is_shown = |(name, ids): (&String, &BTreeMap<i64, String>)| {
            let of_name = shown.get(name);
            ids.iter().all(|(id, address)| of_name.and_then(|ids| ids.get(id)) == Some(address))
        };
        if expected.iter().all(is_shown) {
            *self.good.entry(server).or_default() += 1;
        } else {
            self.bad.insert(format!("{server}: {shown:?}"));
        }
    }
}
