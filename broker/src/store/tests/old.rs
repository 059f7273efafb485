//! Retention: the removal of old segments with their queue and index files, and a full disk.

use super::super::read::QueueBounds;
use super::super::writer::{Writer, WriterCommand};
use super::*;

#[tokio::test]
async fn old_segments_go_with_their_queue_and_index_files() {
    let (disk, store) = filled(SMALL_FILES, 200).await;
    store.checkpoint().unwrap();
    for now_ms in [5, HOUR_MS, HOUR_MS + 5] {
        store.note_ages(now_ms);
        assert_eq!(clean(&store, now_ms), Cleaned::default(), "none is an hour old");
    }
    assert_eq!(store.clean(HOUR_MS + 6, 1).unwrap().expired, 0, "the first one is still needed");
    let before = ["commitlog", "consumequeue", "index"].map(|name| disk.files(name).len());
    let expired = clean(&store, HOUR_MS + 6).expired;
    assert_eq!(expired, before[0] - 1, "all but the one that is written");
    let after = ["commitlog", "consumequeue", "index"].map(|name| disk.files(name).len());
    assert_eq!(after[0], 1);
    assert!(after[1] < before[1] / 2 && after[2] < before[2] / 2, "{before:?} {after:?}");

    let check = |store: &Store| {
        let reader = store.reader();
        for topic in ["Topic0", "Topic1"] {
            for queue_id in 0..3 {
                let QueueBounds { min_offset: min, max_offset: max } =
                    reader.bounds(topic, queue_id).unwrap();
                assert!(max >= 33 && min > 20, "{min}..{max}");
                let read = |from| reader.read(topic, queue_id, from, ALL, &|_| true).unwrap();
                let (below, batch) = (read(min - 1), read(min));
                assert_eq!((below.status, below.next_offset), (Status::TooSmall, min));
                assert_eq!((batch.next_offset, batch.records.len() as i64), (max, max - min));
            }
        }
        assert!(reader.by_key("Topic0", "0", 8, 0, i64::MAX).unwrap().is_empty());
        assert_eq!(reader.message_at(0).unwrap(), None);
        assert!(reader.stats().log_start > 0);
    };
    check(&store);
    store.close();
    let (store, _) = open(&disk, SMALL_FILES);
    check(&store);
    // And the rebuild knows the same from the log alone.
    let expected = store.reader().contents().unwrap();
    store.close();
    assert_eq!(rebuilt(&disk, SMALL_FILES), expected);
}

#[tokio::test]
async fn the_age_of_a_segment_goes_on_after_a_restart_and_never_jumps() {
    let (disk, store) = filled(SMALL_FILES, 100).await;
    let full = disk.files("commitlog").len() - 1;
    clean(&store, 7 * HOUR_MS);
    store.close();
    let later = disk.copy();
    assert_eq!(clean(&open(&later, SMALL_FILES).0, 8 * HOUR_MS + 1).expired, full);
    // The broker's clock starts again from 0, so the segments' ages do too.
    let (store, _) = open(&disk, SMALL_FILES);
    assert_eq!(clean(&store, 1).expired, 0);
    assert_eq!(clean(&store, HOUR_MS).expired, 0);
    assert_eq!(clean(&store, HOUR_MS + 2).expired, full);
}

#[tokio::test]
async fn a_queue_whose_messages_have_all_gone_goes_on_where_it_was() {
    let (disk, store) = filled(SMALL_FILES, 0).await;
    send(&store, [0; 5]).await;
    let only_the_other_topic = (1..200).step_by(2);
    send(&store, only_the_other_topic.clone()).await;
    clean_later(&store);
    let check = |store: &Store| {
        let bounds = store.reader().bounds("Topic0", 0).unwrap();
        assert_eq!((bounds.min_offset, bounds.max_offset), (5, 5));
        assert_eq!(read_queue(&store.reader(), 5, ALL).status, Status::NoneYet);
    };
    check(&store);
    // A second removal also takes the record of the queue's end. This time the disk is completely full.
    send(&store, only_the_other_topic).await;
    store.checkpoint().unwrap();
    send(&store, [1]).await;
    disk.state().room_bytes = Some(0);
    clean_later(&store);
    check(&store);
    store.close();
    for disk in [log_alone(&disk), disk] {
        let (store, _) = open(&disk, SMALL_FILES);
        check(&store);
        let placed = append(&store, 0).await.unwrap();
        assert_eq!(placed[0].queue_offset, 5);

        // The topic's deletion waits for the writer while the topic's last segment is removed.
        disk.state().room_bytes = None;
        send(&store, (1..200).step_by(2)).await;
        clean(&store, 0);
        let pause = |_: &mut Writer| std::thread::sleep(Duration::from_millis(200));
        assert!(store.appends.send(WriterCommand::Run(Box::new(pause))).is_ok());
        let deleted = store.delete_topic("Topic0").unwrap();
        clean(&store, 2 * HOUR_MS);
        deleted.await.unwrap();
        assert_eq!(append(&store, 0).await.unwrap()[0].queue_offset, 0);
    }
}

#[tokio::test]
async fn a_segment_that_a_crash_left_behind_goes_with_the_next() {
    let (disk, store) = filled(SMALL_FILES, 60).await;
    let before = disk.copy();
    clean_later(&store);
    store.close();
    let left = before.files("commitlog")[0].1;
    let bytes = SMALL_FILES.segment_bytes;
    disk.create("commitlog", left, Space::Reserved(bytes)).unwrap();
    overwrite(&disk, left, 0, &log_bytes(&before, left, 0, bytes as usize));
    let (store, _) = open(&disk, SMALL_FILES);
    assert_eq!(disk.files("commitlog")[0].1, left, "it is there again");
    assert_eq!(clean(&store, 0).expired, 1);
    assert!(disk.files("commitlog")[0].1 > left);
}

#[tokio::test]
async fn a_filling_disk_takes_the_oldest_segments_and_then_refuses() {
    let (disk, store) = filled(SMALL_FILES, 200).await;
    let segments = disk.files("commitlog").len();
    assert!(segments > 11);
    disk.state().used_ratio = f64::NAN;
    assert_contains(&store.clean(0, u64::MAX).unwrap_err(), &["how full the disk is"]);
    assert_eq!(disk.files("commitlog").len(), segments);
    disk.state().used_ratio = 0.86;
    let cleaned = clean(&store, 0);
    assert_eq!((cleaned.expired, cleaned.forced, cleaned.refusing), (0, 10, false));
    assert_eq!(disk.files("commitlog").len(), segments - 10);
    send(&store, 200..201).await;

    disk.state().used_ratio = 0.95;
    assert!(clean(&store, 0).refusing);
    let error = store.append(vec![message(1)]).map(drop).unwrap_err();
    assert!(matches!(error, StoreError::DiskUsed { .. }) && error.is_definite(), "{error}");
    assert_contains(&error, &["95% of the broker's disk"]);

    disk.state().used_ratio = 0.5;
    let cleaned = clean(&store, 0);
    assert_eq!((cleaned.forced, cleaned.refusing), (0, false));
    send(&store, 201..202).await;
}

#[tokio::test]
async fn a_store_without_room_for_its_next_segment_still_starts() {
    let (disk, store) = filled(SMALL_FILES, 1).await;
    disk.state().room_bytes = Some(1 << 30);
    while append(&store, 0).await.is_ok() {}
    store.close();
    let (store, _) = open(&disk, SMALL_FILES);
    assert_eq!(read_queue(&store.reader(), 0, ALL).status, Status::Found);
    disk.state().room_bytes = None;
    send(&store, [7]).await;
    assert_eq!(kept(&disk).last(), Some(&7));
}

#[tokio::test]
async fn a_reader_meets_old_messages_going() {
    let (_disk, store) = filled(SMALL_FILES, 200).await;
    let reader = store.reader();
    let reading = tokio::task::spawn_blocking(move || {
        let mut statuses = std::iter::repeat_with(|| read_queue(&reader, 1, ALL).status);
        statuses.find(|status| *status != Status::Found)
    });
    clean_later(&store);
    assert_eq!(reading.await.unwrap(), Some(Status::TooSmall));
}
