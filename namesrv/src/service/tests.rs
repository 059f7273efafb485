//! Any replica accepts any call: forwarding, deadlines and bounds.

mod access;

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use futures_util::FutureExt as _;
use signpost_raft::machine::NodeId;
use tokio::time::{Instant, sleep, timeout};

use super::forwarding::{Envelope, Reply, decode, encode};
use super::request::Request;
use super::{NameService, call_handler};
use crate::answers::Heartbeat;
use crate::controller::{GroupCall, GroupState};
use crate::errors::{Missing, ServiceError, Unavailable};
use crate::fake_log::{
    Calls, Decision, FakeLog, Proposals, Rounds, Scene, master, queues, registration,
};
use crate::log::{Log, ProposeError};
use crate::routes::RegistrationEvent;
use crate::routes::command::{ExpiryCause, RouteCommand};

/// A leader, and a follower that forwards to it.
struct Pair {
    leader_log: Arc<FakeLog>,
    leader: Arc<NameService>,
    follower_log: Arc<FakeLog>,
    follower: Arc<NameService>,
}

impl Pair {
    fn new() -> Self {
        Self::of(|node_id| FakeLog::lead(node_id, |_| ()))
    }

    fn of(replica: impl Fn(NodeId) -> (Arc<FakeLog>, Arc<NameService>)) -> Self {
        let ((leader_log, leader), (follower_log, follower)) = (replica(1), replica(2));
        follower_log.begin_term(1, 1);
        follower_log.set_peer(call_handler(&leader));
        Self { leader_log, leader, follower_log, follower }
    }

    /// Sends a request to the leader, without a caller and with 700 ms left.
    async fn call(&self, request: Request) -> Reply {
        self.send(encode(&Envelope { remaining_ms: 700, request }).expect("small")).await
    }

    /// Sends these bytes to the leader as a call of the follower.
    async fn send(&self, bytes: Vec<u8>) -> Reply {
        decode(&call_handler(&self.leader)(2, bytes).await).expect("a reply")
    }
}

fn heartbeat(epoch: u64) -> Heartbeat {
    Heartbeat { key: master("a"), incarnation: Some(1), epoch }
}

#[tokio::test(start_paused = true)]
async fn a_follower_forwards_every_call_to_the_leader() {
    let pair = Pair::new();
    let (operator, deadline) = (pair.follower.by_operator(), pair.follower.deadline());
    let register = registration("a", 1, &["T"]);
    let registered = operator.register(register, deadline).await.expect("forwarded");
    assert_eq!(registered.index, pair.leader_log.last_index(), "the leader's index");
    let renewed = operator.heartbeat(heartbeat(registered.epoch), deadline).await;
    assert_eq!(renewed.expect("forwarded").lease_ttl_ms, 120_000);
    let put =
        |value: &str| operator.put_kv("n".into(), "k".into(), value.into(), Some(0), deadline);
    let modified = put("v").await.expect("forwarded").index;
    assert_eq!(put("w").await, Err(ServiceError::IndexMismatch { modified }));
    let missing = operator.put_topic("T".into(), [("nobody".into(), queues())].into(), deadline);
    let missing = missing.await.expect_err("no such broker");
    assert_eq!(missing, ServiceError::NotFound(Missing::Broker("nobody".into())));
    assert_eq!(pair.follower_log.proposed(), [], "nothing is proposed where nobody leads");
    assert_eq!(pair.follower.counters().forwards, 5);
    assert_eq!(pair.leader.counters.forwarded.load(Relaxed), 5);
}

#[tokio::test(start_paused = true)]
async fn a_forwarded_call_is_not_forwarded_again() {
    let pair = Pair::new();
    pair.leader_log.begin_term(2, 3);
    let answer =
        pair.follower.by_operator().heartbeat(heartbeat(1), pair.follower.deadline()).await;
    assert_eq!(answer, Err(Unavailable::NotLeader { leader: Some(3) }.into()));
    assert_eq!(pair.leader.counters().forwards, 0);
}

#[tokio::test(start_paused = true)]
async fn the_callers_deadline_travels_with_the_call() {
    let pair = Pair::new();
    pair.leader_log.set_rounds(Rounds::Hold);
    let begun = Instant::now();
    let reply = pair.call(Request::Heartbeat(heartbeat(1))).await;
    assert_eq!(reply, Err(Unavailable::NoQuorum.into()));
    assert_eq!(begun.elapsed().as_millis(), 700, "the leader gives up when the caller does");
}

#[tokio::test(start_paused = true)]
async fn the_caller_of_a_follower_learns_why_the_leader_has_given_up() {
    let pair = Pair::new();
    pair.leader_log.set_rounds(Rounds::Hold);
    let leader = call_handler(&pair.leader);
    let way_back = |answer| sleep(Duration::from_millis(60)).map(|()| answer);
    pair.follower_log.set_peer(Arc::new(move |_, call| leader(2, call).then(way_back).boxed()));
    let answer = pair.follower.by_operator().heartbeat(heartbeat(1), pair.follower.deadline());
    assert_eq!(answer.await, Err(Unavailable::NoQuorum.into()));
}

#[tokio::test(start_paused = true)]
async fn rubbish_between_replicas_is_refused() {
    let pair = Pair::new();
    let call = encode(&Envelope { remaining_ms: 250, request: Request::Groups(None) }).unwrap();
    assert!(pair.send(vec![9]).await.unwrap_err().to_string().contains("format 9"));
    for bytes in [vec![], vec![1, 2, 3], vec![1; 4096], [call, vec![0]].concat()] {
        let reply = pair.send(bytes).await;
        std::assert_matches!(reply, Err(ServiceError::Unavailable(Unavailable::Refused(_))));
    }
}

#[tokio::test(start_paused = true)]
async fn writes_in_flight_are_bounded() {
    let scene = Scene::with(|config| config.limits.proposals_in_flight = 1);
    let write = || scene.operator().delete_topic("T".into(), None, scene.deadline());
    scene.log.set_proposals(Proposals::Hold);
    let first = tokio::spawn(write());
    scene.until_held(1).await;
    assert_eq!(write().await.expect_err("one is in flight").wire().status, 429);
    scene.log.decide(Decision::Apply);
    first.await.expect("no panic").expect("done");
    scene.log.set_proposals(Proposals::Overload);
    assert_eq!(write().await.expect_err("the log's own bound").wire().status, 429);
}

#[tokio::test(start_paused = true)]
async fn a_deadline_that_passes_after_proposing_is_unknown_and_before_it_is_definite() {
    let Scene { log, service } = Scene::new();
    log.set_proposals(Proposals::Hold);
    let late = service.by_operator().delete_topic("T".into(), None, service.deadline()).await;
    assert_eq!(late.expect_err("no answer").wire().status, 504);
    let past = service.by_operator().delete_topic("T".into(), None, Instant::now()).await;
    assert_eq!(past.expect_err("too late to begin").wire().status, 503);
    assert_eq!(log.proposed().len(), 1);
    log.decide(Decision::Fail(ProposeError::Unknown));
}

#[tokio::test(start_paused = true)]
async fn a_replica_that_has_moved_tells_the_leader_that_looks_for_it_elsewhere() {
    let pair = Pair::new();
    let (third_log, third) = FakeLog::lead(3, |_| ());
    third_log.begin_term(1, 1);
    pair.follower_log.set_peer_of(3, call_handler(&third));
    pair.follower_log.set_calls(Calls::Refuse);
    pair.follower_log.set_status(|status| {
        status.leader = None;
        status.moved_to = Some("moved-2:7876".into());
    });
    sleep(Duration::from_secs(10)).await;
    pair.follower_log.set_calls(Calls::Deliver);
    let mut leader = pair.leader_log.watch();
    let told = leader.wait_for(|status| {
        status.members.iter().any(|member| member.id == 2 && member.peer == "moved-2:7876")
    });
    timeout(Duration::from_secs(60), told).await.expect("in time").expect("it leads");
    assert_eq!(third_log.status().members.len(), 3, "only the leader writes it down");
}

#[tokio::test(start_paused = true)]
async fn who_holds_connections_hears_of_each_removal_with_cause_and_index() {
    let Scene { log, service } = Scene::new();
    let mut changes = service.registrations.subscribe();
    let applied = log.apply(RouteCommand::Register(registration("a", 1, &["T"])));
    sleep(Duration::from_secs(150)).await;
    let began = changes.recv().await.ok().flatten().expect("it began");
    assert_eq!((began.index, began.epoch), (applied.index, applied.index));
    let expired = changes.recv().await.ok().flatten().expect("it expired");
    assert_eq!(*expired.key, master("a"));
    assert_eq!(expired.index, log.last_index());
    assert_eq!(expired.what, RegistrationEvent::Expired(ExpiryCause::Silent));
}

#[tokio::test(start_paused = true)]
async fn a_master_is_elected_although_writes_have_reached_their_limit() {
    let scene = Scene::with(|config| config.limits.proposals_in_flight = 1);
    scene.log.apply(RouteCommand::SetClusterVersion(super::SUPPORTED_VERSION));
    scene.log.add_pair(&scene.service, "g", true);
    scene.log.set_proposals(Proposals::Hold);
    tokio::spawn(scene.register(registration("a", 1, &["T"])));
    scene.until_held(1).await;
    scene.log.set_proposals(Proposals::Apply);
    let call = GroupCall::Elect { id: Some(2), force: false };
    let elect = Request::CallGroup { cluster: None, name: "g".into(), call };
    let elected = scene.operator().call::<GroupState>(elect, scene.deadline()).await;
    assert_eq!(elected.expect("it needs no place").group.master(), Some(2));
}

#[tokio::test(start_paused = true)]
async fn a_heartbeat_is_forwarded_although_forwarded_writes_have_reached_their_limit() {
    let pair = Pair::of(|node_id| {
        FakeLog::lead(node_id, |config| {
            config.limits.forwards_in_flight = 1;
            config.limits.forwarded_in_flight = 1;
        })
    });
    let (operator, deadline) = (pair.follower.by_operator(), pair.follower.deadline());
    let epoch = pair.leader_log.apply(RouteCommand::Register(registration("a", 1, &["T"]))).index;
    pair.leader_log.set_proposals(Proposals::Hold);
    let write = || operator.delete_topic("T".into(), None, deadline);
    let mut held = Box::pin(write());
    assert_eq!(held.as_mut().now_or_never(), None);
    assert_eq!(write().await, Err(ServiceError::overloaded("forwarded calls")));
    operator.heartbeat(heartbeat(epoch), deadline).await.expect("it has a limit of its own");
}

#[tokio::test(start_paused = true)]
async fn leases_are_renewed_although_reads_have_reached_their_limit() {
    let scene = Scene::with(|config| config.limits.reads_waiting = 1);
    let (service, deadline) = (&scene.service, scene.deadline());
    let register = || scene.register(registration("a", 1, &["T"]));
    let epoch = register().await.expect("registered").epoch;
    let _read = service.rounds.read_limit.acquire().expect("the only place");
    let refused = service.group_states(None, deadline).await;
    assert_eq!(refused, Err(ServiceError::overloaded("reads waiting for a quorum")));
    scene.operator().heartbeat(heartbeat(epoch), deadline).await.expect("a heartbeat");
    service.lessor.renew_stock_leases(&[], deadline).await.expect("the renewals of stock brokers");
    register().await.expect("an unchanged registration");
    let _heartbeat = service.rounds.heartbeat_limit.acquire().expect("the only place");
    let refused = scene.operator().heartbeat(heartbeat(epoch), deadline).await.err();
    assert_eq!(refused, Some(ServiceError::overloaded("heartbeats waiting for a quorum")));
}
