//! Changes reach brokers that listen on loopback, or wait for them.

mod late_brokers;
mod message_types;
mod races;

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use signpost_remoting::{
    Connection, Handler, RemotingCommand, Reply, SigningKey, request, response,
};
use signpost_testkit::assert_contains;
use signpost_testkit::requests::serve_at;
use signpost_testkit::wait::until_true;
use tokio::time::sleep;

use super::pending::{self, PENDING_TOPICS, is_any};
use super::told_of_deletion;
use crate::answers::{QueueChange, TopicChange, TopicChanged};
use crate::config::NodeConfig;
use crate::errors::ServiceError;
use crate::fake_log::{
    Decision, FakeLog, Proposals, Rounds, Scene, master, put_kv, queues, registration,
    secrets_key_file, stock_master, unregistration,
};
use crate::routes::command::{BrokerKey, Patch, Protocol, QueueConfig, Register, RouteCommand};

/// What a broker was asked: request code, topic, queues to write.
type Asked = (i32, String, Option<String>);

/// A broker that does nothing but remember what it was told.
#[derive(Default)]
struct Broker {
    asked: Mutex<Vec<Asked>>,
    /// It answers nothing.
    is_frozen: AtomicBool,
    /// When it got each request.
    times: Mutex<Vec<Instant>>,
    /// It answers every change with this error.
    fails: Option<&'static str>,
    /// It deletes topics although it `fails`.
    deletes: bool,
    /// Its answer to the question whether it has a topic.
    lookup_code: i32,
    /// It accepts only requests that this key has signed.
    key: Option<SigningKey>,
    /// Before it answers, another replica leads this log for one term, and applies this command.
    meanwhile: Option<(Arc<FakeLog>, RouteCommand)>,
}

impl Handler for Broker {
    fn request(&self, _: &Connection, asked: RemotingCommand) -> Reply {
        let field = |name: &str| asked.ext.get(name).map(str::to_owned);
        let topic = field("topic").expect("mandatory");
        assert!(field("bname").is_some(), "an embedded broker checks that it is meant: {asked:?}");
        if asked.code == request::UPDATE_AND_CREATE_TOPIC {
            // Without these fields, stock brokers refuse the request or fail.
            for mandatory in ["defaultTopic", "readQueueNums", "perm", "topicFilterType", "order"] {
                assert!(field(mandatory).is_some(), "{mandatory}: {asked:?}");
            }
        }
        if self.key.as_ref().is_some_and(|key| !key.has_signed(&asked)) {
            return Reply::Now(RemotingCommand::error(response::NO_PERMISSION, "wrong signature"));
        }
        if let Some((log, command)) = &self.meanwhile {
            log.begin_term(2, 2);
            log.apply(command.clone());
            log.begin_term(3, 1);
        }
        self.asked.lock().push((asked.code, topic, field("writeQueueNums")));
        self.times.lock().push(Instant::now());
        if self.is_frozen.load(Ordering::Relaxed) {
            return Reply::Nothing;
        }
        let is_spared = self.deletes && asked.code == request::DELETE_TOPIC_IN_BROKER;
        Reply::Now(match (asked.code, self.fails.filter(|_| !is_spared)) {
            (request::GET_TOPIC_CONFIG, _) => RemotingCommand::response(self.lookup_code)
                .with_body(r#"{"attributes":{"message.type":"MIXED"}}"#),
            _ if asked.ext.get("attributes").is_some() => {
                RemotingCommand::error(response::INVALID_PARAMETER, "MIXED is not supported")
            }
            (_, Some(remark)) => RemotingCommand::error(response::SYSTEM_ERROR, remark),
            (_, None) => RemotingCommand::response(response::SUCCESS),
        })
    }
}

impl Scene {
    /// A replica that may call brokers on loopback.
    fn on_loopback(change: impl FnOnce(&mut NodeConfig)) -> Self {
        let scene = Self::with(|config| {
            config.remoting.probe_networks = vec!["127.0.0.0/8".parse().expect("a network")];
            change(config);
        });
        scene.log.set_status(|status| {
            status.members.iter_mut().for_each(|member| member.peer = "127.0.0.1:7876".into());
        });
        scene
    }

    /// Registers a broker at this address.
    fn register_at(&self, name: &str, address: SocketAddr, topics: &[&str]) {
        self.log.apply(RouteCommand::Register(registered(name, 1, address, topics)));
    }

    /// Starts this broker, and registers it as "a".
    async fn start(&self, broker: Broker, topics: &[&str]) -> (SocketAddr, Arc<Broker>) {
        let (address, broker) = listen("127.0.0.1:0", broker).await;
        self.register_at("a", address, topics);
        (address, broker)
    }

    /// Registers "a" at an address where nobody listens.
    fn register_unreachable(&self, topics: &[&str]) -> SocketAddr {
        let address = std::net::TcpListener::bind("127.0.0.1:0").and_then(|port| port.local_addr());
        let address = address.expect("a free port");
        self.register_at("a", address, topics);
        address
    }

    async fn change(&self, topic: &str, change: TopicChange) -> Result<TopicChanged, ServiceError> {
        self.operator().change_topic(topic.to_owned(), change, self.deadline()).await
    }

    fn is_routed(&self, topic: &str) -> bool {
        self.tables().topic(topic).is_some()
    }

    /// Whether the topic would stay in a registration of this broker.
    fn accepts(&self, name: &str, topic: &str) -> bool {
        let register = registration(name, 1, &[topic]);
        self.service.topics.without_deleted(&register, true).topics.contains(topic)
    }

    fn is_pending(&self) -> bool {
        is_any(&self.tables())
    }
}

fn registered(name: &str, seq: u64, address: SocketAddr, topics: &[&str]) -> Register {
    Register { address: address.to_string(), ..registration(name, seq, topics) }
}

fn put(broker: &str, write_queues: Option<u32>) -> TopicChange {
    let change = QueueChange { write_queues, ..QueueChange::default() };
    TopicChange::Put([(broker.to_owned(), change)].into())
}

async fn listen(at: &str, broker: Broker) -> (SocketAddr, Arc<Broker>) {
    let broker = Arc::new(broker);
    let (address, stop) = serve_at(at, broker.clone()).await;
    stop.disarm();
    (address.parse().expect("an address"), broker)
}

fn asked(broker: &Broker) -> Vec<Asked> {
    std::mem::take(&mut *broker.asked.lock())
}

fn created(topic: &str, write_queues: u32) -> Asked {
    (request::UPDATE_AND_CREATE_TOPIC, topic.into(), Some(write_queues.to_string()))
}

fn deleted(topic: &str) -> Asked {
    (request::DELETE_TOPIC_IN_BROKER, topic.into(), None)
}

#[tokio::test]
async fn a_change_is_on_the_brokers_when_it_is_answered() {
    let scene = Scene::on_loopback(|_| ());
    let (_, broker) = scene.start(Broker::default(), &["unrouted"]).await;
    let changed = scene.change("T", put("a", Some(4))).await.expect("made");
    assert_eq!((changed.changed, changed.missing), (1, vec![]));
    assert_eq!(asked(&broker), [created("T", 4)]);
    scene.change("T", put("a", None)).await.expect("nothing new");
    assert_eq!(asked(&broker), [created("T", 4)], "what is not named stays as it is");
    scene.log.apply(RouteCommand::DeleteTopic { topic: "unrouted".into(), cluster: None });
    for (topic, brokers) in [("T", 1), ("unrouted", 1), ("unknown", 0)] {
        let changed = scene.change(topic, TopicChange::Delete).await.expect("deleted");
        assert_eq!((changed.changed as usize, changed.missing), (brokers, vec![]), "{topic}");
        assert_eq!(asked(&broker), vec![deleted(topic); brokers]);
    }
    assert!(!scene.is_routed("T") && !scene.is_pending());
    let refused = scene.change("TBW102", TopicChange::Delete).await.expect_err("a system topic");
    assert!(refused.to_string().contains("system topic"), "{refused}");
    scene.change("T", put("nobody", None)).await.expect_err("no such broker");
    assert_eq!(asked(&broker), []);
}

#[tokio::test]
async fn deleted_stays_deleted_until_the_broker_is_back_and_has_confirmed_it() {
    let scene = Scene::on_loopback(|_| ());
    let address = scene.register_unreachable(&["T", "U"]);
    let changed = scene.change("T", TopicChange::Delete).await.expect("deleted from the routes");
    assert_eq!(changed.missing.len(), 1, "{changed:?}");
    assert!(changed.missing[0].reason.contains("gets the change when it is back"), "{changed:?}");
    assert!(scene.is_pending());

    // The topic stays deleted although the broker registers it again, even as a new process.
    for incarnation in [1, 2] {
        let mut register = registered("a", 2, address, &["T", "U"]);
        register.claim.as_mut().expect("named").incarnation = incarnation;
        scene.register(register).await.expect("registered");
        assert!(scene.is_routed("U") && !scene.is_routed("T"), "{incarnation}");
    }

    let (_, broker) = listen(&address.to_string(), Broker::default()).await;
    until_true("the broker has deleted it", || !scene.is_pending()).await;
    assert_eq!(asked(&broker), [deleted("T")]);
    let mut register = registered("a", 3, address, &["T", "U"]);
    register.claim.as_mut().expect("named").incarnation = 2;
    scene.register(register).await.expect("registered");
    assert!(scene.is_routed("T"), "now it has been made anew");
}

#[tokio::test]
async fn a_topic_that_is_made_anew_is_deleted_first_where_it_was_not() {
    let scene = Scene::on_loopback(|_| ());
    let address = scene.register_unreachable(&["T"]);
    scene.change("T", TopicChange::Delete).await.expect("deleted from the routes");
    let changed = scene.change("T", put("a", Some(8))).await.expect("made in the routes");
    assert_eq!(changed.missing.len(), 1, "{changed:?}");
    scene.change("T", put("a", None)).await.expect("it keeps the pending settings");
    let broker = Broker { fails: Some("no"), deletes: true, ..Broker::default() };
    let (_, broker) = listen(&address.to_string(), broker).await;
    until_true("the broker is told", || broker.asked.lock().len() >= 2).await;
    assert_eq!(asked(&broker)[..2], [deleted("T"), created("T", 8)]);
    assert!(scene.accepts("a", "T"));
    let (elsewhere, broker) = listen("127.0.0.1:0", Broker::default()).await;
    scene.log.apply(RouteCommand::Register(registered("a", 2, elsewhere, &[])));
    until_true("the broker has caught up", || !scene.is_pending()).await;
    assert_eq!(asked(&broker), [created("T", 8)], "only the refused creation is repeated");
}

#[tokio::test]
async fn a_confirmed_deletion_is_forgotten_before_the_new_topic_is_routed() {
    let scene = Scene::on_loopback(|_| ());
    scene.start(Broker::default(), &[]).await;
    scene.log.apply(put_kv(PENDING_TOPICS, "T", r#"{"a":{"delete":1},"b":{"delete":1}}"#));
    let index = scene.change("T", put("a", None)).await.expect("made").index;
    assert!(scene.tables().kv(PENDING_TOPICS, "T").expect("b is left").modified < index);
    assert!(scene.accepts("a", "T") && !scene.accepts("b", "T"));
}

#[tokio::test]
async fn a_deletion_is_dropped_if_the_first_release_has_routed_the_topic_again() {
    let scene = Scene::on_loopback(|_| ());
    let (address, broker) = listen("127.0.0.1:0", Broker::default()).await;
    let stock = Register { address: address.to_string(), ..stock_master("a", &["T", "U"]) };
    scene.register_stock(stock, None).await.expect("registered");
    let row = r#"{"a":{"delete":1,"put":{"index":2,"queues":{"writeQueueNums":3}}}}"#;
    scene.log.apply(put_kv(PENDING_TOPICS, "T", row));
    scene.log.apply(put_kv(PENDING_TOPICS, "U", r#"{"a":{"delete":1}}"#));
    assert!(scene.accepts("a", "T"));
    until_true("the deletion is dropped", || !scene.is_pending()).await;
    assert_eq!((asked(&broker), scene.is_routed("T")), (vec![created("T", 3)], true));
}

#[tokio::test]
async fn a_refusal_is_told_with_its_reason_and_holds_up_no_other_topic() {
    let scene = Scene::on_loopback(|_| ());
    let (_, broker) = scene.start(Broker { fails: Some("no"), ..Broker::default() }, &[]).await;
    let changed = scene.change("T", put("a", None)).await.expect("made in the routes");
    let why = &changed.missing[0].reason;
    assert_eq!(why, "it refuses: no; it is asked until it accepts");
    scene.change("U", put("a", Some(4))).await.expect("made in the routes");
    assert!(asked(&broker).contains(&created("U", 4)));
    until_true("U is tried again", || asked(&broker).contains(&created("U", 4))).await;
}

#[tokio::test]
async fn a_deletion_that_a_stock_broker_has_made_before_it_failed_is_not_repeated() {
    for (protocol, remark, lookup_code, is_repeated) in [
        (Protocol::Remoting, "getTimerMessageStore() is null", response::SUCCESS, false),
        (Protocol::Remoting, "", response::TOPIC_NOT_EXIST, false),
        (Protocol::Remoting, "", response::SUCCESS, true),
        (Protocol::Http, "", response::TOPIC_NOT_EXIST, true),
    ] {
        let scene = Scene::on_loopback(|_| ());
        let broker = Broker { fails: Some(remark), lookup_code, ..Broker::default() };
        let (address, broker) = listen("127.0.0.1:0", broker).await;
        let register = Register { protocol, ..registered("a", 1, address, &["T", "U"]) };
        scene.log.apply(RouteCommand::Register(register));
        scene.change("T", TopicChange::Delete).await.expect("deleted from the routes");
        assert_eq!(asked(&broker)[0], deleted("T"));
        assert_eq!(scene.is_pending(), is_repeated, "{protocol:?}, {remark:?}, {lookup_code}");
    }
}

#[tokio::test]
async fn a_broker_that_checks_signatures_takes_the_key_for_brokers() {
    let file = secrets_key_file(7);
    let scene =
        Scene::on_loopback(|config| config.remoting.secrets_key_file = Some(file.path().into()));
    scene.log.apply(RouteCommand::SetClusterVersion(2));
    let secret = "not-a-real-secret";
    let key = Some(SigningKey::new("ak", secret));
    let (_, broker) = scene.start(Broker { key, ..Broker::default() }, &[]).await;
    let changed = scene.change("T", put("a", None)).await.expect("made in the routes");
    let why = &changed.missing[0].reason;
    assert!(why.contains("wrong signature") && why.contains("broker-key"), "{why}");
    let key = signpost_api::SigningKey { access_key: "ak".into(), secret_key: secret.into() };
    scene.operator().set_brokers_key(Some(key), scene.deadline()).await.expect("set");
    let changed = scene.change("U", put("a", Some(4))).await.expect("made");
    assert_eq!(changed.missing, []);
    assert!(asked(&broker).contains(&created("U", 4)));
}

#[tokio::test]
async fn who_was_away_deletes_it_on_return_and_registrations_by_hand_count_at_once() {
    let scene = Scene::on_loopback(|_| ());
    let (address, broker) = scene.start(Broker::default(), &["T"]).await;
    for name in ["b", "by-hand", "chaos-observe-1-b"] {
        scene.register_at(name, address, &["T"]);
        scene.log.apply(unregistration(master(name)));
    }
    let changed = scene.change("T", TopicChange::Delete).await.expect("deleted");
    assert_eq!(changed.missing, [], "of those that are away nobody knows whether they come back");
    assert_eq!(asked(&broker), [deleted("T")]);
    assert!(pending::of_topic(&scene.tables(), "T").keys().eq(["b", "by-hand"]));
    scene.register(registration("by-hand", 2, &["T"])).await.expect("registered");
    assert!(scene.is_routed("T"), "its address cannot be called: what is said of it counts");
    scene.register(registered("b", 2, address, &["T"])).await.expect("registered");
    let is_listed = scene.tables().queue("T", "b").is_some();
    assert!(!is_listed, "a message that it acknowledged now would be deleted");
    until_true("b is told", || asked(&broker) == [deleted("T")]).await;
    let is_done = || !pending::of_topic(&scene.tables(), "T").contains_key("b");
    until_true("b has nothing left to do", is_done).await;
}

#[tokio::test]
async fn nobody_has_replicas_call_other_hosts() {
    let unprobed = Scene::on_loopback(|config| config.remoting.probe_networks.clear());
    for (scene, why) in [(Scene::new(), "is another host"), (unprobed, "may not call")] {
        let (address, broker) = scene.start(Broker::default(), &["T"]).await;
        for change in [put("a", None), TopicChange::Delete] {
            let changed = scene.change("T", change).await.expect("changed in the routes");
            assert_contains(&changed.missing[0].reason, &[why, "an embedded broker asks"]);
        }
        assert_eq!(asked(&broker), []);
        let mut again = registered("a", 1, address, &["T"]);
        again.claim.as_mut().expect("named").incarnation = 2;
        scene.register(again).await.expect("registered");
        assert!(scene.is_routed("T"), "nobody can know whether it has deleted the topic");
    }
}

#[tokio::test(start_paused = true)]
async fn a_broker_that_asks_has_its_full_time_for_each_change() {
    let scene = Scene::new();
    scene.register(registration("a", 1, &["T"])).await.expect("registered");
    for (topic, change) in [("U", put("a", None)), ("T", TopicChange::Delete)] {
        scene.change(topic, change).await.expect("changed in the routes");
        sleep(Duration::from_secs(50)).await;
    }
    let is_pending = |topic| !pending::of_topic(&scene.tables(), topic).is_empty();
    assert_eq!((is_pending("U"), is_pending("T")), (false, true));
    let others = ["b", "c", "d", "e"];
    for name in others {
        scene.register(registration(name, 1, &[])).await.expect("registered");
    }
    sleep(Duration::from_millis(100)).await;
    scene.register(registration("a", 2, &[])).await.expect("it has deleted the topic");
    // Brokers that leave one after the other must not delay the leader's next check.
    for name in others {
        sleep(Duration::from_millis(500)).await;
        scene.log.apply(unregistration(master(name)));
    }
    assert!(!scene.is_pending(), "the broker cannot create the topic again until then");
}

#[tokio::test(start_paused = true)]
async fn many_pending_changes_of_one_broker_do_not_hold_up_another() {
    let scene = Scene::new();
    for (broker, topics) in [("a", 0..50), ("b", 50..51)] {
        let row = format!(r#"{{"{broker}":{{"delete":1}}}}"#);
        topics.for_each(|n| drop(scene.log.apply(put_kv(PENDING_TOPICS, &format!("T{n}"), &row))));
        scene.log.apply(RouteCommand::Register(registration(broker, 1, &[])));
        scene.log.set_proposals(Proposals::Hold);
        for _ in 0..10 {
            sleep(Duration::from_secs(1)).await;
            scene.log.decide(Decision::Apply);
        }
    }
    assert!(scene.is_pending() && pending::of_topic(&scene.tables(), "T50").is_empty());
}

#[tokio::test(start_paused = true)]
async fn a_deletion_ends_when_a_stock_broker_that_cannot_be_called_stops_listing_the_topic() {
    let scene = Scene::new();
    let stock = |topics| stock_master("a", topics);
    let (with, without) = (&["T", "U", "V"][..], &["U", "V"][..]);
    scene.register_stock(stock(with), None).await.expect("registered");
    scene.change("T", TopicChange::Delete).await.expect("deleted from the routes");
    for (topics, is_pending, is_routed) in
        [(with, true, false), (without, false, false), (with, false, true)]
    {
        for _ in 0..4 {
            scene.register_stock(stock(topics), None).await.expect("registered");
            sleep(Duration::from_secs(30)).await;
        }
        assert_eq!((scene.is_pending(), scene.is_routed("T")), (is_pending, is_routed));
    }
}

#[tokio::test]
async fn an_absent_master_keeps_its_write_permission_and_gets_no_topic_that_was_deleted_again() {
    let scene = Scene::new();
    let keys = [0, 1].map(|id| BrokerKey { id, ..master("a") });
    for key in keys.clone() {
        let (address, enable_acting_master) = (format!("a:{}", key.id + 1), Some(true));
        let register =
            Register { key, address, enable_acting_master, ..registration("a", 1, &["T"]) };
        scene.log.apply(RouteCommand::Register(register));
    }
    let pending_put = || pending::of_topic(&scene.tables(), "T")["a"].put.clone();
    scene.log.apply(unregistration(master("a")));
    for write_queues in [2, 3] {
        scene.change("T", put("a", Some(write_queues))).await.expect("changed in the routes");
        let routed = scene.tables().queue("T", "a").unwrap().queues.perm;
        assert_eq!((routed, pending_put().unwrap().queues.perm), (4, 6));
    }
    scene.log.apply(unregistration(keys[1].clone()));
    scene.change("T", TopicChange::Delete).await.expect("deleted");
    assert_eq!(pending_put(), None);
}

#[tokio::test]
async fn a_change_keeps_the_broker_s_permission_when_it_was_wiped_or_added_in_the_route() {
    for (own_perm, writable) in [(6, false), (2, false), (4, false), (4, true), (7, true)] {
        let scene = Scene::new();
        let own = QueueConfig { perm: own_perm, ..queues() };
        let topics = [("T".to_owned(), own)].into_iter().collect();
        scene.log.apply(RouteCommand::Register(Register { topics, ..registration("a", 1, &[]) }));
        // The later changes find an earlier one that the broker has not confirmed.
        for write_queues in [None, Some(2), Some(3)] {
            let (cluster, broker_name) = (None, "a".to_owned());
            scene.log.apply(RouteCommand::SetWritePermission { cluster, broker_name, writable });
            scene.change("T", put("a", write_queues)).await.expect("changed in the routes");
            let routed = scene.tables().queue("T", "a").unwrap().queues.perm;
            let told = pending::of_topic(&scene.tables(), "T")["a"].put.clone().unwrap();
            assert_eq!((routed, told.queues.perm), (own_perm, own_perm), "{write_queues:?}");
        }
    }
}

#[tokio::test]
async fn a_change_keeps_a_permission_that_the_broker_has_not_registered_yet() {
    let scene = Scene::on_loopback(|_| ());
    scene.start(Broker::default(), &["T"]).await;
    let read_only = QueueChange { perm: Some(4), ..QueueChange::default() };
    scene.change("T", TopicChange::Put([("a".into(), read_only)].into())).await.expect("made");
    scene.change("T", put("a", None)).await.expect("repeated");
    assert_eq!(scene.tables().queue("T", "a").unwrap().queues.perm, 4);
}

#[tokio::test]
async fn a_change_keeps_an_unconfirmed_one_although_the_broker_has_registered_older_queues() {
    let scene = Scene::new();
    scene.log.apply(RouteCommand::Register(registration("a", 1, &["T"])));
    let read_only = QueueChange { perm: Some(4), read_queues: Some(32), ..QueueChange::default() };
    scene.change("T", TopicChange::Put([("a".into(), read_only)].into())).await.expect("pending");
    let older = QueueConfig { write_queues: 8, ..queues() };
    let topics = [("T".to_owned(), older.clone())].into_iter().collect();
    scene.log.apply(RouteCommand::Register(Register { topics, ..registration("a", 2, &[]) }));
    let routed = || scene.tables().queue("T", "a").unwrap().queues.clone();
    assert_eq!(routed(), older);
    scene.change("T", put("a", Some(2))).await.expect("changed");
    assert_eq!(routed(), QueueConfig { read_queues: 32, write_queues: 2, perm: 4, ..queues() });
}

#[tokio::test]
async fn a_frozen_stock_broker_gets_no_further_change_until_it_answers() {
    let scene = Scene::on_loopback(|_| ());
    let frozen = Broker { is_frozen: true.into(), ..Broker::default() };
    let (address, broker) = listen("127.0.0.1:0", frozen).await;
    let stock = Register { address: address.to_string(), ..stock_master("a", &["T", "U"]) };
    scene.register_stock(stock, None).await.expect("registered");
    let changes = || {
        let is_change = |asked: &Asked| asked.0 != request::GET_BROKER_RUNTIME_INFO;
        Vec::from_iter(asked(&broker).into_iter().filter(is_change))
    };
    // The broker's threads would execute all waiting changes at once, in any order.
    for write_queues in [8, 9] {
        let changed = scene.change("T", put("a", Some(write_queues))).await.expect("in the routes");
        assert!(changed.missing[0].reason.contains("does not answer"), "{changed:?}");
    }
    assert_eq!(changes(), [created("T", 8)]);
    broker.is_frozen.store(false, Ordering::Relaxed);
    until_true("it has the last change", || !scene.is_pending()).await;
    assert_eq!(changes(), [created("T", 9)]);
    let [.., probed, changed] = broker.times.lock()[..] else { panic!("too few requests") };
    assert!(changed - probed >= Duration::from_millis(100), "it may finish its old requests first");
}

#[tokio::test]
async fn a_topic_is_not_reset_where_a_slave_has_started_before_its_master() {
    let scene = Scene::new();
    let slave =
        Register { key: BrokerKey { id: 1, ..master("a") }, ..registration("a", 1, &["T"]) };
    for register in [slave, registration("b", 1, &["U"])] {
        scene.log.apply(RouteCommand::Register(register));
    }
    for topic in ["T", "U"] {
        let refused = scene.change(topic, put("a", None)).await.expect_err(topic);
        assert!(refused.to_string().contains("a has no master"), "{refused}");
    }
    assert!(!scene.is_routed("T") && !scene.is_pending());
    scene.change("new", put("a", None)).await.expect("the master gets it when it is back");
    scene.change("U", put("a", None)).await.expect_err("its topics are still not known");
}

#[tokio::test(start_paused = true)]
async fn a_broker_that_returns_with_the_former_topic_has_not_confirmed_its_deletion() {
    let scene = Scene::new();
    let row = r#"{"a":{"delete":1,"put":{"index":1,"queues":{}},"away":true}}"#;
    scene.log.apply(put_kv(PENDING_TOPICS, "T", row));
    scene.register(registration("a", 1, &["T"])).await.expect("registered");
    sleep(Duration::from_secs(10)).await;
    assert!(scene.is_pending());
}

#[tokio::test(start_paused = true)]
async fn an_absent_broker_is_not_told_of_a_deletion_that_it_would_refuse() {
    let scene = Scene::new();
    scene.log.apply(RouteCommand::Register(registration("a", 1, &["T", "a.b", "gone"])));
    scene.log.apply(RouteCommand::Register(registration("gone", 1, &[])));
    scene.log.apply(unregistration(master("gone")));
    let away = |topic: &str| told_of_deletion(&scene.tables(), &topic.into(), &[].into()).1.len();
    assert_eq!(["T", "a.b", "gone"].map(away), [1, 0, 0]);
}

#[tokio::test(start_paused = true)]
async fn a_new_topic_waits_until_a_broker_that_asks_has_deleted_the_former_one() {
    let scene = Scene::new();
    scene.register(registration("a", 1, &["T"])).await.expect("registered");
    scene.change("T", TopicChange::Delete).await.expect("deleted from the routes");
    let (changed, ()) = tokio::join!(scene.change("T", put("a", None)), async {
        sleep(Duration::from_secs(1)).await;
        assert!(!scene.is_routed("T"), "it still has the former messages");
        scene.register(registration("a", 2, &[])).await.expect("it has deleted the topic");
    });
    assert!(changed.is_ok() && scene.is_routed("T"), "{changed:?}");
}

#[tokio::test]
async fn a_stock_broker_at_the_address_of_a_dead_one_gets_only_its_own_changes() {
    let scene = Scene::on_loopback(|_| ());
    let (address, b) = scene.start(Broker::default(), &["T"]).await;
    let stock = Register { address: address.to_string(), ..stock_master("b", &["T", "U"]) };
    scene.log.apply(RouteCommand::Register(stock));
    let missing = scene.change("T", TopicChange::Delete).await.expect("deleted").missing;
    assert_eq!(Vec::from_iter(missing.iter().map(|of| &of.broker)), ["a"]);
    assert_eq!(b.asked.lock().len(), 1);

    let (elsewhere, a) = listen("127.0.0.1:0", Broker::default()).await;
    scene.log.apply(RouteCommand::Register(registered("a", 2, elsewhere, &[])));
    until_true("it has got the deletion", || !scene.is_pending()).await;
    assert_eq!((a.asked.lock().len(), b.asked.lock().len()), (1, 1));
}
