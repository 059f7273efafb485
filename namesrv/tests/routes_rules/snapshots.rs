//! Tables are saved as sections and restored, and damage is detected.

use signpost_namesrv::routes::RouteTables;
use signpost_namesrv::routes::command::*;
use signpost_namesrv::routes::group::GroupChange;

use crate::build::*;

/// A log with rows in every table.
fn full() -> Log {
    let mut log = Log::default();
    let topics: Vec<String> = (0..2_000).map(|n| format!("topic-{n}")).collect();
    let topics: Vec<&str> = topics.iter().map(String::as_str).collect();
    for name in ["a", "b"] {
        let filter_servers = Some(vec!["fs:1".to_owned()]);
        log.begin(&Register { filter_servers, ..broker(name, 0, &topics) });
        log.begin(&broker(name, 1, &topics[..300]));
    }
    log.apply(delete_topic("topic-7"));
    log.apply(set_writable("b", false));
    log.apply(unregistration(key("b", 1)));
    log.apply(put_kv("ORDER_TOPIC_CONFIG", "topic-9", "a:4"));
    log.apply(RouteCommand::SetClusterVersion(2));
    let change = DrainChange::Begin { for_ms: 60_000, reason: "disk".into() };
    log.apply(by(OPERATOR, RouteCommand::ChangeDrain { broker: "a".into(), change }));
    let (cluster, change) =
        ("C".into(), GroupChange::ClaimId { id: 1, check_code: "g:1;1".into() });
    log.apply(by(OPERATOR, RouteCommand::ChangeGroup { cluster, name: "g".into(), change }));
    let (name, role) = ("broker-a".to_owned(), AccessRole::Broker);
    let brokers = vec!["C/*".parse().expect("a pattern")];
    log.change_access(AccessChange::PutCredential { name: name.clone(), role, brokers });
    for proof in [
        Proof::SigningKey { access_key: "ak".into(), secret: vec![7; 60].into() },
        Proof::Token { sha256: [7; 32] },
        Proof::Network { network: "10.0.0.0/8".into() },
    ] {
        log.change_access(AccessChange::AddProof { credential: name.clone(), proof });
    }
    let mode = Some(AccessMode::Observe);
    log.change_access(AccessChange::SetMode { mode, anonymous_reads: Some(false) });
    log
}

fn restore(sections: Vec<Vec<u8>>) -> Result<RouteTables, String> {
    let mut tables = RouteTables::new();
    tables.restore(50, &mut sections.into_iter()).map(|()| tables)
}

#[test]
fn restored_tables_have_all_rows_but_forget_deletions() {
    let log = full();
    let mut restored = restore(log.tables.sections().collect()).expect("a good snapshot");
    assert_eq!(restored.digest(), log.tables.digest());
    assert_eq!(restored.recompute_digest(), log.tables.digest());
    assert_eq!(restored.access(), log.tables.access());
    assert_eq!(restored.access().mode(), AccessMode::Observe);
    assert!(restored.group("g").is_some());
    let route = restored.route("topic-1", false).expect("a route");
    assert_eq!(route.queue_datas[0].perm, 4, "`a` is still drained");
    assert_eq!(log.tables.absent_modified("topic-7"), 5);
    assert_eq!((restored.absent_modified("topic-7"), restored.deletions_floor()), (50, 50));
    assert!(restored.take_changes().everything, "anything may have changed");
}

#[test]
fn sections_are_bounded() {
    let sizes: Vec<usize> = full().tables.sections().map(|section| section.len()).collect();
    assert!(sizes.len() > 5, "{sizes:?}");
    assert!(sizes.iter().all(|size| *size <= 48 * 1024), "{sizes:?}");
}

/// The first release accepted such a registration.
#[test]
fn a_row_of_many_megabytes_is_restored() {
    let mut log = Log::default();
    log.begin(&Register { filter_servers: Some(vec!["x".repeat(9 << 20)]), ..broker("a", 0, &[]) });
    assert_eq!(
        restore(log.tables.sections().collect()).expect("read").digest(),
        log.tables.digest()
    );
}

#[test]
fn a_frozen_snapshot_does_not_see_later_commands() {
    let mut log = full();
    let (digest, sections) = (log.tables.digest(), log.tables.sections());
    log.apply(unregistration(key("a", 0)));
    log.apply(unregistration(key("b", 0)));
    assert_eq!(restore(sections.collect()).expect("a good snapshot").digest(), digest);
}

#[test]
fn a_damaged_snapshot_is_refused_and_leaves_the_tables_alone() {
    let good: Vec<Vec<u8>> = full().tables.sections().collect();
    let mut damaged: Vec<(&str, Vec<Vec<u8>>)> = vec![
        ("no head record", vec![]),
        ("before the head record", good[1..].to_vec()),
        ("a second head record", [good.clone(), good.clone()].concat()),
        ("bytes, more than", vec![vec![0; 65 << 20]]),
        ("cut within a length", vec![vec![1, 2]]),
        ("cut within a record", vec![vec![255, 255, 255, 255, 0]]),
    ];
    for lost in 1..good.len() {
        damaged.push(("route tables", [&good[..lost], &good[lost + 1..]].concat()));
    }
    for section in 0..good.len() {
        for place in (0..good[section].len()).step_by(6_007) {
            let mut sections = good.clone();
            sections[section][place] ^= 0x10;
            damaged.push(("route tables", sections));
        }
    }
    let mut tables = full().tables;
    let digest = tables.digest();
    for (words, sections) in damaged {
        let error = tables.restore(50, &mut sections.into_iter()).expect_err(words);
        assert!(error.contains(words) && tables.digest() == digest, "{words}: {error}");
    }
    tables.check().expect("untouched tables");
}
