//! The log, and what it does when the disk fails, fills up or is damaged.

use super::super::own::{MARK_BYTES, Mark};
use super::*;

#[tokio::test]
async fn a_batch_torn_at_any_byte_is_cut_and_nothing_before_it() {
    let options = StoreOptions { segment_bytes: 16 * 1024, ..OPTIONS };
    let (disk, store) = filled(options, 5).await;
    let placed = store.append(vec![message(5), message(6)]).unwrap().await.unwrap();
    let whole = log_alone(&disk);

    let start = placed[0].physical_offset.unsigned_abs();
    let bytes = message(5).encoded_bytes() + message(6).encoded_bytes() + MARK_BYTES;
    let batch = log_bytes(&whole, 0, start, bytes);
    // The front of the batch reached the disk before the cut, and the rest is zeros or old bytes; or the
    // reverse: the end reached the disk, and the front did not.
    for cut in 0..=bytes {
        for (fill, from_front) in [(0, true), (0xDA, true), (0, false)] {
            if fill != 0 && cut % 5 != 0 {
                continue;
            }
            let mut torn = batch.clone();
            let lost = if from_front { cut..bytes } else { 0..cut };
            torn[lost].fill(fill);
            let there = whole.copy();
            overwrite(&there, 0, start, &torn);
            let mut expected: Vec<u32> = (0..if torn == batch { 7 } else { 5 }).collect();
            assert_eq!(kept(&there), expected, "cut at {cut}, fill {fill}, front {from_front}");
            if cut % 100 != 0 {
                continue;
            }
            // What is written next is not disturbed by what was cut, nor is the start after it.
            let (store, recovery) = open(&there, options);
            assert_eq!(recovery.messages as usize, expected.len());
            send(&store, 7..8).await;
            store.close();
            expected.push(7);
            assert_eq!(kept(&there), expected);
        }
    }
}

#[tokio::test]
async fn damage_before_acknowledged_messages_is_an_error_and_changes_nothing() {
    let (disk, store) = filled(OPTIONS, 0).await;
    let placed = send(&store, 0..40).await;
    store.close();
    // The last record of a segment has no later mark that proves it whole.
    let last_of_segment = placed.partition_point(|one| one.physical_offset < 4096) - 1;
    // Damage in the first segment, a middle one and the last; in a record's size, body and properties, and in a mark.
    for number in [1, last_of_segment, 20, 38, 39] {
        let at = placed[number].physical_offset as u64;
        let record = message(number as u32).encoded_bytes() as u64;
        for offset in [at, at + 4, at + 90, at + record - 1, at + record + 30, at + record + 100] {
            let there = log_alone(&disk);
            let inside = offset % OPTIONS.segment_bytes;
            let start = offset - inside;
            overwrite(&there, start, inside, &[log_bytes(&there, start, inside, 1)[0] ^ 0x10]);
            let segment = || log_bytes(&there, start, 0, OPTIONS.segment_bytes as usize);
            let damaged = segment();
            let error = refused_as_damaged(&there, OPTIONS);
            assert_contains(
                &error,
                &[&format!("offset {at} "), "a complete copy", "rename it back"],
            );
            assert_eq!(segment(), damaged, "the damaged file was changed");
        }
    }
}

#[tokio::test]
async fn a_missing_or_short_segment_is_an_error() {
    let (disk, store) = filled(OPTIONS, 40).await;
    store.close();
    let second = OPTIONS.segment_bytes;
    let [no_first, missing, short] = [(); 3].map(|()| disk.copy());
    no_first.remove("commitlog", 0).unwrap();
    missing.remove("commitlog", second).unwrap();
    short.open("commitlog", second).unwrap().clear(100, 100).unwrap();
    for there in [log_alone(&missing), log_alone(&short), no_first, missing, short] {
        refused_as_damaged(&there, OPTIONS);
    }
}

#[tokio::test]
async fn a_last_segment_that_ends_inside_a_batch_is_refused_until_it_is_cut_between_two() {
    let (disk, store) = filled(OPTIONS, 3).await;
    let at = send(&store, 3..6).await[0].physical_offset.unsigned_abs();
    let record = message(3).encoded_bytes() as u64;
    for bytes in [at + 5, at + 50, at + record, at + record + MARK_BYTES as u64 - 1] {
        let there = log_alone(&disk);
        there.open("commitlog", 0).unwrap().clear(bytes, bytes).unwrap();
        let advice = [&format!("offset {at} "), "an incomplete copy", "truncate it"];
        assert_contains(&refused_as_damaged(&there, OPTIONS), &advice);
        there.open("commitlog", 0).unwrap().clear(at, at).unwrap();
        assert_eq!(open(&there, OPTIONS).1.messages, 3);
    }
}

#[tokio::test]
async fn messages_after_a_long_run_of_zeros_are_not_erased() {
    let options = StoreOptions { segment_bytes: 48 << 20, ..OPTIONS };
    let (disk, store) = filled(options, 3).await;
    let end = store.reader().written();
    store.close();
    disk.wipe("checkpoint");
    let (far, mut mark) = (47 << 20, bytes::BytesMut::new());
    Mark { batch_start: far, crc: 0, synced: far }.put(&mut mark, far, options.log_id, 0);
    overwrite(&disk, 0, far, &mark);
    // The zeros begin between two batches, or inside one.
    assert_contains(&refused_as_damaged(&disk, options), &[&format!("mark at {far}")]);
    overwrite(&disk, 0, end, b"?");
    refused_as_damaged(&log_alone(&disk), options);
}

#[tokio::test]
async fn an_older_copy_of_the_log_is_refused_until_the_checkpoint_is_removed() {
    let (disk, store) = filled(OPTIONS, 3).await;
    let older = log_bytes(&disk, 0, 0, OPTIONS.segment_bytes as usize);
    send(&store, 3..5).await;
    store.close();
    overwrite(&disk, 0, 0, &older);
    assert_contains(&refused_as_damaged(&disk, OPTIONS), &["an older copy"]);
    disk.wipe("checkpoint");
    assert_eq!(open(&disk, OPTIONS).1.messages, 3);
}

#[tokio::test]
async fn a_log_that_was_written_under_another_id_is_refused_and_not_cut() {
    let (disk, store) = filled(OPTIONS, 5).await;
    store.close();
    for there in [log_alone(&disk), disk] {
        let error = try_open(&there, StoreOptions { log_id: 7, ..OPTIONS }).map(drop).unwrap_err();
        assert_contains(&error.to_string(), &[&OPTIONS.log_id.to_string(), "identity.json"]);
        assert_eq!(open(&there, OPTIONS).1.messages, 5);
    }
}

#[tokio::test]
async fn a_removed_segment_is_noticed_before_the_next_one_begins() {
    let (disk, store) = filled(OPTIONS, 5).await;
    disk.remove("commitlog", 0).unwrap();
    let large = bare_message("T", vec![0; 3500].into());
    let error = store.append(vec![large]).unwrap().await.unwrap_err();
    assert!(error.to_string().contains("was removed"), "{error}");
}

#[tokio::test]
async fn bytes_in_a_body_that_look_like_a_mark_are_not_one() {
    let (disk, store) = filled(OPTIONS, 1).await;
    // What another log's mark would look like, at the very place where it would count.
    let mut forged = message(1);
    let offset = (message(0).encoded_bytes() + MARK_BYTES) as u64;
    let mut bytes = bytes::BytesMut::new();
    let mark = Mark { batch_start: offset + 1, crc: 0, synced: offset + 1 };
    mark.put(&mut bytes, offset + 88, 7, 0);
    forged.body = bytes.freeze();
    store.append(vec![forged]).unwrap().await.unwrap();
    let there = log_alone(&disk);
    // Tear the record whose body holds the forged mark.
    overwrite(&there, 0, offset + 4, &[0]);
    let torn = offset + 400;
    overwrite(&there, 0, torn, &vec![0; (OPTIONS.segment_bytes - torn) as usize]);
    assert_eq!(open(&there, OPTIONS).1.messages, 1);
}

#[tokio::test]
async fn a_full_disk_refuses_and_loses_nothing_and_goes_on_when_there_is_room() {
    let (disk, store) = filled(OPTIONS, 3).await;
    for room in [0, 1, 100, 150, 300] {
        disk.state().room_bytes = Some(room);
        let error = store.append(vec![message(9), message(9)]).unwrap().await.unwrap_err();
        assert!(matches!(error, StoreError::Full(_)) && error.is_definite(), "{room}: {error}");
    }
    assert!(store.is_full());
    disk.state().room_bytes = None;
    let offsets = send(&store, 3..6).await.into_iter().map(|placed| placed.queue_offset);
    assert!(!store.is_full());
    assert!(offsets.eq([0; 3]), "each has its own queue; refused messages leave no gaps");
    store.close();
    assert_eq!(kept(&disk), [0, 1, 2, 3, 4, 5]);
}

#[tokio::test]
async fn a_failed_sync_ends_the_store_and_the_next_start_believes_the_disk_alone() {
    let (disk, store) = filled(OPTIONS, 3).await;
    disk.state().sync_fails = true;
    for number in 3..5 {
        let error = append(&store, number).await.unwrap_err();
        assert!(matches!(error, StoreError::Failed(_)) && !error.is_definite(), "{error}");
    }
    assert!(store.failure().borrow().is_some());
    store.close();
    // The page cache still shows the message, and every further sync reports success.
    disk.state().sync_fails = false;
    let (store, recovery) = open(&disk, OPTIONS);
    assert_eq!(recovery.messages, 3);
    send(&store, 4..7).await;
    store.close();
    disk.power_cut(|| false);
    assert_eq!(kept(&disk), [0, 1, 2, 4, 5, 6]);
}

#[tokio::test]
async fn a_start_with_a_larger_segment_size_leaves_an_empty_log_as_it_is() {
    let (disk, store) = filled(OPTIONS, 0).await;
    store.close();
    let (store, _) = open(&disk, StoreOptions { segment_bytes: 1 << 20, ..OPTIONS });
    assert_eq!(disk.list("commitlog").unwrap(), [(0, OPTIONS.segment_bytes)]);
    assert_eq!(store.reader().written(), 0);
}

#[tokio::test]
async fn many_waiters_share_a_sync() {
    let (disk, store) = filled(StoreOptions { segment_bytes: 1 << 20, ..OPTIONS }, 0).await;
    let (before, one, rest) = {
        // The writer waits for this lock. Otherwise it could sync each append before the next one comes.
        let stalled = disk.state();
        let one = store.append((0..500).map(message).collect()).unwrap();
        let rest: Vec<_> = (0..200).map(|n| store.append(vec![message(n)]).unwrap()).collect();
        (stalled.syncs, one, rest)
    };
    assert_eq!(one.await.unwrap().len(), 500);
    futures_util::future::try_join_all(rest).await.unwrap();
    let syncs = disk.state().syncs - before;
    assert!(syncs <= 100, "{syncs} syncs for 201 appends");
}

#[tokio::test]
async fn what_cannot_fit_or_wait_is_refused_at_once() {
    let (_disk, store) = filled(StoreOptions { max_pending_bytes: 1000, ..OPTIONS }, 0).await;
    let of_size = |number, bytes| {
        store.append(vec![StoredMessage { body: vec![0; bytes].into(), ..message(number) }])
    };
    std::assert_matches!(of_size(0, 4096).map(drop), Err(StoreError::TooLarge { .. }));
    let long = StoredMessage { topic: "t".repeat(200), ..message(0) };
    let error = store.append(vec![message(1), long]).unwrap().await.unwrap_err();
    std::assert_matches!(error, StoreError::Illegal(_), "{error}");
    let placed = of_size(3, 1000).expect("nothing else is pending").await.unwrap();
    assert_eq!((placed[0].queue_offset, placed[0].physical_offset), (0, 0), "nothing is left");

    let half = || of_size(3, 500);
    let first = half().unwrap();
    append(&store, 3).await.unwrap();
    let error = half().map(drop);
    std::assert_matches!(
        error,
        Err(StoreError::Busy { .. }),
        "stored, but its answer was not taken"
    );
    first.await.unwrap();
    half().unwrap().await.unwrap();
}
