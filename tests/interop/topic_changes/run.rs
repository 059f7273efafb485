//! Takes the steps, tells the model what callers were told, and looks at everything at quiet moments.

use std::collections::BTreeSet;
use std::time::Duration;

use signpost_client::{Client as NameClient, ReadMode};
use signpost_local::retry;
use signpost_remoting::Client;
use signpost_testkit::requests::{send, send_header};
use signpost_testkit::wait::PATIENCE;
use tokio::time::{Instant, sleep_until};

use super::brokers::{TestBroker, Trouble};
use super::clients::{Caller, MADE, Outcome, look};
use super::model::{Fault, Model, Place, View};
use super::operators::{Change, Operator, Told};
use super::plan::{self, BROKERS, Step};
use super::share::{Event, Queues};
use super::tally::Tally;
use crate::support::calls::client;
use crate::support::cluster::{Cluster, Settings};

/// Steps from one quiet moment to the next; nothing is broken in the first ones.
const ROUND: u64 = 40;
const CALM: u64 = 15;
/// Replicas, brokers and the model must agree within this time after all faults have ended.
const AGREED_WITHIN: Duration = Duration::from_secs(20);
/// How long a call may take while there is trouble: a frozen broker costs each caller this much.
const TROUBLED_TIMEOUT: Duration = Duration::from_secs(1);
/// How long a broker lives without a heartbeat.
const LEASE: Duration = Duration::from_secs(2);

/// Where a message goes.
#[derive(Debug, Clone, Copy)]
struct Way {
    broker: usize,
    queue: u32,
    /// The queues with which the message creates its topic if the broker lacks it. `None`: it creates no topic.
    made: Option<Queues>,
}

/// A cluster, its brokers, and what callers were told.
pub(crate) struct Run {
    seed: u64,
    /// Dropped before the cluster, whose directory they are in.
    brokers: Vec<TestBroker>,
    cluster: Cluster,
    names: NameClient,
    client: Client,
    model: Model,
    /// Nothing has been broken since the last quiet moment.
    is_calm: bool,
    /// The term of the leader at that moment.
    term: u64,
    /// Topics that `mqadmin` has changed directly on the brokers since then. The name cluster learns of such a change a
    /// little later.
    told_by_mqadmin: BTreeSet<&'static str>,
    /// Changes made through the name cluster since then, during a fault. `mqadmin` bypasses the name cluster, so
    /// such a change may reach a broker after a later change by `mqadmin`.
    unconfirmed: Vec<(Place, Event)>,
    /// What was done since the last quiet moment, by topic.
    history: Vec<(&'static str, String)>,
    /// The same for the round before it.
    earlier_history: Vec<(&'static str, String)>,
    tally: Tally,
}

impl Run {
    /// Three replicas and three brokers.
    pub(crate) async fn start(seed: u64) -> Self {
        let mut cluster = Cluster::start(Settings::ttl(LEASE).hidden()).await;
        let mut brokers = Vec::new();
        for (name, makes_topics) in BROKERS.into_iter().zip([false, false, true]) {
            brokers.push(TestBroker::start(&mut cluster, name, makes_topics).await);
        }
        Self {
            seed,
            names: cluster.client(),
            cluster,
            brokers,
            client: client(),
            model: Model::default(),
            is_calm: true,
            term: 0,
            told_by_mqadmin: BTreeSet::new(),
            unconfirmed: Vec::new(),
            history: Vec::new(),
            earlier_history: Vec::new(),
            tally: Tally::default(),
        }
    }

    pub(crate) async fn steps(&mut self, count: u64) {
        self.quiet_moment().await;
        for number in 0..count {
            let is_calm = number % ROUND < CALM;
            self.take(plan::step(self.seed, number, is_calm)).await;
            if number % ROUND == ROUND - 1 || number == count - 1 {
                self.quiet_moment().await;
            }
        }
        self.tally.assert_enough();
    }

    async fn take(&mut self, step: Step) {
        self.tally.steps += 1;
        match step {
            Step::Send { topic, count, turn } => {
                for more in 0..count {
                    let Some(way) = self.way(topic, turn + more).await else { break };
                    let number = self.model.number();
                    let outcome = self.send(topic, way, number).await;
                    self.excuse_by_election([&outcome]).await;
                    let event = self.note_send(topic, way, number, &outcome, true);
                    self.happened(topic, BROKERS[way.broker], event.as_slice());
                    if !self.told_by_mqadmin.contains(topic) {
                        self.must_be_done(topic, BROKERS[way.broker], &outcome);
                    }
                }
            }
            Step::SendByOldRoute { topic, broker } => {
                let number = self.model.number();
                let made = self.brokers[broker].makes_topics.then_some(MADE);
                let way = Way { broker, queue: 0, made };
                let outcome = self.send(topic, way, number).await;
                self.excuse_by_election([&outcome]).await;
                // A broker that is cut off serves the topics that it knows, which may have been deleted since.
                let is_in_touch = self.is_calm;
                let event = self.note_send(topic, way, number, &outcome, is_in_touch);
                self.happened(topic, BROKERS[broker], event.as_slice());
            }
            Step::Change { topic, by, change, turn } => {
                let change = self.certain(topic, by, change).await;
                let way = if let Some(turn) = turn { self.way(topic, turn).await } else { None };
                let Some(way) = way else {
                    let told = self.caller(topic).change(by, &change).await;
                    self.excuse_by_election(told.values()).await;
                    return self.note_change(topic, by, &change, &told, None);
                };
                // The first queue is there, however many there are.
                let (way, number) = (Way { queue: 0, ..way }, self.model.number());
                let changing = self.caller(topic).change(by, &change);
                let (told, outcome) = tokio::join!(changing, self.send(topic, way, number));
                self.excuse_by_election(told.values().chain([&outcome])).await;
                let event = self.note_send(topic, way, number, &outcome, true);
                let sent = event.map(|event| (BROKERS[way.broker], event));
                self.note_change(topic, by, &change, &told, sent);
            }
            Step::Broker { broker, trouble } => self.trouble_broker(broker, trouble).await,
            Step::Replica { replica, is_frozen } => self.trouble_replica(replica, is_frozen).await,
        }
    }

    /// A busy machine may cause an election, which is trouble like any other. Only a call that was not done makes this
    /// ask the replicas, so that other steps follow each other without a pause.
    async fn excuse_by_election(&mut self, outcomes: impl IntoIterator<Item = &Outcome>) {
        let is_suspect = self.is_calm && !outcomes.into_iter().all(Outcome::is_done);
        if is_suspect && self.cluster.leader().await.1 != self.term {
            self.is_calm = false;
            self.tally.count("unplanned elections".to_owned());
            self.history.push(("", "an election that no step has caused".to_owned()));
        }
    }

    /// Returns this change, or a variant of it whose outcome the model can predict.
    async fn certain(&self, topic: &str, by: Operator, change: Change) -> Change {
        match change {
            // The values of unnamed fields would depend on whether the name cluster knows of `mqadmin`'s changes.
            Change::Put { brokers, wish } if self.told_by_mqadmin.contains(topic) => {
                Change::Put { brokers, wish: wish.named() }
            }
            // Brokers that are away may have a topic that has no route, and they are not told of its deletion later.
            Change::Delete if by != Operator::Mqadmin && !self.is_calm => {
                let route = self.names.route(topic, ReadMode::Linearizable).await;
                let route = route.ok().and_then(|answer| answer.value);
                // A broker in trouble may leave the route before the deletion arrives.
                let stays = |name: &str| {
                    self.brokers.iter().any(|of| of.name == name && of.trouble.is_none())
                };
                let is_routed = route
                    .is_some_and(|route| route.queue_datas.iter().any(|of| stays(&of.broker_name)));
                if is_routed { Change::Delete } else { Change::DeleteUnrouted }
            }
            change => change,
        }
    }

    /// Where the route says that a message may go.
    async fn way(&self, topic: &str, turn: u32) -> Option<Way> {
        let route = self.names.route(topic, ReadMode::Linearizable).await.ok()?.value?;
        let writable: Vec<_> =
            route.queue_datas.iter().filter(|queues| queues.is_writable()).collect();
        let chosen = writable.get(turn as usize % writable.len().max(1))?;
        let broker =
            BROKERS.iter().position(|name| *name == chosen.broker_name).expect("one of ours");
        let (read, write) = (chosen.read_queue_nums, chosen.write_queue_nums);
        // A broker on which `mqadmin` has deleted the topic may take it again from a stale route.
        let made = match self.told_by_mqadmin.contains(topic) {
            true => Some(Queues { read, write, perm: chosen.perm }),
            false => self.brokers[broker].makes_topics.then_some(MADE),
        };
        Some(Way { broker, queue: turn % write.max(1), made })
    }

    /// In calm times every call must succeed, however slow the disk is.
    fn caller<'a>(&'a self, topic: &'a str) -> Caller<'a> {
        let timeout = if self.is_calm { PATIENCE } else { TROUBLED_TIMEOUT };
        Caller { cluster: &self.cluster, client: &self.client, topic, timeout }
    }

    /// Sends one message, whose body is its number.
    async fn send(&self, topic: &str, way: Way, number: u64) -> Outcome {
        let message = send(&send_header(topic, way.queue.cast_signed()), number.to_string());
        self.caller(topic).call(&self.brokers[way.broker].address.to_string(), message).await
    }

    async fn trouble_broker(&mut self, broker: usize, trouble: Trouble) {
        self.is_calm = false;
        let broker = &mut self.brokers[broker];
        match broker.trouble {
            Some(_) => broker.recover(&self.cluster),
            None => {
                self.tally.count(format!("brokers {trouble:?}"));
                broker.suffer(trouble).await;
            }
        }
        self.history.push(("", format!("{}: {:?}", broker.name, broker.trouble)));
    }

    /// Kills or freezes a replica, or brings back the one that is away. Only one is away at a time, to keep a quorum.
    async fn trouble_replica(&mut self, replica: u64, is_frozen: bool) {
        self.is_calm = false;
        if self.cluster.up() != self.cluster.ids() {
            return self.recover_replica().await;
        }
        self.history.push(("", format!("replica {replica} is away, frozen: {is_frozen}")));
        self.tally.count("replicas away".to_owned());
        match is_frozen {
            true => self.cluster.pause(replica).await,
            false => self.cluster.kill(replica),
        }
    }

    async fn recover_replica(&mut self) {
        let local = &self.cluster.local;
        let Some(away) = local.ids().into_iter().find(|id| !local.is_up(*id)) else { return };
        match local.pid(away) {
            Some(_) => self.cluster.resume(away),
            None => self.cluster.start_replica(away).await,
        }
        self.history.push(("", "the replica is back".to_owned()));
    }

    /// Looks until replicas, brokers and the model agree.
    async fn agreed_view(&self) -> View {
        let agreed = async || {
            let view = look(&self.cluster, &self.brokers, &self.client).await?;
            let faults = self.model.judge(&view);
            if faults.is_empty() { Ok(view) } else { Err(faults) }
        };
        let view = retry(AGREED_WITHIN, Duration::from_millis(20), agreed).await;
        view.unwrap_or_else(|faults| self.fail(&faults))
    }

    /// Ends all faults, and waits until replicas, brokers and the model agree.
    async fn quiet_moment(&mut self) {
        self.recover_replica().await;
        for broker in &mut self.brokers {
            broker.recover(&self.cluster);
        }
        self.cluster.leader().await;
        let begun = Instant::now();
        let mut view = self.agreed_view().await;
        let agreed_after = begun.elapsed();
        if !self.is_calm {
            // An expiry, or a request that was held up by the trouble, may still be waiting for a disk.
            sleep_until(begun + LEASE).await;
            view = self.agreed_view().await;
        }
        self.model.accept(&view);
        self.tally.quiet_moment(agreed_after);
        self.history.push(("", format!("a quiet moment after {} steps", self.tally.steps)));
        self.earlier_history = std::mem::take(&mut self.history);
        (_, self.term) = self.cluster.leader().await;
        self.is_calm = true;
        self.told_by_mqadmin.clear();
        self.unconfirmed.clear();
        self.brokers.iter_mut().for_each(TestBroker::assert_sound);
    }

    /// Notes a message. Returns what its acknowledgement proves, if it was acknowledged by a broker that
    /// is in touch with the name cluster.
    fn note_send(
        &mut self,
        topic: &'static str,
        Way { broker, queue, made }: Way,
        number: u64,
        outcome: &Outcome,
        is_in_touch: bool,
    ) -> Option<Event> {
        let name = &self.brokers[broker].name;
        let place = place(topic, name);
        let text = format!("message {number} to queue {queue} of {name}: {outcome:?}");
        self.history.push((topic, text));
        self.tally.count(format!("messages {outcome}"));
        let is_kept = outcome.is_done() && is_in_touch;
        if !matches!(outcome, Outcome::Failed(_)) {
            self.model.share(&place).sent(number, queue, is_kept);
        }
        if !is_kept && let Some(made) = made {
            self.model.may_happen(&place, Event::Made(made));
        }
        is_kept.then(|| made.map_or(Event::Sent(number), |made| Event::SentOrMade(number, made)))
    }

    /// Notes what became of a change, and of a message that was sent at the same time.
    fn note_change(
        &mut self,
        topic: &'static str,
        by: Operator,
        change: &Change,
        told: &Told,
        mut sent: Option<(&str, Event)>,
    ) {
        self.history.push((topic, format!("{by:?}: {change:?}: {told:?}")));
        self.tally.change(by, told);
        if by == Operator::Mqadmin {
            self.told_by_mqadmin.insert(topic);
        }
        let event = match change {
            Change::Put { wish, .. } => Event::Put(*wish),
            Change::Delete | Change::DeleteUnrouted => Event::Deleted,
        };
        for (&broker, outcome) in told {
            self.must_be_done(topic, broker, outcome);
            let sent_here = sent.take_if(|(to, _)| *to == broker);
            let mut together = Vec::from_iter(sent_here.map(|(_, event)| event));
            let place = place(topic, broker);
            match outcome {
                Outcome::Failed(_) => {}
                Outcome::Done | Outcome::Later(_) if !matches!(change, Change::DeleteUnrouted) => {
                    together.push(event);
                }
                _ => self.model.may_happen(&place, event),
            }
            if by == Operator::Mqadmin {
                let earlier = self.unconfirmed.iter().filter(|(of, _)| *of == place);
                earlier.for_each(|(_, event)| self.model.may_happen(&place, *event));
            }
            self.happened(topic, broker, &together);
            if by != Operator::Mqadmin && !self.is_calm && !matches!(outcome, Outcome::Failed(_)) {
                let later = self.model.as_told_later(&place, event).into_iter().chain([event]);
                self.unconfirmed.extend(later.map(|event| (place.clone(), event)));
            }
        }
        if let Some((broker, event)) = sent {
            self.happened(topic, broker, &[event]);
        }
    }

    fn happened(&mut self, topic: &str, broker: &str, events: &[Event]) {
        if !events.is_empty()
            && let Err(fault) = self.model.happened(&place(topic, broker), events)
        {
            self.fail(&[fault]);
        }
    }

    /// While nothing is broken, whatever is asked for is done.
    fn must_be_done(&self, topic: &str, broker: &str, outcome: &Outcome) {
        if self.is_calm && !outcome.is_done() {
            let (place, why) = (place(topic, broker), format!("{outcome:?}"));
            self.fail(&[Fault::Refused { place, why }]);
        }
    }

    /// Ends the test with what is wrong, and what was done to the topics that it is about.
    fn fail(&self, faults: &[Fault]) -> ! {
        eprintln!("What was done since the last but one quiet moment:");
        for (topic, line) in self.earlier_history.iter().chain(&self.history) {
            if topic.is_empty() || faults.iter().any(|fault| fault.topic() == *topic) {
                eprintln!("  {topic} {line}");
            }
        }
        panic!("seed {}, after {} steps: {faults:#?}", self.seed, self.tally.steps)
    }
}

fn place(topic: &str, broker: &str) -> Place {
    (topic.to_owned(), broker.to_owned())
}
