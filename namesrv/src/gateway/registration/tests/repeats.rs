//! Registrations that say nothing new, and those that do.

use std::time::Duration;

use signpost_remoting::body::registration::crc32;
use signpost_remoting::body::{TopicConfig, TopicQueueMappingInfo};
use signpost_remoting::{request, response};
use signpost_testkit::requests::oneway;
use signpost_testkit::stock_broker::{Stock, stock};
use tokio::time::sleep;

use super::scene::{ClusterScene, with_stock};
use crate::fake_log::{Proposals, Rounds, master};
use crate::service::call_handler;

#[tokio::test(start_paused = true)]
async fn what_three_replicas_are_told_is_logged_once_and_repeats_are_not_read() {
    let (scene, stock, mut wires) = with_stock().await;
    assert_eq!(scene.proposed().len(), 1);
    let (index, epoch) = (scene.leader().log.last_index(), scene.epoch("a"));
    for _ in 0..10 {
        sleep(Duration::from_secs(30)).await;
        wires.register_ok(&stock).await;
    }
    assert_eq!(scene.leader().log.last_index(), index, "no log entry");
    assert_eq!(scene.epoch("a"), epoch, "the three connections share one epoch");
    assert!(scene.is_alive("a"), "and yet the lease was renewed");
    // The registration that was written to the log (at replica 1) is parsed once more, to learn the content digest.
    let counts = |id| scene.replica(id).counts();
    assert_eq!([counts(1), counts(2), counts(3)], [(9, 2), (10, 1), (10, 1)]);
}

#[tokio::test(start_paused = true)]
async fn unchanged_is_answered_only_after_the_leader_and_with_a_quorum() {
    let (scene, stock, mut wires) = with_stock().await;
    wires.register_ok(&stock).await;
    scene.leader().log.set_rounds(Rounds::Hold);
    wires.send(stock.registration()).await;
    let wire = wires.to(2);
    wire.receives_nothing_for(Duration::from_secs(3)).await;
    for wire in wires.each() {
        assert_eq!(wire.answered().await, response::SYSTEM_ERROR);
    }
    scene.leader().log.set_rounds(Rounds::Confirm);
    wires.register_ok(&stock).await;
}

#[tokio::test(start_paused = true)]
async fn renewals_go_on_after_one_of_them_has_panicked() {
    let (scene, stock, mut wires) = with_stock().await;
    wires.register_ok(&stock).await;
    let follower = scene.replica(2);
    follower.intercept(1, |_| panic!("as planned"));
    assert_eq!(wires.to(2).ask(stock.registration()).await.code, response::SYSTEM_ERROR);
    follower.log.set_peer_of(1, call_handler(&scene.leader().service));
    wires.register_ok(&stock).await;
}

#[tokio::test(start_paused = true)]
async fn a_registration_survives_an_election() {
    let (scene, stock, mut wires) = with_stock().await;
    scene.replica(2).log.set_status(|status| status.leader = None);
    let wire = wires.to(2);
    wire.send(stock.registration()).await;
    wire.receives_nothing_for(Duration::from_secs(2)).await;
    scene.replica(2).log.set_status(|status| status.leader = Some(1));
    assert_eq!(wire.answered().await, response::SUCCESS);
}

#[tokio::test(start_paused = true)]
async fn an_answer_that_was_lost_is_asked_for_again() {
    let scene = ClusterScene::new();
    scene.leader().log.set_proposals(Proposals::ApplyAndForget);
    scene.leader().connect().register_ok(&stock()).await;
    assert_eq!(scene.proposed().len(), 1);
}

#[tokio::test(start_paused = true)]
async fn what_an_operator_changed_does_not_come_back_with_the_next_repeat() {
    let (scene, stock, mut wires) = with_stock().await;
    let (operator, deadline) = (scene.leader().operator(), scene.leader().deadline());
    operator.delete_topic("U".into(), None, deadline).await.expect("deleted");
    operator.set_write_permission(None, "a".into(), false, deadline).await.expect("wiped");
    let index = scene.leader().log.last_index();
    let has = |topic| scene.tables().topic(topic).is_some();
    let perm = || scene.tables().queue("T", "a").expect("it stays").queues.perm;
    for _ in 0..3 {
        for wire in wires.each() {
            wire.register_ok(&stock).await;
            assert_eq!((perm(), has("U")), (4, false));
        }
    }
    assert_eq!(scene.leader().log.last_index(), index, "the repeats have written nothing");
    // With a new data version the permission stays wiped. The deleted topic comes back, because the broker still lists
    // it and may have created it again.
    let changed = stock.and("V");
    for wire in wires.each() {
        wire.register_ok(&changed).await;
        assert_eq!((perm(), has("U"), has("V")), (4, true, true));
    }
}

#[tokio::test(start_paused = true)]
async fn parts_of_a_split_registration_are_each_known_again() {
    let scene = ClusterScene::new();
    let (one, two) = (stock(), Stock::new("a", &["V", "W"]));
    let mut wire = scene.replica(2).connect();
    for _ in 0..3 {
        for part in [&one, &two] {
            wire.register_ok(part).await;
        }
    }
    let (known, read) = scene.replica(2).counts();
    assert_eq!(scene.proposed().len(), 2);
    assert!(known >= 2 && read <= 4, "{known} {read}");
    assert!(scene.tables().topic("W").is_some());
}

#[tokio::test(start_paused = true)]
async fn a_first_registration_of_one_topic_alone_is_refused_in_rocketmqs_words() {
    let scene = ClusterScene::new();
    let mut wire = scene.replica(3).connect();
    let answer = wire.ask(Stock::new("a", &["T"]).registration()).await;
    assert_eq!(answer.code, response::SYSTEM_ERROR);
    assert_eq!(answer.remark.as_deref(), Some("register broker failed"));
    wire.register_ok(&stock()).await;
    wire.register_ok(&Stock::new("a", &["V"])).await;
    assert!(["T", "U"].iter().all(|topic| scene.tables().topic(topic).is_some()), "it merges");
}

#[tokio::test(start_paused = true)]
async fn a_wrong_checksum_and_a_body_that_is_none_are_refused() {
    let scene = ClusterScene::new();
    let mut wire = scene.leader().connect();
    let mut stock = stock();
    stock.header.body_crc32 = crc32(&stock.registration().body) ^ 1;
    let answer = wire.ask(stock.registration()).await;
    assert_eq!(answer.code, response::SYSTEM_ERROR);
    assert_eq!(answer.remark.as_deref(), Some("crc32 not match"));
    stock.header.body_crc32 ^= 1;
    wire.register_ok(&stock).await;
    stock.header.body_crc32 = 0;
    let rubbish = stock.registration().with_body("rubbish");
    assert_eq!(wire.ask(rubbish).await.code, response::SYSTEM_ERROR);
    let mut nameless = stock.registration();
    nameless.ext.remove("brokerName");
    assert_eq!(wire.ask(nameless).await.code, response::SYSTEM_ERROR);
    assert_eq!(scene.proposed().len(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_registration_over_the_bound_is_refused_before_it_is_read() {
    let scene = ClusterScene::with(|config| config.limits.registration_bytes = 2_000);
    let mut wire = scene.leader().connect();
    let large = stock().registration().with_body(vec![b'{'; 2_001]);
    let answer = wire.ask(large).await;
    assert_eq!(answer.code, response::SYSTEM_ERROR);
    assert!(answer.remark.is_some_and(|remark| remark.contains("limit of 2000")));
    wire.register_ok(&stock()).await;
}

#[tokio::test(start_paused = true)]
async fn a_later_master_keeps_its_place_and_the_other_is_answered_success() {
    let scene = ClusterScene::new();
    let mut holder = Stock { version: 479, ..stock() };
    holder.body.data_version.state_version = 3;
    scene.broker(&holder).await;
    let mut claimant = holder.at("elsewhere:10911");
    claimant.body.data_version.state_version = 2;
    let answer = scene.replica(2).connect().register_ok(&claimant).await;
    assert!(answer.ext.is_empty());
    let tables = scene.tables();
    let live = tables.registration(&master("a")).expect("alive");
    assert_eq!(&*live.address, "a:10911");
}

#[tokio::test(start_paused = true)]
async fn a_slave_is_told_its_master_also_when_nothing_changes() {
    let scene = ClusterScene::new();
    let slave = stock().at("slave:10911").with_id(1);
    let mut wire = scene.replica(2).connect();
    let lonely = wire.register_ok(&slave).await;
    assert!(lonely.ext.is_empty() && lonely.body.is_empty());
    let own = scene.leader().connect().register_ok(&stock()).await;
    assert!(own.ext.is_empty(), "a master has none");
    let new = stock().at("new:10911").with_id(2);
    for slave in [&slave, &slave, &slave, &new] {
        let answer = wire.register_ok(slave).await;
        assert_eq!(answer.ext.get("masterAddr"), Some("a:10911"));
        assert_eq!(answer.ext.get("haServerAddr"), Some("a:10912"));
    }
}

#[tokio::test(start_paused = true)]
async fn a_one_way_registration_is_carried_out_though_the_broker_hangs_up() {
    let scene = ClusterScene::new();
    let mut wire = scene.replica(2).connect();
    scene.leader().log.set_rounds(Rounds::Delay(Duration::from_millis(100)));
    wire.send(oneway(stock().registration())).await;
    drop(wire);
    scene.until(Duration::from_secs(5), |scene| scene.is_alive("a")).await;
}

#[tokio::test(start_paused = true)]
async fn a_heartbeat_renews_and_one_of_nobody_is_answered_too() {
    let (scene, stock, mut wires) = with_stock().await;
    let wire = wires.to(1);
    for _ in 0..5 {
        sleep(Duration::from_secs(100)).await;
        assert_eq!(wire.ask(stock.heartbeat()).await.code, response::SUCCESS);
    }
    assert!(scene.is_alive("a"));
    sleep(Duration::from_secs(100)).await;
    let mut of_other_cluster = stock.clone();
    of_other_cluster.header.cluster_name = "D".into();
    for nobody in [Stock::new("b", &[]), stock.at("elsewhere:10911"), of_other_cluster] {
        assert_eq!(wire.ask(nobody.heartbeat()).await.code, response::SUCCESS);
    }
    assert_eq!(scene.proposed().len(), 1);
    scene.is_gone_within(Duration::from_secs(30)).await;
}

#[tokio::test(start_paused = true)]
async fn a_renewal_may_take_as_long_as_the_election_timeout() {
    let scene = ClusterScene::with(|config| config.timings.election_timeout_max *= 10);
    let mut wires = scene.broker(&stock()).await;
    scene.leader().log.set_rounds(Rounds::Delay(Duration::from_millis(1_200)));
    for _ in 0..3 {
        assert_eq!(wires.to(2).ask(stock().registration()).await.code, response::SUCCESS);
    }
}

#[tokio::test(start_paused = true)]
async fn a_query_of_the_data_version_needs_a_renewal_and_is_not_overtaken_by_a_registration() {
    let (scene, stock, mut wires) = with_stock().await;
    let mut query =
        stock.unregistration().with_body(stock.body.data_version.to_json(stock.version));
    query.code = request::QUERY_DATA_VERSION;
    let wire = wires.to(1);
    scene.leader().log.set_rounds(Rounds::Hold);
    let unrenewed = wire.ask(query.clone()).await;
    assert_eq!(unrenewed.ext.get("changed"), Some("true"), "an error would count as unchanged");
    scene.leader().log.set_rounds(Rounds::Confirm);
    wire.send(query).await;
    wire.send(oneway(stock.and("V").registration())).await;
    assert_eq!(wire.receive().await.expect("an answer").ext.get("changed"), Some("false"));
}

#[tokio::test(start_paused = true)]
async fn static_topics_are_stored_and_told() {
    let scene = ClusterScene::new();
    let mut stock = Stock { version: 479, ..Stock::new("a", &["S", "U"]) };
    let info = TopicQueueMappingInfo {
        bname: "a".into(),
        curr_id_map: [(0, 0), (1, 1)].into(),
        epoch: 5,
        topic: "S".into(),
        total_queues: 4,
        ..TopicQueueMappingInfo::default()
    };
    stock.body.mapping_infos.insert("S".into(), info);
    let mut wires = scene.broker(&stock).await;
    assert_eq!(scene.proposed().len(), 1);
    let expected = r#""topicQueueMappingByBroker":{"a":{"bname":"a","currIdMap":{"0":0,"1":1},"dirty":false,"epoch":5,"scope":"__global__","topic":"S","totalQueues":4}}"#;
    let json = || serde_json::to_string(&scene.tables().route("S", false)).expect("JSON");
    assert!(json().contains(expected), "{}", json());
    // The mapping gets a new epoch. As with real brokers, the data version changes too.
    stock = stock.and("V");
    stock.body.mapping_infos.get_mut("S").expect("there").epoch = 6;
    wires.register_ok(&stock).await;
    assert!(json().contains(r#""epoch":6"#));
    let other = scene.tables().route("U", false).expect("it exists");
    assert!(other.topic_queue_mapping_by_broker.is_empty());
    // The topic is no longer static.
    stock = stock.and("W");
    stock.body.mapping_infos.clear();
    stock.body.topics.insert("S".into(), TopicConfig::default());
    wires.to(3).register_ok(&stock).await;
    assert!(!json().contains("topicQueueMappingByBroker"));
}
