//! Name servers that speak RocketMQ's protocol. They do not push changes, so routes are polled.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use futures_util::future::join_all;
use futures_util::stream::{FuturesUnordered, StreamExt};
use signpost_client::types::{BrokerData, QueueData, Route};
use signpost_client::{RouteTable, RouteWatch};
use signpost_remoting::body::{ClusterInfo, TopicList, TopicRouteData};
use signpost_remoting::{RemotingCommand, request, response};
use tokio::sync::watch;
use tokio::time::timeout;

use crate::brokers::{Brokers, about_topic};
use crate::error::{Error, Failures};

/// The first pause after a topic was added. It doubles up to the poll interval. So a topic that is being created, as a
/// group's retry topic is, is found soon.
const FIRST_PAUSE: Duration = Duration::from_millis(100);

/// The servers of one `namesrvAddr`.
pub(crate) struct NameServers {
    addresses: Vec<String>,
    requests: Brokers,
    poll: Duration,
    /// The server that has answered last. It is asked first.
    current: AtomicUsize,
}

impl NameServers {
    pub(crate) fn new(
        addresses: Vec<String>,
        requests: Brokers,
        poll: Duration,
    ) -> Result<Self, Error> {
        let is_sound = |address: &&String| {
            let parts = address.rsplit_once(':');
            parts.is_some_and(|(host, port)| !host.is_empty() && port.parse::<u16>().is_ok())
        };
        if let Some(bad) = addresses.iter().find(|address| !is_sound(address)) {
            let text = format!("{bad:?} is no name server: expected host:port, as ns1:9876");
            return Err(Error::Invalid(text));
        }
        Ok(Self { addresses, requests, poll, current: AtomicUsize::new(0) })
    }

    /// Asks the current server, and all others if it fails or is silent for a fifth of the timeout. Parses the first
    /// success. A server that has just restarted knows no topic, so the others are also asked after `TOPIC_NOT_EXIST`. But
    /// they get only a fifth of the timeout then, or a frozen one would delay every poll that includes a missing topic.
    async fn ask<T, E: std::fmt::Display>(
        &self,
        request: RemotingCommand,
        read: fn(&[u8]) -> Result<T, E>,
    ) -> Result<T, Error> {
        let (first, request) = (self.current.load(Ordering::Relaxed), &request);
        let mut calls = (first..self.addresses.len()).chain(0..first).map(|at| async move {
            (at, self.requests.call(&self.addresses[at], request.clone()).await)
        });
        let (mut asked, mut failure) = (FuturesUnordered::from_iter(calls.next()), None);
        loop {
            let code = failure.as_ref().and_then(Error::code);
            match timeout(self.requests.timeout / 5, asked.next()).await {
                Ok(Some((at, Ok(answer)))) => {
                    self.current.store(at, Ordering::Relaxed);
                    let address = &self.addresses[at];
                    return read(&answer.body).map_err(|error| Error::malformed(address, error));
                }
                Ok(Some((_, Err(_)))) if code == Some(response::TOPIC_NOT_EXIST) => {}
                // An answer explains more than a server that is down.
                Ok(Some((_, Err(error)))) if error.code().is_none() && failure.is_some() => {}
                Ok(Some((_, Err(error)))) => failure = Some(error),
                Err(_silence) if code != Some(response::TOPIC_NOT_EXIST) => {}
                Ok(None) | Err(_) => return Err(failure.expect("there is at least one server")),
            }
            asked.extend(&mut calls);
        }
    }

    /// The route of a topic. `None` means that no server that answers has it.
    pub(crate) async fn route(&self, topic: &str) -> Result<Option<Route>, Error> {
        let request = about_topic(request::GET_ROUTEINFO_BY_TOPIC, topic);
        match self.ask(request, TopicRouteData::from_json).await {
            Ok(data) => Ok(Some(route_of(data))),
            Err(error) if error.code() == Some(response::TOPIC_NOT_EXIST) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Each broker name, with the address of its master if it has one.
    pub(crate) async fn masters(&self) -> Result<BTreeMap<String, Option<String>>, Error> {
        let request = RemotingCommand::request(request::GET_BROKER_CLUSTER_INFO);
        let brokers = self.ask(request, ClusterInfo::from_json).await?.broker_addr_table;
        Ok(brokers.into_iter().map(|(name, of)| (name, of.broker_addrs.get(&0).cloned())).collect())
    }

    pub(crate) async fn topics(&self) -> Result<Vec<String>, Error> {
        let request = RemotingCommand::request(request::GET_ALL_TOPIC_LIST_FROM_NAMESERVER);
        let list = self.ask(request, TopicList::from_json).await?.topic_list;
        Ok(list.into_iter().map(String::from).collect())
    }

    /// Deletes a topic at every server, because stock servers know nothing of each other.
    pub(crate) async fn delete_topic(&self, topic: &str) -> Result<(), Error> {
        let request = about_topic(request::DELETE_TOPIC_IN_NAMESRV, topic);
        let each = self.addresses.iter().map(|at| self.requests.call(at, request.clone()));
        join_all(each).await.into_iter().try_for_each(|answer| answer.map(drop))
    }

    pub(crate) fn watch(self: &Arc<Self>) -> RouteWatch {
        RouteWatch::with_task(|wanted, tell| Arc::clone(self).poll(wanted, tell))
    }

    async fn poll(
        self: Arc<Self>,
        mut wanted: watch::Receiver<BTreeSet<String>>,
        tell: watch::Sender<Arc<RouteTable>>,
    ) {
        let (mut pause, mut failures, mut has_failed) = (FIRST_PAUSE, Failures::default(), false);
        loop {
            let topics = wanted.borrow_and_update().clone();
            let answers = join_all(topics.iter().map(|topic| self.route(topic))).await;
            let failure = answers.iter().find_map(|answer| answer.as_ref().err());
            if let Some(error) = failures.if_new(failure) {
                tracing::warn!(%error, "routes cannot be read, so new queues and masters are not seen");
            }
            if std::mem::replace(&mut has_failed, failure.is_some()) && !has_failed {
                tracing::info!("routes are read again");
            }
            let known = Arc::clone(&tell.borrow());
            let mut routes = BTreeMap::new();
            for (topic, answer) in topics.into_iter().zip(answers) {
                // As with stock clients, a route stays when the servers lose it: they forget all when they restart.
                let route = match (answer, known.routes.get(&topic)) {
                    (Ok(Some(route)), _) => Some(Arc::new(route)),
                    (_, Some(known)) => known.clone(),
                    (Ok(None), None) => None,
                    (Err(_), None) => continue,
                };
                routes.insert(topic, route);
            }
            if routes != known.routes {
                tell.send_replace(Arc::new(RouteTable { routes, ..RouteTable::default() }));
            }
            pause = match timeout(pause.min(self.poll), wanted.changed()).await {
                Err(_elapsed) => pause.saturating_mul(2),
                Ok(Ok(())) => FIRST_PAUSE,
                Ok(Err(_dropped)) => return,
            };
        }
    }
}

/// The route as the HTTP API has it: sorted, and without negative numbers.
fn route_of(data: TopicRouteData) -> Route {
    let count = |number: i32| u32::try_from(number).unwrap_or(0);
    let brokers = data.broker_datas.into_iter().map(|broker| {
        let addresses = broker.broker_addrs.iter();
        let addresses =
            addresses.filter_map(|(id, at)| Some((u64::try_from(*id).ok()?, at.clone())));
        BrokerData {
            broker_addrs: addresses.collect(),
            broker_name: broker.broker_name,
            cluster: broker.cluster,
            enable_acting_master: broker.enable_acting_master.unwrap_or(false),
        }
    });
    let queues = data.queue_datas.into_iter().map(|queues| QueueData {
        broker_name: queues.broker_name,
        perm: count(queues.perm),
        read_queue_nums: count(queues.read_queue_nums),
        topic_sys_flag: count(queues.topic_sys_flag),
        write_queue_nums: count(queues.write_queue_nums),
    });
    let mut route = Route {
        broker_datas: brokers.collect(),
        order_topic_conf: data.order_topic_conf,
        queue_datas: queues.collect(),
        ..Route::default()
    };
    route.broker_datas.sort_by(|a, b| a.broker_name.cmp(&b.broker_name));
    route.queue_datas.sort_by(|a, b| a.broker_name.cmp(&b.broker_name));
    route
}
