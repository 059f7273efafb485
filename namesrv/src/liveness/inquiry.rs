//! The leader asks every member about brokers that have lost a connection, dials them, and ends the leases of those
//! that are gone.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use signpost_raft::machine::{Index, NodeId};
use tokio::time::{Instant, timeout_at};

use super::connections::LiveBroker;
use super::evidence::{ConnectionState, Dialled, Evidence, Judgement, Observation, Probe, Probed};
use crate::log::{Role, Round};
use crate::routes::command::BrokerKey;
use crate::service::NameService;

/// How many brokers are asked about at once. The others wait.
const BROKERS_MAX: usize = 4_096;
/// How long a member has to answer.
const ANSWER_TIMEOUT: Duration = Duration::from_millis(200);
/// How long a quorum has to confirm this leader. Without it no lease can be ended.
const ROUND_TIMEOUT: Duration = Duration::from_secs(1);

/// A broker whose process may be gone.
struct Suspect {
    key: BrokerKey,
    evidence: Evidence,
    /// An upper bound on when any replica last heard it.
    heard: Option<Instant>,
    /// Upper bounds on when its last connection to each replica was closed.
    closed: BTreeMap<NodeId, Instant>,
    /// The host at which the first replica has dialled it. The other replicas may dial there, too.
    dialled_host: Option<IpAddr>,
}

/// What one replica has found out about some suspects, and when its answer arrived.
type Findings = (Vec<Probed>, Instant);

impl NameService {
    /// Asks about disconnected brokers while this replica leads.
    pub(crate) async fn run_inquiries(self: Arc<Self>) {
        loop {
            let woken = self.liveness.wake_inquiry.notified();
            let due = self.liveness.disconnected.lock().next_due();
            match due {
                None => woken.await,
                Some(due) if due > Instant::now() => timeout_at(due, woken).await.unwrap_or(()),
                Some(_) if self.log.status().role == Role::Leader => {
                    // This runs on a task of its own, so that hosts which do not answer delay no other inquiry.
                    let brokers =
                        self.liveness.disconnected.lock().take(BROKERS_MAX, Instant::now());
                    self.spawn(Arc::clone(&self).inquire(brokers));
                }
                // The replicas report to the new leader.
                Some(_) => self.liveness.disconnected.lock().clear(),
            }
        }
    }

    /// Asks about these brokers, and ends the leases of those that are gone.
    async fn inquire(self: Arc<Self>, brokers: Vec<(BrokerKey, Index)>) {
        // The read-index round starts before any member is asked. Only leases that were last renewed before the round
        // can end, so a broker that renews during the inquiry keeps its lease.
        let round = self.rounds.confirm_early(Instant::now() + ROUND_TIMEOUT).await;
        match round {
            Ok(round) if round.leader == self.config.node_id => {
                self.liveness.disconnected.lock().set_term(round.term);
                let mut suspects = self.suspects(&brokers);
                self.gather(suspects.iter_mut().collect()).await;
                self.conclude(&round, &brokers, suspects);
            }
            _ => {
                let (mut disconnected, now) = (self.liveness.disconnected.lock(), Instant::now());
                brokers.iter().for_each(|(key, _)| disconnected.retry_undecided(key, now));
            }
        }
        // Some of them may be due again.
        self.liveness.wake_inquiry.notify_one();
    }

    fn conclude(&self, round: &Round, brokers: &[(BrokerKey, Index)], suspects: Vec<Suspect>) {
        let (view, now) = (self.published.load(), Instant::now());
        let judge = |mut suspect: Suspect| {
            // It may have connected to this replica while the others were asked.
            let live = LiveBroker::of(&view.tables, &suspect.key);
            let open_ms = self.liveness.connections.lock().ages(&suspect.key, live, now).open_ms;
            let here = &mut suspect.observation(round.leader).probed;
            here.open_ms = open_ms.into_iter().chain(here.open_ms).min();
            if let Some(heard) = suspect.heard {
                self.liveness.disconnected.lock().heard(&suspect.key, heard);
            }
            let judgement = super::planted::judge(&suspect.evidence);
            if let Some(closed) = suspect.last_closed().filter(|_| judgement == Judgement::Gone) {
                let epoch = suspect.evidence.epoch;
                self.liveness.disconnected.lock().closed(&suspect.key, epoch, closed);
            }
            tracing::debug!(
                broker = %suspect.key.name, cluster = %suspect.key.cluster, id = suspect.key.id,
                ?judgement, evidence = ?suspect.evidence, "a broker has lost a connection"
            );
            (suspect.key, judgement)
        };
        let judged: BTreeMap<BrokerKey, Judgement> = suspects.into_iter().map(judge).collect();
        let mut due = Vec::new();
        {
            let mut disconnected = self.liveness.disconnected.lock();
            for (key, epoch) in brokers {
                match judged.get(key) {
                    // It has another registration now, or a connection.
                    None | Some(Judgement::Connected) => {
                        disconnected.remove(key, *epoch, round.started);
                    }
                    Some(Judgement::Gone) if disconnected.is_due(key, *epoch, now) => {
                        due.push((key.clone(), *epoch));
                    }
                    Some(Judgement::Gone) => disconnected.retry_gone(key, *epoch, round.started),
                    Some(Judgement::Undecided) => disconnected.retry_undecided(key, round.started),
                }
            }
        }
        let is_gone = |key: &BrokerKey| judged.get(key) == Some(&Judgement::Gone);
        let gone = brokers.iter().map(|(key, epoch)| (key, *epoch, is_gone(key)));
        let ended = self.lessor.expire_ended_processes(round, gone, due.clone());
        let ended = BTreeSet::from_iter(ended);
        let mut disconnected = self.liveness.disconnected.lock();
        for broker @ (key, epoch) in &due {
            match ended.contains(broker) {
                true => disconnected.remove(key, *epoch, round.started),
                false => disconnected.retry_gone(key, *epoch, round.started),
            }
        }
    }

    /// The brokers that still have the same registration.
    fn suspects(&self, brokers: &[(BrokerKey, Index)]) -> Vec<Suspect> {
        let (view, status) = (self.published.load(), self.log.status());
        let suspect = |(key, epoch): &(BrokerKey, Index)| {
            LiveBroker::of(&view.tables, key).filter(|live| live.epoch == *epoch)?;
            let members = status.members.iter().map(|member| member.id);
            let evidence = Evidence::new(*epoch, self.config.node_id, members);
            let (key, closed) = (key.clone(), BTreeMap::new());
            Some(Suspect { key, evidence, heard: None, closed, dialled_host: None })
        };
        brokers.iter().filter_map(suspect).collect()
    }

    /// Asks every member what it knows, and dials the brokers.
    async fn gather(&self, mut suspects: Vec<&mut Suspect>) {
        let deadline = Instant::now() + ANSWER_TIMEOUT;
        let status = self.log.status();
        let keys: Vec<BrokerKey> = suspects.iter().map(|of| of.key.clone()).collect();
        let asked = status.members.iter().map(|member| async {
            (member.id, self.ask_connection_states(member.id, &keys, deadline).await)
        });
        // Meanwhile this replica dials where it may.
        let (answers, probed) = tokio::join!(join_all(asked), self.probe_here(&suspects));
        let here = self.config.node_id;
        let mut can_dial = Vec::new();
        for (member, states) in answers {
            let Some((states, dials)) = states else { continue };
            for (suspect, state) in suspects.iter_mut().zip(states) {
                suspect.observation(member).state = Some(state);
            }
            if dials && member != here {
                can_dial.push(member);
            }
        }
        take_in(&mut suspects, here, probed);

        // If the broker listens, or its host is silent, the others can find nothing that changes this.
        suspects.retain(|of| matches!(of.dialled(here), None | Some(Dialled::Refused)));
        if suspects.is_empty() {
            return;
        }
        let questions: Vec<Probe> = suspects.iter().map(|of| of.probe()).collect();
        let deadline = Instant::now() + ANSWER_TIMEOUT;
        let asked = can_dial.iter().map(|member| async {
            let probed = self.ask_to_probe(*member, &questions, deadline).await;
            (*member, probed.map(|probed| (probed, Instant::now())))
        });
        for (member, probed) in join_all(asked).await {
            match probed {
                Some(probed) => take_in(&mut suspects, member, probed),
                // A replica that was asked to dial and did not answer counts as `Unanswered`.
                None => suspects.iter_mut().for_each(|suspect| {
                    suspect.observation(member).address = Some(Dialled::Unanswered);
                }),
            }
        }
        // If another replica was allowed to dial a broker, this replica may dial the same host.
        suspects.retain(|of| of.dialled(here).is_none() && of.dialled_host.is_some());
        let probed = self.probe_here(&suspects).await;
        take_in(&mut suspects, here, probed);
    }

    async fn probe_here(&self, suspects: &[&mut Suspect]) -> Findings {
        let probes: Vec<Probe> = suspects.iter().map(|of| of.probe()).collect();
        (self.probe(&probes).await, Instant::now())
    }

    /// Returns the epoch of the stock broker at this address, if no replica that answers has a connection of it.
    ///
    /// A request for that broker on a new connection then comes from the registered process, whose earlier connections
    /// were closed by a load balancer or by restarts of replicas. If another process held the registration, that
    /// process would be connected.
    pub(crate) async fn epoch_if_disconnected(
        &self,
        key: &BrokerKey,
        address: &str,
    ) -> Option<Index> {
        let epoch = LiveBroker::stock(&self.published.load().tables, key)
            .filter(|live| live.address == address)?
            .epoch;
        let deadline = Instant::now() + ANSWER_TIMEOUT;
        let members = self.log.status().members;
        let keys = std::slice::from_ref(key);
        let asked =
            members.iter().map(|member| self.ask_connection_states(member.id, keys, deadline));
        let answers = join_all(asked).await;
        let is_connected = answers.iter().flatten().any(|(of, _)| *of == [ConnectionState::Open]);
        (!is_connected).then_some(epoch)
    }
}

/// Records one replica's findings, which are in the order of the suspects.
fn take_in(suspects: &mut [&mut Suspect], replica: NodeId, (probed, answered): Findings) {
    for (suspect, probed) in suspects.iter_mut().zip(probed) {
        let (host, address) = probed.dialled.unzip();
        suspect.dialled_host = suspect.dialled_host.or(host);
        // An age counts from this answer, and not from the end of the inquiry, which may wait for a silent member.
        let time_of = |age_ms: Option<u64>| answered.checked_sub(Duration::from_millis(age_ms?));
        suspect.closed.extend(time_of(probed.closed_ms).map(|at| (replica, at)));
        suspect.heard = suspect.heard.max(time_of(probed.heard_ms));
        let observation = suspect.observation(replica);
        (observation.address, observation.probed) = (address, probed);
    }
}

impl Suspect {
    fn probe(&self) -> Probe {
        Probe { key: self.key.clone(), epoch: self.evidence.epoch, allowed_host: self.dialled_host }
    }

    fn observation(&mut self, replica: NodeId) -> &mut Observation {
        self.evidence.by_replica.entry(replica).or_default()
    }

    /// When the last of its connections was closed. `None` means that a member has not said it.
    fn last_closed(&self) -> Option<Instant> {
        let mut last = None;
        for (replica, observation) in &self.evidence.by_replica {
            match observation.state? {
                ConnectionState::NoConnection { .. } => {}
                ConnectionState::Open => return None,
                ConnectionState::ClosedByBroker { .. }
                | ConnectionState::ClosedOtherwise { .. } => {
                    last = last.max(Some(*self.closed.get(replica)?))
                }
            }
        }
        last
    }

    fn dialled(&self, replica: NodeId) -> Option<Dialled> {
        self.evidence.by_replica.get(&replica)?.address
    }
}
