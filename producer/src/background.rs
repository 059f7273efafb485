//! The tasks that send heartbeats and probes to brokers.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures_util::stream::{self, StreamExt};
use parking_lot::Mutex;
use signpost_client::{DURATION_MAX, RouteTable};
use signpost_remoting::body::heartbeat::{Heartbeat, ProducerData};
use signpost_remoting::broker::{QueueHeader, UnregisterClientHeader};
use signpost_remoting::{RemotingCommand, request, response};
use tokio::time::{Instant, sleep, sleep_until};
use tokio_util::sync::CancellationToken;

use crate::brokers::Brokers;
use crate::faults::{Detector, FaultTable};

/// How long a broker may take to answer a heartbeat (RocketMQ `mqClientApiTimeout`).
const HEARTBEAT_TIMEOUT: Duration = Duration::from_secs(3);
/// How long a broker may take to unregister the producer. A program that closes the producer waits for this.
const UNREGISTER_TIMEOUT: Duration = Duration::from_secs(1);
/// How many heartbeats, or requests to unregister, are under way at the same time.
const CONCURRENCY: usize = 64;

impl Brokers {
    /// Sends `HEART_BEAT` to the masters until `stop`, and then `UNREGISTER_CLIENT`. Source: RocketMQ
    /// `MQClientInstance.sendHeartbeatToAllBroker`; unlike there, a broker that is new in a route gets a heartbeat at once.
    pub(crate) async fn keep_registered(
        mut self,
        group: String,
        client_id: String,
        interval: Duration,
        stop: CancellationToken,
    ) {
        let heartbeat = Heartbeat {
            client_id: client_id.clone(),
            consumer_data_set: Vec::new(),
            producer_data_set: vec![ProducerData { group_name: group.clone() }],
        };
        let beat = RemotingCommand::request(request::HEART_BEAT).with_body(heartbeat.to_json());
        // The addresses of the brokers that have had a heartbeat in this interval.
        let mut known = BTreeSet::new();
        let beating = async {
            let mut due_at = Instant::now() + interval;
            loop {
                let masters = masters(&self.routes.borrow_and_update());
                if Instant::now() >= due_at {
                    due_at = Instant::now() + interval;
                    known.clear();
                }
                let due = masters.difference(&known).cloned().collect();
                // Brokers that have left all routes get no more requests, not even the one that unregisters.
                known = masters;
                self.send_to(&due, &beat, HEARTBEAT_TIMEOUT).await;
                tokio::select! {
                    () = sleep_until(due_at) => {}
                    changed = self.routes.changed() => if changed.is_err() { return },
                }
            }
        };
        stop.run_until_cancelled(beating).await;
        let gone =
            UnregisterClientHeader { client_id, producer_group: Some(group), consumer_group: None };
        let gone = RemotingCommand::request(request::UNREGISTER_CLIENT).with_ext(gone.to_ext());
        self.send_to(&known, &gone, UNREGISTER_TIMEOUT).await;
    }

    async fn send_to(&self, to: &BTreeSet<Arc<str>>, request: &RemotingCommand, timeout: Duration) {
        let all = stream::iter(to).for_each_concurrent(CONCURRENCY, |address| async move {
            if let Err(error) = self.invoke(address, address, request.clone(), timeout).await {
                tracing::debug!(%address, ?error, "a broker did not take a heartbeat");
            }
        });
        all.await;
    }

    /// Probes brokers that failed, so that the producer prefers those that can be reached. A probe is a `GET_MAX_OFFSET`
    /// request, as in RocketMQ `LatencyFaultToleranceImpl.detectByOneRound`. Never returns.
    pub(crate) async fn probe(self, faults: Arc<Mutex<FaultTable>>, detector: Detector) {
        loop {
            sleep(detector.interval).await;
            let table = Arc::clone(&self.routes.borrow());
            let faulty = faults.lock().faulty_brokers();
            for broker in faulty {
                let Some((topic, address)) = any_topic_of(&table, &broker) else {
                    faults.lock().forget(&broker);
                    continue;
                };
                let first = QueueHeader { topic: topic.to_owned(), queue_id: 0 };
                let probe =
                    RemotingCommand::request(request::GET_MAX_OFFSET).with_ext(first.to_ext());
                let timeout = detector.timeout.min(DURATION_MAX);
                let answered = self.invoke(&broker, address, probe, timeout).await;
                if answered.is_ok_and(|answer| answer.code == response::SUCCESS) {
                    faults.lock().reached(&broker);
                }
            }
        }
    }
}

/// The addresses of all masters in these routes.
fn masters(table: &RouteTable) -> BTreeSet<Arc<str>> {
    let brokers = table.routes.values().flatten().flat_map(|route| &route.broker_datas);
    brokers.filter_map(|broker| broker.master()).map(Arc::from).collect()
}

/// Any topic that this broker serves, and the address of the broker's master.
fn any_topic_of<'a>(table: &'a RouteTable, broker: &str) -> Option<(&'a str, &'a str)> {
    let mut routes = table.routes.iter();
    routes.find_map(|(topic, route)| Some((topic.as_str(), route.as_ref()?.master_of(broker)?)))
}
