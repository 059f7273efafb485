//! What happens, in order. Each act says what it does, does it, and says what came of it. Here are
//! the acts without a failure; the others are in [`super::deaths`].

use std::fmt;
use std::time::Duration;

use futures_util::future::try_join_all;
use itertools::Itertools as _;
use signpost_chaos::history::Operation;
use signpost_chaos::stored;
use signpost_client::types::{BrokerEntry, TopicConfig};
use signpost_local::cluster::leader_of;
use signpost_local::http::{self, Answer};
use signpost_local::retry;
use signpost_producer::{Producer, ProducerConfig};
use tokio::time::{Instant, sleep};

use super::traffic::{Counts, Traffic, acknowledged};
use super::{LOOK_INTERVAL, PATIENCE};
use crate::dev::cluster::DevCluster;
use crate::dev::plan::{BROKERS, Plan, REPLICAS, SINGLES};
use crate::failure::Failure;
use crate::output;
use crate::units::{exact_duration, readable_duration};

/// Where the messages go.
pub(super) const TOPIC: &str = "orders";
/// Its queues on each broker.
const QUEUES: u32 = 4;
/// How long messages flow before anything happens.
const FIRST_FLOW: Duration = Duration::from_millis(1000);

/// How many times the quiet time is tried. An attempt counts only if no election happens during it.
const QUIET_ATTEMPTS: u32 = 3;

/// One replica may take this long to answer.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(2);
/// How long the replicas may take to reach the same index, while nothing is written.
const AGREEMENT_TIMEOUT: Duration = Duration::from_secs(5);
const AGREEMENT_INTERVAL: Duration = Duration::from_millis(20);

/// The story and what it has found so far.
pub(super) struct Story<'a> {
    pub(super) cluster: &'a DevCluster,
    begun: Instant,
    pub(super) verdict: DemoVerdict,
    /// All sends so far.
    pub(super) sends: Vec<Operation>,
}

impl<'a> Story<'a> {
    pub(super) fn new(cluster: &'a DevCluster, begun: Instant) -> Self {
        Self { cluster, begun, verdict: DemoVerdict::default(), sends: Vec::new() }
    }

    /// Plays all acts, unless an error ends the story early.
    pub(super) async fn play(&mut self) -> Result<(), Failure> {
        self.brokers_register_once().await?;
        let producer = self.a_producer_sends().await?;
        let killed = self.the_leader_dies(&producer).await?;
        self.the_replica_returns(killed).await?;
        self.a_broker_dies(&producer).await?;
        producer.close().await;
        self.a_master_dies().await
    }

    /// Looks for every acknowledged message in the files of the broker that acknowledged it, after all processes have
    /// ended.
    pub(super) async fn audit(&mut self) -> Result<(), Failure> {
        let (mut total, mut lost) = (0, 0);
        for (broker, ids) in acknowledged(&self.sends) {
            let stored = stored::ids(&self.cluster.local, &broker, TOPIC).await?;
            let (held, sent, missing) = (stored.len(), ids.len(), ids.difference(&stored).count());
            say(format!(
                "{broker}'s log holds {held} messages; {missing} of the {sent} that it acknowledged are missing."
            ));
            total += sent;
            lost += missing;
        }
        let figures = format!("{total} acknowledged, {lost} missing from the brokers' logs");
        self.verdict.add("no acknowledged message is lost", lost == 0 && total > 0, figures);
        Ok(())
    }

    pub(super) fn act(&self, title: &str) {
        output::line(format!("\n{:>5.1} s  {title}", self.begun.elapsed().as_secs_f64()));
    }

    async fn brokers_register_once(&mut self) -> Result<(), Failure> {
        let ttl = self.cluster.plan.lease_ttl;
        self.cluster.local.start_replicas().await?;
        for id in REPLICAS {
            let (pid, http) = (self.cluster.local.pid(id).unwrap_or(0), self.cluster.plan.http(id));
            say(format!("replica {id}: process {pid}, http://{http}"));
        }
        let (_, leader) = self.leader().await?;
        say(format!("They have formed their cluster; replica {leader} leads."));

        self.act("Two brokers register, once.");
        self.cluster.start_brokers(&SINGLES).await?;
        let epoch = |broker: &BrokerEntry| (broker.name.clone(), broker.epoch);
        let registered = self.registered().await?;
        for BrokerEntry { name, address, epoch, .. } in &registered {
            say(format!("{name} at {address}: registered by log entry {epoch}."));
        }
        let quiet = ttl.mul_f64(1.5);
        let (before, after) = self.quiet_time(quiet).await?;
        let alive = self.registered().await?.iter().map(epoch).eq(registered.iter().map(epoch));
        let live_on = if alive { "both registrations live on" } else { "a registration is gone" };
        say(format!("The log stands at {after}; {live_on}."));
        self.verdict.add(
            "heartbeats renew leases and write nothing to the log",
            before == after && alive,
            format!("log index {before} before, {after} after {}", readable_duration(quiet)),
        );
        Ok(())
    }

    /// The leader's applied index before and after a time without anything but heartbeats.
    async fn quiet_time(&self, quiet: Duration) -> Result<(u64, u64), Failure> {
        for _ in 0..QUIET_ATTEMPTS {
            let (term, before) = self.leader_index().await?;
            say(format!(
                "The log stands at {before}. Their leases last {}; now only heartbeats for {}.",
                exact_duration(self.cluster.plan.lease_ttl),
                readable_duration(quiet)
            ));
            sleep(quiet).await;
            let (later_term, after) = self.leader_index().await?;
            if term == later_term {
                return Ok((before, after));
            }
            // A new leader appends an entry, which would be mistaken for a write by a heartbeat.
            say("An election came between; once more.");
        }
        Err(Failure::failed("leadership does not stay: this machine is too busy to show anything"))
    }

    async fn a_producer_sends(&mut self) -> Result<Producer, Failure> {
        self.act("A topic is created on both brokers, and a producer sends to it.");
        self.create_topic(TOPIC, &BROKERS).await?;
        let config = ProducerConfig { group: "signpost-demo".into(), ..ProducerConfig::default() };
        let producer = Producer::start(&self.cluster.client, config).map_err(Failure::failed)?;
        let traffic = Traffic::send(TOPIC, &producer, 1);
        sleep(FIRST_FLOW).await;
        // On a slow disk the first sends may take all that time.
        for broker in BROKERS {
            let is_stored_there = |call: &Operation| {
                call.answer().is_some_and(|answer| *answer.body == *broker.as_bytes())
            };
            traffic.first_after(Duration::ZERO, is_stored_there).await;
        }
        let calls = traffic.stop().await?;
        let (tally, brokers) = (Counts::of_sends(&calls), acknowledged(&calls).len());
        self.sends.extend(calls);
        say(format!("{} messages are sent, to {brokers} brokers.", tally.done));
        let kept = tally.is_clean() && brokers == BROKERS.len();
        self.verdict.add("no send fails while all is well", kept, tally.figures());
        self.compare_routes("all replicas answer the route with the same bytes").await?;
        Ok(producer)
    }

    pub(super) async fn create_topic(&self, topic: &str, brokers: &[&str]) -> Result<(), Failure> {
        let config =
            TopicConfig { read_queue_nums: QUEUES, write_queue_nums: QUEUES, ..Default::default() };
        let brokers = brokers.iter().map(|name| ((*name).to_owned(), config.clone())).collect();
        let created = self.cluster.client.put_topic(topic, brokers).await?.value;
        say(format!("{topic} is created by log entry {}.", created.index));
        Ok(())
    }

    pub(super) async fn compare_routes(&mut self, promise: &'static str) -> Result<(), Failure> {
        let (index, answers) = routes(&self.cluster.plan).await?;
        for (id, answer) in REPLICAS.iter().zip(&answers) {
            let modified = answer.modified().map_or("?".to_owned(), |index| index.to_string());
            let bytes = answer.body.len();
            say(format!(
                "replica {id}: {bytes} bytes at index {index}, changed last at {modified}"
            ));
        }
        let figures = format!("three replicas, asked one by one at index {index}");
        self.verdict.add(promise, are_equal(&answers), figures);
        Ok(())
    }

    /// Term and number of the leader, as soon as there is one.
    pub(super) async fn leader(&self) -> Result<(u64, u64), Failure> {
        let look =
            || async { leader_of(&self.cluster.local.statuses().await).ok_or("no replica leads") };
        retry(PATIENCE, LOOK_INTERVAL, look).await.map_err(Failure::failed)
    }

    /// Term and applied index at the leader.
    async fn leader_index(&self) -> Result<(u64, u64), Failure> {
        let (term, leader) = self.leader().await?;
        let status = self.cluster.local.status(leader).await.map_err(Failure::failed)?;
        Ok((term, status.applied))
    }

    async fn registered(&self) -> Result<Vec<BrokerEntry>, Failure> {
        let brokers = self.cluster.registered().await;
        brokers.ok_or_else(|| Failure::failed("no replica says which brokers are registered"))
    }
}

pub(super) fn say(what: impl fmt::Display) {
    output::line(format!("   {what}"));
}

/// Whether there are answers, and all have the same bytes, changed last at the same index.
fn are_equal(answers: &[Answer]) -> bool {
    answers.iter().map(|a| (a.status, a.modified(), &a.body)).all_equal_value().is_ok()
}

/// The topic's route at each replica, by linearizable reads, once all answer at one index.
async fn routes(plan: &Plan) -> Result<(u64, Vec<Answer>), Failure> {
    let deadline = Instant::now() + AGREEMENT_TIMEOUT;
    let path = format!("/v1/routes/{TOPIC}?consistency=linearizable");
    let ask = async |id| {
        let answer = http::get(plan.http(id), &path, ANSWER_TIMEOUT).await;
        answer.map_err(|why| Failure::failed(format!("replica {id}'s route: {why}")))
    };
    while Instant::now() <= deadline {
        let answers = try_join_all(REPLICAS.map(&ask)).await?;
        // A 503 has an index too, but says nothing about the route.
        if let Some(index) = answers[0].index()
            && answers.iter().all(|answer| answer.status != 503 && answer.index() == Some(index))
        {
            return Ok((index, answers));
        }
        sleep(AGREEMENT_INTERVAL).await;
    }
    Err(Failure::failed("the replicas do not come to the same index"))
}

/// The promises that were checked so far, each with its figures.
#[derive(Default)]
pub(super) struct DemoVerdict {
    findings: Vec<CheckedPromise>,
}

struct CheckedPromise {
    kept: bool,
    promise: &'static str,
    figures: String,
}

impl DemoVerdict {
    /// Adds a promise, whether it was kept, and what was counted or measured.
    pub(super) fn add(&mut self, promise: &'static str, kept: bool, figures: String) {
        self.findings.push(CheckedPromise { kept, promise, figures });
    }

    /// Whether there were promises, and all were kept.
    pub(super) fn is_kept(&self) -> bool {
        !self.findings.is_empty() && self.findings.iter().all(|finding| finding.kept)
    }
}

impl fmt::Display for DemoVerdict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let width = self.findings.iter().map(|finding| finding.promise.len()).max().unwrap_or(0);
        for CheckedPromise { kept, promise, figures } in &self.findings {
            let mark = if *kept { "kept  " } else { "BROKEN" };
            writeln!(f, "  {mark}  {promise:<width$}  {figures}")?;
        }
        match self.findings.iter().filter(|finding| !finding.kept).count() {
            0 => write!(f, "All {} promises were kept.", self.findings.len()),
            broken => write!(f, "{broken} of {} promises were BROKEN.", self.findings.len()),
        }
    }
}

#[cfg(test)]
mod tests {
    use signpost_client::types::headers;

    use super::*;

    #[test]
    fn one_different_byte_is_a_difference() {
        let answer = |body: &'static str, modified: u64| {
            let headers = [(headers::MODIFIED.parse().expect("a name"), modified.into())];
            Answer { status: 200, headers: headers.into_iter().collect(), body: body.into() }
        };
        assert!(are_equal(&[answer("{}", 5), answer("{}", 5)]));
        assert!(!are_equal(&[answer("{}", 5), answer("{ }", 5)]));
        assert!(!are_equal(&[answer("{}", 5), answer("{}", 6)]));
        assert!(!are_equal(&[]));
    }

    #[test]
    fn one_broken_promise_is_enough() {
        let mut verdict = DemoVerdict::default();
        assert!(!verdict.is_kept(), "nothing shown is nothing kept");
        verdict.add("no send fails", true, "10 of 10".into());
        assert!(verdict.is_kept());
        verdict.add("no acknowledged write is lost", false, "1 of 7 lost".into());
        assert!(!verdict.is_kept());
        let shown = verdict.to_string();
        assert!(shown.contains("BROKEN  no acknowledged write is lost  1 of 7 lost"), "{shown}");
        assert!(shown.ends_with("1 of 2 promises were BROKEN."), "{shown}");
    }
}
