//! Which changes wake readers, and the mappings of static topics.

use signpost_namesrv::routes::RouteTables;
use signpost_namesrv::routes::command::*;

use crate::build::*;

fn touched(log: &mut Log, with_order_conf: bool) -> Vec<String> {
    let changes = log.tables.take_changes();
    let topics = log.tables.changed_routes(&changes, with_order_conf);
    topics.iter().map(ToString::to_string).collect()
}

#[test]
fn a_change_of_a_broker_is_one_of_all_its_routes_and_of_no_other() {
    let mut log = Log::of(&broker("a", 0, &["T", "U"]));
    log.begin(&broker("b", 0, &["V"]));
    assert_eq!(touched(&mut log, false), ["T", "U", "V"]);
    log.begin(&broker("a", 1, &[]));
    assert_eq!(touched(&mut log, false), ["T", "U"]);
    assert_eq!((log.route("T").modified, log.route("V").modified), (3, 2));
    log.change(&with_claim(&broker("a", 1, &["X"]), 1, 2));
    assert_eq!(touched(&mut log, false), [""; 0], "a slave's topics are nobody's route");
    log.apply(expiry(key("a", 0), 1));
    assert_eq!(touched(&mut log, false), ["T", "U"]);
    log.apply(expiry(key("a", 1), 3));
    assert_eq!(touched(&mut log, false), ["T", "U"], "their deletion");
    let put = put_kv("ORDER_TOPIC_CONFIG", "V", "b:4");
    log.apply(put.clone());
    assert_eq!(touched(&mut log, true), ["V"]);
    log.apply(put);
    assert_eq!(touched(&mut log, true), [""; 0]);
}

#[test]
fn a_static_topics_mapping_lives_with_its_queues() {
    let with = |counter, epoch| Register {
        protocol: Protocol::Remoting,
        claim: None,
        data_version: DataVersion { timestamp: 1_000 + counter, counter, state_version: 0 },
        mappings: [("T".to_owned(), mapping("a", epoch))].into(),
        ..broker("a", 0, &["T", "U"])
    };
    let stored = |log: &Log| Some(log.route("T").topic_queue_mapping_by_broker.get("a")?.epoch);
    let mut log = Log::of(&with(1, 5));
    log.repeat(&with(1, 5));
    assert_eq!(stored(&log), Some(5));
    // Like every setting of a topic, the mapping does not change while the data version stays the same.
    log.repeat(&with(1, 6));
    log.change(&with(2, 6));
    assert_eq!((stored(&log), log.route("T").modified), (Some(6), log.index));
    log.apply(set_writable("a", false));
    assert_eq!(stored(&log), Some(6), "an operator's change leaves it");
    let mut restored = RouteTables::new();
    restored.restore(log.index, &mut log.tables.sections()).expect("a good snapshot");
    assert_eq!(restored.digest(), log.tables.digest());
    assert_eq!(restored.route("T", false), log.tables.route("T", false));
    log.apply(delete_topic("T"));
    log.apply(put_topic("T", "a"));
    assert_eq!(stored(&log), None);
}
