//! The acts in which something dies: the leader, and a broker.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use signpost_chaos::history::Operation;
use signpost_client::RouteTable;
use signpost_client::types::Route;
use signpost_local::http;
use signpost_producer::Producer;
use tokio::time::{Instant, sleep, timeout};

use super::story::{Story, TOPIC};
use super::traffic::{Counts, Traffic, lost_writes};
use super::{LOOK_INTERVAL, PATIENCE};
use crate::failure::Failure;
use crate::local::{BROKERS, REPLICAS};
use crate::units::{exact_duration, readable_duration};

/// How long traffic flows before and after a kill.
const BEFORE_KILL: Duration = Duration::from_millis(1000);
const AFTER_KILL: Duration = Duration::from_millis(2000);
/// What a busy machine may add to the time in which a killed broker is gone.
const EXPIRY_SLACK: Duration = Duration::from_secs(1);

impl Story<'_> {
    pub(super) async fn the_leader_dies(&mut self, producer: &Producer) -> Result<u64, Failure> {
        let (_, leader) = self.leader().await?;
        let plan = &self.cluster.plan;
        self.act(&format!("The leader, replica {leader}, is killed (-9) while all go on."));
        let mut traffic = Traffic::send(TOPIC, producer, 2);
        traffic.write(self.cluster.client.clone());
        let survivors: Vec<u64> = REPLICAS.into_iter().filter(|id| *id != leader).collect();
        for id in &survivors {
            traffic.read(TOPIC, *id, plan.http(*id));
        }
        sleep(BEFORE_KILL).await;

        let killed_at = traffic.now();
        self.cluster.local.kill(leader).await;
        let first = traffic.first_after(killed_at, |call| call.write().is_some()).await;
        let first = first
            .ok_or_else(|| Failure::failed("no write was acknowledged after the leader's death"))?;
        let took = readable_duration(first - killed_at);
        let (term, successor) = self.leader().await?;
        self.say(format_args!("Replica {successor} leads, in term {term}."));
        self.say(format_args!("The first write after the kill was acknowledged {took} after it."));
        sleep(AFTER_KILL).await;

        let calls = traffic.stop().await?;
        let tally = Counts::of_sends(&calls);
        let slowest = readable_duration(tally.slowest);
        self.say(format_args!(
            "Messages meanwhile: {} sent; the slowest took {slowest}.",
            tally.done
        ));
        self.verdict.find(
            "sends go on while the leader dies",
            tally.is_clean(),
            format!("{}; slowest {slowest}", tally.figures()),
        );
        let (mut answered, mut failures) = (0, Vec::new());
        for id in survivors {
            let is_read = |call: &Operation| call.read().is_some() && call.replica == id;
            let reads = Counts::of(&calls, is_read);
            answered += reads.done;
            let failed = reads.failed + reads.unknown;
            if failed > 0 {
                failures.push(format!("{failed} at replica {id} ({})", reads.last_failure));
            }
        }
        let failed = if failures.is_empty() { "0".to_owned() } else { failures.join(", ") };
        self.verdict.find(
            "no local read at a survivor fails",
            failures.is_empty() && answered > 0,
            format!("{answered} answered, {failed} failed"),
        );
        let writes = Counts::of(&calls, |call| call.write().is_some());
        let lost = lost_writes(&self.cluster.client, &calls).await?;
        self.say(format_args!(
            "Writes to the name service: {} acknowledged, {} refused, {} of unknown outcome.",
            writes.done, writes.failed, writes.unknown
        ));
        self.verdict.find(
            "no acknowledged write is lost",
            lost == 0 && writes.done > 0,
            format!(
                "{} acknowledged, {lost} lost; writes went on {took} after the kill",
                writes.done
            ),
        );
        self.sends.extend(calls);
        Ok(leader)
    }

    pub(super) async fn the_dead_returns(&mut self, id: u64) -> Result<(), Failure> {
        self.act(&format!("Replica {id} is started again, on the disk that it left."));
        let begun = Instant::now();
        self.cluster.local.start_replica(id)?;
        self.cluster.local.until_ready(id, PATIENCE).await?;
        let statuses = loop {
            let statuses = self.cluster.local.statuses().await;
            let mut known = statuses.values().flatten().map(|s| (s.applied, s.digest.clone()));
            let first = known.next();
            let all = statuses.values().flatten().count() == REPLICAS.len();
            // Replicas may have different digests at the same index, so in the end their statuses are shown.
            if (all && known.all(|other| Some(other) == first)) || begun.elapsed() > PATIENCE {
                break statuses;
            }
            sleep(LOOK_INTERVAL).await;
        };
        let mut digests = Vec::new();
        for status in statuses.values().flatten() {
            let (node, applied, digest) = (status.node_id, status.applied, &status.digest);
            self.say(format_args!(
                "replica {node}: index {applied}, digest of the tables {digest}"
            ));
            digests.push((applied, digest.clone()));
        }
        digests.dedup();
        self.verdict.find(
            "a replica that returns holds the same tables",
            digests.len() == 1 && statuses.values().all(Option::is_some),
            format!("caught up {} after its start", readable_duration(begun.elapsed())),
        );
        Ok(())
    }

    pub(super) async fn a_broker_dies(&mut self, producer: &Producer) -> Result<(), Failure> {
        let victim = BROKERS[1];
        let (ttl, scan) = (self.cluster.plan.lease_ttl, self.cluster.plan.scan_interval);
        self.act(&format!("{victim} is killed (-9). Its port refuses the replicas."));
        let traffic = Traffic::send(TOPIC, producer, 3);
        let watches = REPLICAS.map(|id| {
            let address = self.cluster.plan.http(id);
            (id, tokio::spawn(async move { gone_from(address, victim).await }))
        });
        let mut routes = producer.routes();
        let heard = tokio::spawn(async move {
            let without = |table: &Arc<RouteTable>| {
                let route = table.routes.get(TOPIC).cloned().flatten();
                route
                    .is_some_and(|route| route.broker_datas.iter().all(|b| b.broker_name != victim))
            };
            routes.wait_for(without).await.map(|_| Instant::now()).ok()
        });
        sleep(BEFORE_KILL).await;
        let killed_at = Instant::now();
        self.cluster.local.kill(victim).await;
        let limit = ttl + 2 * scan + EXPIRY_SLACK;
        let mut last = Duration::ZERO;
        for (id, watch) in watches {
            let gone = timeout(limit + PATIENCE, watch).await;
            let gone = gone.map_err(|_| Failure::failed(format!("{victim} never expired")))?;
            let after = gone.map_err(Failure::failed)?.duration_since(killed_at);
            self.say(format_args!(
                "replica {id}: routes without it after {}",
                readable_duration(after)
            ));
            last = last.max(after);
        }
        let heard = timeout(PATIENCE, heard).await.ok().and_then(Result::ok).flatten();
        let told = heard.map(|at| at.duration_since(killed_at));
        match told {
            Some(after) => self.say(format_args!(
                "the producer, which waits for changes: after {}",
                readable_duration(after)
            )),
            None => self.say("the producer was not told"),
        }
        sleep(BEFORE_KILL / 2).await;
        let calls = traffic.stop().await?;
        let tally = Counts::of_sends(&calls);
        self.sends.extend(calls);
        self.say(format_args!(
            "Messages meanwhile: {} sent, {} of them at the second attempt.",
            tally.done, tally.retried
        ));
        self.verdict.find(
            "a killed broker is gone everywhere, within its lease and two scans at the latest",
            last <= limit && told.is_some_and(|after| after <= limit),
            format!(
                "{} at the last replica, {} at the producer; lease {}, scan {}",
                readable_duration(last),
                told.map_or("never".to_owned(), readable_duration),
                exact_duration(ttl),
                exact_duration(scan)
            ),
        );
        self.verdict.find("sends go on while a broker dies", tally.is_clean(), tally.figures());
        self.compare_routes("the changed route is the same everywhere").await
    }
}

/// The moment from which this replica's own route of the topic is without the broker.
async fn gone_from(replica: SocketAddr, broker: &str) -> Instant {
    let path = format!("/v1/routes/{TOPIC}?consistency=local");
    loop {
        if let Ok(answer) = http::get(replica, &path, PATIENCE).await {
            let route: Result<Route, _> = serde_json::from_slice(&answer.body);
            let has_it =
                |route: &Route| route.broker_datas.iter().any(|data| data.broker_name == broker);
            if answer.status == 200 && route.is_ok_and(|route| !has_it(&route)) {
                return Instant::now();
            }
        }
        sleep(LOOK_INTERVAL).await;
    }
}
