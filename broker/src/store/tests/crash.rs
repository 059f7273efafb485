//! Power cuts at every write, sync, creation, replacement and removal, on a disk that tears what was not synced. They hit
//! the log, the queues, the index, the checkpoint, a topic's deletion, and the removal of old segments.

use std::collections::{BTreeMap, BTreeSet};

use proptest::prelude::*;

use super::*;

/// Small files, so that a short run fills several of each kind. Nothing runs in the background, so that a seed
/// always gives the same run.
const SMALL: StoreOptions =
    StoreOptions { write_out_at: usize::MAX, unwritten_max: 9, index_entries: 8, ..SMALL_FILES };

/// What became of the messages sent, as far as the sender was told.
#[derive(Default)]
struct Told {
    /// The log offset of each acknowledged message, by its number.
    stored: BTreeMap<u32, u64>,
    refused: BTreeSet<u32>,
    /// The number of the next message.
    attempted: u32,
    /// Messages that may be gone, because the removal of their segment or their topic was requested.
    dropped: BTreeSet<u32>,
    /// Next offsets that were once promised to consumers.
    ends: BTreeMap<(String, i32), i64>,
}

/// Sends the next `count` messages, `together` at a time.
fn send(store: &Store, count: u32, together: u32, told: &mut Told) {
    let first = told.attempted;
    told.attempted += count;
    for start in (first..first + count).step_by(together as usize) {
        let numbers = start..(start + together).min(first + count);
        let waiting: Vec<_> =
            numbers.map(|number| (number, store.append(vec![message(number)]).unwrap())).collect();
        for (number, append) in waiting {
            match append.0.blocking_recv().expect("the writer answers") {
                Ok(stored) => {
                    let one = &stored.messages[0];
                    told.ends.insert((one.topic.clone(), one.queue_id), one.queue_offset + 1);
                    told.stored.insert(number, one.physical_offset.unsigned_abs());
                }
                Err(error) => told.refused.extend(error.is_definite().then_some(number)),
            }
        }
    }
}

/// Opens the store after a power cut, and fails if anything is wrong with the log, or if queues and index differ
/// from what a rebuild gives.
fn judge(disk: &SimDisk, told: &Told) -> Result<Store, TestCaseError> {
    let has_checkpoint = disk.read("checkpoint").unwrap().is_some_and(|bytes| !bytes.is_empty());
    let (store, recovery) = try_open(disk, SMALL)
        .map_err(|error| TestCaseError::fail(format!("it does not open: {error}")))?;
    let fits_checkpoint = !(has_checkpoint && recovery.rebuilt);
    prop_assert!(fits_checkpoint, "queues and index are not what the checkpoint says");
    let all = read_all_on(disk, SMALL.log_id)?;
    prop_assert_eq!(recovery.messages as usize, all.len(), "messages in queues, and in the log");
    let distinct: BTreeSet<u32> = all.iter().map(|message| message.flag.cast_unsigned()).collect();
    prop_assert_eq!(distinct.len(), all.len(), "a message came back twice");
    let is_lost = |one: &&u32| !distinct.contains(one) && !told.dropped.contains(one);
    let lost: Vec<_> = told.stored.keys().filter(is_lost).collect();
    prop_assert!(lost.is_empty(), "acknowledged and lost: {lost:?}");
    let risen: Vec<_> = told.refused.intersection(&distinct).collect();
    prop_assert!(risen.is_empty(), "refused and stored: {risen:?}");
    prop_assert_eq!(all.iter().find(|message| !is_whole(message)), None, "torn");
    let reader = store.reader();
    for ((topic, queue_id), end) in &told.ends {
        let next = reader.bounds(topic, *queue_id).unwrap().max_offset;
        prop_assert!(next >= *end, "queue {queue_id} of {topic} went to {end}, now to {next}");
    }
    // Rebuild queues and index from the log alone.
    let bare = log_alone(disk);
    let log_start = reader.stats().log_start;
    for (_, start) in bare.files("commitlog") {
        // The removal of this segment was under way.
        if start < log_start {
            bare.remove("commitlog", start).unwrap();
        }
    }
    let (rebuilt, how) = try_open(&bare, SMALL)
        .map_err(|error| TestCaseError::fail(format!("no rebuild: {error}")))?;
    assert!(how.rebuilt);
    let expected = rebuilt.reader().contents()?;
    rebuilt.close();
    prop_assert_eq!(reader.contents()?, expected, "not what a rebuild gives");
    Ok(store)
}

/// Sends, deletes, drops old segments, cuts the power after some disk operations, recovers, and
/// checks what is there; three times over. The error says what is wrong.
fn cut_and_recover(
    disk: &SimDisk,
    operations: u64,
    seed: u64,
    together: u32,
) -> Result<(), String> {
    let mut told = Told::default();
    for round in 0..3_u64 {
        let store = judge(disk, &told).map_err(|wrong| format!("round {round}: {wrong}"))?;
        disk.state().operations_left = Some(operations);
        send(&store, 30, together, &mut told);
        if seed.is_multiple_of(3) {
            // All messages of this topic may be gone, whatever the deletion answers.
            let topic = format!("Topic{}", round % 2);
            let of_topic = (0..told.attempted).filter(|number| message(*number).topic == topic);
            told.dropped.extend(of_topic);
            told.ends.retain(|(name, _), _| *name != topic);
            let _ = store.delete_topic(&topic).map(|deletion| deletion.0.blocking_recv());
            send(&store, 5, together, &mut told);
        }
        if !seed.is_multiple_of(2) {
            // Everything but the last segment is old.
            let (_, last) = disk.files("commitlog").pop().unwrap();
            let old = told.stored.iter().filter(|(_, place)| **place < last);
            told.dropped.extend(old.map(|(number, _)| *number));
            store.note_ages(0);
            let _ = store.clean(i64::MAX, u64::MAX);
            send(&store, 9, together, &mut told);
        }
        let _ = store.checkpoint();
        send(&store, 4, together, &mut told);
        store.close();
        disk.power_cut(coin(seed.wrapping_add(round)));
    }
    judge(disk, &told).map_err(|wrong| wrong.to_string())?.close();
    Ok(())
}

/// The number of disk operations in a round without a power cut.
fn operations_of_a_round(seed: u64, together: u32) -> u64 {
    let disk = SimDisk::default();
    cut_and_recover(&disk, u64::MAX, seed, together).unwrap();
    disk.state().operations / 3
}

#[test]
fn every_crash_point_of_a_short_run() {
    let cut_everywhere = |seed, together| {
        let of_a_round = operations_of_a_round(seed, together);
        for operations in 0..of_a_round {
            let seed = seed + 6 * (operations + 1);
            if let Err(wrong) = cut_and_recover(&SimDisk::default(), operations, seed, together) {
                panic!("seed {seed}, {together} together, cut after {operations}: {wrong}");
            }
        }
        3 * of_a_round
    };
    let points: u64 = std::thread::scope(|scope| {
        let runs = [(1, 1), (2, 4), (3, 9), (6, 2)]
            .map(|(seed, together)| scope.spawn(move || cut_everywhere(seed, together)));
        runs.into_iter().map(|run| run.join().expect("every cut was recovered")).sum()
    });
    assert!(points >= 1000, "only {points} crash points");
}

#[test]
fn without_a_sync_of_some_files_the_cuts_are_noticed() {
    for ignored in ["commitlog", "consumequeue", "index"] {
        let is_noticed = (0..200).any(|operations| {
            let disk = SimDisk::default();
            disk.state().ignored_syncs = Some(ignored);
            // With these seeds nothing is deleted or removed, so all files are needed after the cut.
            cut_and_recover(&disk, operations, 2 + 6 * operations, 4).is_err()
        });
        assert!(is_noticed, "{ignored}");
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(300))]

    #[test]
    fn random_crash_points(operations in 0_u64..250, seed: u64, together in 1_u32..12) {
        let outcome = cut_and_recover(&SimDisk::default(), operations, seed >> 8, together);
        prop_assert!(outcome.is_ok(), "{outcome:?}");
    }
}
