//! Resets, pauses and limits of the table of offsets, and its file.

use super::*;

#[tokio::test]
async fn a_reset_holds_until_it_is_told_also_over_a_restart() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("offsets.json");
    let offsets = Arc::new(Offsets::open(path.clone()).unwrap());
    let task = tokio::spawn(offsets.clone().run(CancellationToken::new()));
    offsets.commit("g", "T", 0, 5).unwrap();
    assert_eq!(offsets.take_reset("g", "T", 0), None);
    let before = offsets.generation();
    offsets.reset("g", "T", &BTreeMap::from([(0, 2), (1, 0)])).unwrap();
    offsets.replace(OffsetTable::default(), before);
    offsets.flushed().await.unwrap();
    task.abort();
    let offsets = Offsets::open(path).unwrap();
    let slave = Offsets::open(directory.path().join("slave.json")).unwrap();
    slave.replace(serde_json::from_slice(&offsets.to_json()).unwrap(), 0);
    assert_eq!(slave.reset_of("g", "T", 0), Some(2), "the next master can tell it too");
    offsets.commit("g", "T", 0, 6).unwrap();
    offsets.commit("h", "T", 0, 6).unwrap();
    assert_eq!((offsets.get("g", "T", 0), offsets.get("h", "T", 0)), (Some(2), Some(6)));
    assert_eq!(offsets.take_reset("h", "T", 0), None);
    assert_eq!(offsets.take_reset("g", "T", 0), Some(2));
    assert_eq!(offsets.take_reset("g", "T", 0), None, "told once");
    offsets.note_pull("g", "T", 0);
    offsets.commit("g", "T", 0, 3).unwrap();
    assert_eq!(offsets.get("g", "T", 0), Some(3));
    offsets.forget(|topic, _| topic == "T");
    assert_eq!(offsets.take_reset("g", "T", 1), None);
}

#[tokio::test(start_paused = true)]
async fn after_a_reset_reports_count_again_when_the_group_pulls_is_forgotten_or_takes_long() {
    let directory = tempfile::tempdir().unwrap();
    let offsets = Offsets::open(directory.path().join("offsets.json")).unwrap();
    let groups = ["pulls", "forgotten", "stays"];
    let report = |offset| {
        offsets.clear_past_resets();
        groups.iter().for_each(|group| offsets.commit(group, "T", 0, offset).unwrap());
        groups.map(|group| offsets.get(group, "T", 0).unwrap())
    };
    for group in groups {
        offsets.reset(group, "T", &BTreeMap::from([(0, 2)])).unwrap();
        offsets.take_reset(group, "T", 0).unwrap();
    }
    assert_eq!(report(7), [2, 2, 2]);
    offsets.note_pull("pulls", "T", 0);
    offsets.forget(|_, group| group == "forgotten");
    offsets.note_pull("stays", "T", 1);
    assert_eq!(report(8), [8, 8, 2]);
    sleep(RESET_PAUSE_MAX).await;
    assert_eq!(report(9), [9, 9, 9]);
    assert!(!offsets.has_resets.load(Ordering::Acquire), "pulls need no lock again");
}

#[tokio::test(start_paused = true)]
async fn the_pause_after_a_reset_outlasts_a_restart_and_a_failover_and_then_ends() {
    let directory = tempfile::tempdir().unwrap();
    let open = |name| Offsets::open(directory.path().join(name)).unwrap();
    let master = open("master.json");
    master.reset("g", "T", &BTreeMap::from([(0, 2), (1, 2)])).unwrap();
    assert_eq!([0, 1].map(|queue_id| master.take_reset("g", "T", queue_id)), [Some(2); 2]);
    master.write();
    for (name, copied) in [("master.json", None), ("slave.json", Some(master.to_json()))] {
        let next = open(name);
        if let Some(table) = copied {
            next.replace(serde_json::from_slice(&table).unwrap(), 0);
        }
        next.note_pull("g", "T", 1);
        [0, 1].into_iter().for_each(|queue_id| next.commit("g", "T", queue_id, 7).unwrap());
        assert_eq!(
            [0, 1].map(|queue_id| next.get("g", "T", queue_id)),
            [Some(2), Some(7)],
            "{name}"
        );
        next.write();
        sleep(RESET_PAUSE_MAX).await;
        next.clear_past_resets();
        next.write();
        assert!(!open(name).has_resets.load(Ordering::Acquire), "{name}");
    }
}

#[tokio::test]
async fn who_waits_is_told_that_it_failed_and_the_next_write_makes_up_for_it() {
    let directory = tempfile::tempdir().unwrap();
    let inner = directory.path();
    let offsets = Arc::new(Offsets::open(inner.join("offsets.json")).unwrap());
    std::fs::remove_dir_all(inner).unwrap();
    let task = tokio::spawn(offsets.clone().run(CancellationToken::new()));
    offsets.commit("g", "T", 0, 5).unwrap();
    assert_eq!(offsets.flushed().await.unwrap_err().code, response::SERVICE_NOT_AVAILABLE);
    std::fs::create_dir(inner).unwrap();
    offsets.flushed().await.unwrap();
    task.abort();
    offsets.flushed().await.expect_err("nobody writes any more");
    assert_eq!(Offsets::open(inner.join("offsets.json")).unwrap().get("g", "T", 0), Some(5));
}

#[tokio::test(start_paused = true)]
async fn a_full_table_takes_no_further_offset_and_is_written_with_pauses() {
    let (directory, began) = (tempfile::tempdir().unwrap(), tokio::time::Instant::now());
    let offsets = Arc::new(Offsets::open(directory.path().join("offsets.json")).unwrap());
    (0..OFFSETS_MAX as i32).for_each(|queue_id| offsets.commit("g", "T", queue_id, 1).unwrap());
    offsets.commit("h", "T", 0, 1).unwrap_err();
    assert_eq!(offsets.of_group("h"), BTreeMap::new());
    tokio::spawn(offsets.clone().run(CancellationToken::new()));
    for waited_ms in [0, 100, 100] {
        offsets.flushed().await.unwrap();
        assert_eq!(began.elapsed().as_millis(), waited_ms);
    }
}
