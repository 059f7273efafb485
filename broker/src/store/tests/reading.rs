//! What was stored is read: by queue, by offset, by key, by time; and not once it is deleted.

use std::sync::atomic::{AtomicI64, Ordering};

use super::super::read::Boundary;
use super::*;

fn decoded(records: &[Bytes]) -> Vec<StoredMessage> {
    records.iter().map(|record| StoredMessage::decode(&mut record.clone()).unwrap()).collect()
}

/// Every message is found where its answer said, whole: by its offsets and by its key.
fn find_all(reader: &Reader, placed: &[MessageOffsets]) {
    for (number, at) in placed.iter().enumerate() {
        let record = reader.message_at(at.physical_offset).unwrap().expect("it is there");
        let read = &decoded(std::slice::from_ref(&record))[0];
        assert!(is_whole(read) && read.flag as usize == number, "{read:?}");
        let read_at = (read.physical_offset, read.queue_offset);
        assert_eq!(read_at, (at.physical_offset, at.queue_offset));
        let inside = reader.message_at(at.physical_offset + 1).unwrap();
        assert_eq!(inside, None, "no message begins there");
        let one = Limits { messages: 1, ..ALL };
        let batch = reader.read(&read.topic, read.queue_id, at.queue_offset, one, &|_| true);
        assert_eq!(batch.unwrap().records, std::slice::from_ref(&record));
        let by_key = reader.by_key(&read.topic, &number.to_string(), 8, 0, i64::MAX).unwrap();
        assert_eq!(by_key, [record]);
    }
}

#[tokio::test]
async fn what_was_stored_is_read_across_segments_and_after_a_restart() {
    let directory = tempfile::tempdir().unwrap();
    let (store, _) = Store::open(directory.path(), OPTIONS).unwrap();
    let reader = store.reader();
    let mut placed = send(&store, 0..60).await;
    find_all(&reader, &placed);
    assert!(reader.stats().log_end > 3 * OPTIONS.segment_bytes, "several segments");
    store.close();
    let (store, _) = Store::open(directory.path(), OPTIONS).unwrap();
    find_all(&store.reader(), &placed);
    placed.extend(send(&store, 60..120).await);
    find_all(&store.reader(), &placed);
}

#[tokio::test]
async fn a_read_keeps_to_its_limits_and_says_where_to_go_on() {
    let (_disk, store) = filled(OPTIONS, 60).await;
    let reader = store.reader();
    let max = reader.bounds("Topic0", 0).unwrap().max_offset;
    assert_eq!(max, 10);

    let read = |from, limits| {
        let batch = read_queue(&reader, from, limits);
        (batch.status, batch.records.len(), batch.next_offset)
    };
    assert_eq!(read(2, Limits { messages: 3, ..ALL }), (Status::Found, 3, 5));
    assert_eq!(read(2, Limits { bytes: 1, ..ALL }), (Status::Found, 1, 3), "never none");

    let first_ms = reader.store_time("Topic0", 0, 0).unwrap().unwrap();
    assert_eq!(reader.store_time("Topic0", 0, max).unwrap(), None);
    assert!(reader.earliest_store_time().unwrap().unwrap() <= first_ms);
}

#[tokio::test]
async fn an_unreadable_message_is_passed_over_and_told() {
    let (disk, store) = filled(StoreOptions { segment_bytes: 1 << 16, ..OPTIONS }, 60).await;
    let reader = store.reader();
    let read = |from, limits| read_queue(&reader, from, limits);
    let all = read(0, ALL);
    let at = decoded(&all.records)[2].physical_offset.unsigned_abs();
    let body_at = at + 100;
    let byte = log_bytes(&disk, 0, body_at, 1);
    let is_passed_over = |how: &str| {
        let rest = read(0, ALL);
        assert_eq!(rest.records, [&all.records[..2], &all.records[3..]].concat(), "{how}");
        assert_eq!((rest.status, rest.next_offset), (Status::Found, 10), "{how}");
        let one = read(2, Limits { messages: 1, ..ALL });
        assert_eq!((one.status, one.next_offset), (Status::NoMatch, 3), "{how}");
        assert!(one.records.is_empty(), "{how}");
        assert_eq!(reader.stats().unreadable, 1, "{how}: told once");
    };
    overwrite(&disk, 0, body_at, &[byte[0] ^ 1]);
    is_passed_over("a flipped bit");
    overwrite(&disk, 0, body_at, &byte);
    disk.make_unreadable("commitlog", 0, body_at..body_at + 1);
    is_passed_over("a bad sector");
    // A disk that has failed completely may come back, so no message may be skipped.
    disk.make_unreadable("commitlog", 0, 0..u64::MAX);
    assert!(reader.read("Topic0", 0, 0, ALL, &|_| true).is_err());
    assert!(reader.by_key("Topic0", "6", 8, 0, i64::MAX).is_err());
    assert!(reader.offset_at("Topic0", 0, 0, Boundary::Lower).is_err());
    disk.make_unreadable("commitlog", 0, 0..0);
    assert_eq!(read(0, ALL).records, all.records);
}

#[tokio::test]
async fn an_unreadable_queue_does_not_look_empty() {
    let (disk, store) = filled(OPTIONS, 60).await;
    store.checkpoint().unwrap();
    store.reader().confirm(|confirmed| confirmed.offset = 1);
    disk.make_unreadable("consumequeue/Topic0/0", 0, 0..u64::MAX);
    let error = store.reader().offset_at("Topic0", 0, i64::MAX, Boundary::Lower).unwrap_err();
    assert_contains(&error, &["read a queue"]);
    assert!(store.reader().read("Topic0", 0, 1_000, ALL, &|_| true).is_err());
}

/// `Aa` and `BB` have the same hash. The index stores times only in whole seconds.
#[tokio::test]
async fn a_search_by_key_finds_only_its_topic_key_and_time_and_the_latest_first() {
    let (_disk, store) = filled(StoreOptions { wall_ms: || 5000, ..OPTIONS }, 0).await;
    for (topic, keys) in [("Aa", "Aa"), ("BB", "Aa"), ("Aa", "BB"), ("Aa", "Aa Aa")] {
        let mut one = bare_message(topic, Bytes::new());
        (one.properties, one.born_host) = (format!("KEYS\u{1}{keys}"), "[::1]:1".parse().unwrap());
        store.append(vec![one]).unwrap().await.unwrap();
    }
    let found = |from_ms| decoded(&store.reader().by_key("Aa", "Aa", 8, from_ms, 6000).unwrap());
    assert_eq!(Vec::from_iter(found(5000).iter().map(|one| one.queue_offset)), [2, 0]);
    assert_eq!(found(5001), []);
    assert_eq!(store.reader().store_time("Aa", 0, 0).unwrap(), Some(5000), "after an IPv6 host");
}

/// A client packs many traces into one message, whose keys are the ids and keys of all traced messages.
#[tokio::test]
async fn each_of_thousands_of_keys_finds_its_message() {
    let options = StoreOptions { segment_bytes: 1 << 22, index_entries: 4096, ..OPTIONS };
    let (_disk, store) = filled(options, 0).await;
    let mut traces = bare_message("T", Bytes::new());
    let keys: String = (0..3000).map(|key| format!("{key} ")).collect();
    traces.properties = format!("KEYS\u{1}{keys}");
    store.append(vec![traces]).unwrap().await.unwrap();
    store.checkpoint().unwrap();
    for key in ["0", "1024", "2999"] {
        assert_eq!(store.reader().by_key("T", key, 8, 0, i64::MAX).unwrap().len(), 1, "{key}");
    }
}

#[tokio::test]
async fn later_messages_with_the_same_key_do_not_hide_an_earlier_one() {
    static NOW_MS: AtomicI64 = AtomicI64::new(5000);
    let (wall_ms, many) = (|| NOW_MS.load(Ordering::Relaxed), usize::MAX);
    let options = StoreOptions { wall_ms, write_out_at: many, unwritten_max: many, ..OPTIONS };
    let (_disk, store) = filled(StoreOptions { segment_bytes: 1 << 22, ..options }, 0).await;
    send(&store, [0]).await;
    NOW_MS.store(9000, Ordering::Relaxed);
    for _ in 0..10 {
        store.append(vec![message(0); 1000]).unwrap().await.unwrap();
    }
    assert_eq!(store.reader().by_key("Topic0", "0", 8, 0, 6000).unwrap().len(), 1);
}

/// A wall clock that a test sets.
static WALL_MS: AtomicI64 = AtomicI64::new(0);

#[tokio::test]
async fn a_wall_clock_that_was_set_back_finds_sensible_offsets_and_all_keys() {
    let wall_ms = || WALL_MS.load(Ordering::Relaxed);
    let options = StoreOptions { wall_ms, index_entries: 8, ..OPTIONS };
    let (_disk, store) = filled(options, 0).await;
    let reader = store.reader();
    // The clock is an hour ahead, then right, then twenty years behind, for four messages of the queue each.
    let times_ms: Vec<i64> = [1_790_003_600_000, 1_790_000_000_000, 1_160_000_000_000]
        .iter()
        .flat_map(|from| (0..4).map(move |turn| from + 10_000 * turn))
        .collect();
    for (time_ms, number) in times_ms.iter().zip((0..).step_by(6)) {
        WALL_MS.store(*time_ms, Ordering::Relaxed);
        append(&store, number).await.unwrap();
    }
    store.checkpoint().unwrap();
    for (time_ms, number) in times_ms.iter().zip((0_u32..).step_by(6)) {
        let found = reader.by_key("Topic0", &number.to_string(), 8, *time_ms, *time_ms).unwrap();
        assert_eq!(decoded(&found).len(), 1, "message {number}, stored at {time_ms}");
    }
    for asked_ms in times_ms.iter().flat_map(|time_ms| [time_ms - 1, *time_ms, time_ms + 1]) {
        let offset = reader.offset_at("Topic0", 0, asked_ms, Boundary::Lower).unwrap();
        let at = usize::try_from(offset).unwrap();
        assert!(times_ms.get(at).is_none_or(|stored_ms| *stored_ms >= asked_ms), "{asked_ms}");
        assert!(at == 0 || times_ms[at - 1] < asked_ms, "{asked_ms} found {at}");
    }
}

#[tokio::test]
async fn a_search_by_time_goes_around_an_unreadable_message() {
    static NEXT_MS: AtomicI64 = AtomicI64::new(1);
    let wall_ms = || NEXT_MS.fetch_add(1, Ordering::Relaxed);
    let options = StoreOptions { wall_ms, segment_bytes: 1 << 16, ..OPTIONS };
    let (disk, store) = filled(options, 60).await;
    store.checkpoint().unwrap();
    let reader = store.reader();
    let all = decoded(&read_queue(&reader, 0, ALL).records);
    let finds_the_others = |how: &str| {
        for (one, offset) in all.iter().zip(0..) {
            let found = reader.offset_at("Topic0", 0, one.store_timestamp_ms, Boundary::Lower);
            // Nobody knows when message 5 was stored, so it is not skipped.
            assert_eq!(found.unwrap(), if offset == 6 { 5 } else { offset }, "{how}");
        }
    };
    let at = all[5].physical_offset.unsigned_abs();
    disk.make_unreadable("commitlog", 0, at..at + 1);
    finds_the_others("a bad sector");
    disk.make_unreadable("commitlog", 0, 0..0);
    overwrite(&disk, 0, at, &[0; 80]);
    finds_the_others("a blank record");
    for entry in [[0xFF; 20], [0; 20]] {
        disk.open("consumequeue/Topic0/0", 0).unwrap().write_all_at(&entry, 5 * 20).unwrap();
        finds_the_others("a damaged entry");
    }
}

#[tokio::test]
async fn a_deleted_topic_stays_deleted_and_begins_anew() {
    let directory = tempfile::tempdir().unwrap();
    let (store, _) = Store::open(directory.path(), OPTIONS).unwrap();
    send(&store, 0..60).await;
    let reader = store.reader();
    let before = read_queue(&reader, 0, ALL);
    let physical_offset = decoded(&before.records)[0].physical_offset;
    store.delete_topic("Topic0").unwrap().await.unwrap();

    assert_eq!(reader.message_at(physical_offset).unwrap(), None);
    assert!(reader.by_key("Topic0", "6", 8, 0, i64::MAX).unwrap().is_empty());
    assert_eq!(reader.bounds("Topic1", 0).unwrap().max_offset, 10, "the other topic stays");
    assert_eq!(reader.bounds("Topic0", 0).unwrap().max_offset, 0);
    send(&store, 60..66).await;
    assert_eq!(reader.bounds("Topic0", 0).unwrap().max_offset, 1);
    store.close();

    let (store, _) = Store::open(directory.path(), OPTIONS).unwrap();
    let reader = store.reader();
    assert_eq!(reader.bounds("Topic0", 0).unwrap().max_offset, 1);
    let batch = read_queue(&reader, 0, ALL);
    assert_eq!(decoded(&batch.records)[0].flag, 60);
    assert_eq!(reader.message_at(physical_offset).unwrap(), None);
}
