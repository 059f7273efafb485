//! Sends heartbeats (code 34) to the masters of all topics in use, in a task of its own, and unregisters the
//! producer at the end (35). Source: RocketMQ `MQClientInstance.sendHeartbeatToAllBroker`; unlike there, a broker
//! that enters a route gets a heartbeat at once.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use futures_util::stream::{self, StreamExt};
use signpost_client::RouteTable;
use signpost_remoting::body::heartbeat::{Heartbeat, ProducerData};
use signpost_remoting::broker::UnregisterClientHeader;
use signpost_remoting::{RemotingCommand, request};
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep_until};
use tokio_util::sync::{CancellationToken, DropGuard};

use crate::brokers::Brokers;
use crate::routes::masters;

/// How long a broker may take over a heartbeat (RocketMQ `mqClientApiTimeout`).
const HEARTBEAT_TIMEOUT: Duration = Duration::from_secs(3);
/// How long a broker may take to unregister the producer. A program that closes the producer waits for this.
const UNREGISTER_TIMEOUT: Duration = Duration::from_secs(1);
/// Requests at once.
const CONCURRENCY: usize = 64;

/// The running task. It ends when this is dropped, after it has unregistered the producer.
pub(crate) struct Heartbeats {
    stop: Mutex<Option<(DropGuard, JoinHandle<()>)>>,
}

/// What the task knows.
struct Task {
    brokers: Arc<Brokers>,
    routes: watch::Receiver<Arc<RouteTable>>,
    group: String,
    client_id: String,
    interval: Duration,
    /// Addresses of the brokers that have had a heartbeat.
    known: BTreeSet<Arc<str>>,
}

impl Heartbeats {
    pub(crate) fn start(
        brokers: Arc<Brokers>,
        routes: watch::Receiver<Arc<RouteTable>>,
        group: String,
        client_id: String,
        interval: Duration,
    ) -> Self {
        let stop = CancellationToken::new();
        let known = BTreeSet::new();
        let task = Task { brokers, routes, group, client_id, interval, known };
        let task = tokio::spawn(task.run(stop.clone()));
        Self { stop: Mutex::new(Some((stop.drop_guard(), task))) }
    }

    /// Ends it, and waits until the producer is unregistered.
    pub(crate) async fn stop(&self) {
        let running = self.stop.lock().unwrap_or_else(PoisonError::into_inner).take();
        if let Some((stop, task)) = running {
            drop(stop);
            // A hook that panicked there has been reported by the runtime.
            let _ = task.await;
        }
    }
}

impl Task {
    async fn run(mut self, stop: CancellationToken) {
        stop.run_until_cancelled(self.send_heartbeats()).await;
        let gone = UnregisterClientHeader {
            client_id: self.client_id.clone(),
            producer_group: Some(self.group.clone()),
            consumer_group: None,
        };
        let unregister =
            || RemotingCommand::request(request::UNREGISTER_CLIENT).with_ext(gone.to_ext());
        self.send_to(&self.known, unregister, UNREGISTER_TIMEOUT).await;
    }

    async fn send_heartbeats(&mut self) {
        let heartbeat = Heartbeat {
            client_id: self.client_id.clone(),
            consumer_data_set: Vec::new(),
            producer_data_set: vec![ProducerData { group_name: self.group.clone() }],
        };
        let body: Bytes = heartbeat.to_json().into();
        let beat = || RemotingCommand::request(request::HEART_BEAT).with_body(body.clone());
        let mut due_at = Instant::now() + self.interval;
        loop {
            let masters = masters(&self.routes.borrow_and_update());
            let due = if Instant::now() >= due_at {
                due_at = Instant::now() + self.interval;
                masters.clone()
            } else {
                masters.difference(&self.known).cloned().collect()
            };
            // Brokers that have left all routes get no more requests, not even the one that unregisters.
            self.known = masters;
            self.send_to(&due, beat, HEARTBEAT_TIMEOUT).await;
            tokio::select! {
                () = sleep_until(due_at) => {}
                changed = self.routes.changed() => if changed.is_err() { return },
            }
        }
    }

    async fn send_to(
        &self,
        addresses: &BTreeSet<Arc<str>>,
        request: impl Fn() -> RemotingCommand,
        timeout: Duration,
    ) {
        let all = stream::iter(addresses).for_each_concurrent(CONCURRENCY, |address| {
            let request = request();
            async move {
                if let Err(error) = self.brokers.invoke(address, request, timeout).await {
                    tracing::debug!(%address, ?error, "a broker did not take a heartbeat");
                }
            }
        });
        all.await;
    }
}
