//! Behaviour of the log that openraft's test suite does not cover.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::StreamExt;
use openraft::storage::{
    IOFlushed, RaftLogReader, RaftLogStorage, RaftSnapshotBuilder, RaftStateMachine,
};
use openraft::type_config::TypeConfigExt;
use signpost_testkit::assert_contains;
use signpost_testkit::wait::until_true;
use tokio::time::Instant;

use super::toy::{self, append, count_rows, entry, refusal};
use crate::blocking::LARGE_BYTES;
use crate::disk::simulated::{Loss, SimulatedDisk};
use crate::disk::{Disk, Table, VALUE_BYTES_MAX};
use crate::store::Store;
use crate::store::identity::Home;
use crate::store::record::{head_key, number_at};
use crate::types::{Entry, TypeConfig, Vote, log_id};

fn entries(indices: std::ops::Range<u64>, bytes: usize) -> Vec<Entry> {
    indices.map(|index| entry(1, index, bytes)).collect()
}

/// A store in which these entries are durable, and its disk.
async fn holding(entries: Vec<Entry>) -> (SimulatedDisk, Store) {
    let (disk, mut store) = toy::fresh().await;
    append(&mut store.log, entries).await.expect("appended");
    (disk, store)
}

/// The entries that a store finds on this disk.
async fn found_on(disk: SimulatedDisk) -> Vec<Entry> {
    toy::read_all(&toy::open(disk).await.expect("opens").log).await.expect("read")
}

#[tokio::test(start_paused = true)]
async fn entries_of_any_size_come_back_from_tail_and_disk() {
    let sizes = [0, 1, 16_000, 16_338, 16_384, 32_768, 1_000_000, 3];
    let written: Vec<_> =
        sizes.iter().zip(0..).map(|(bytes, index)| entry(1, index, *bytes)).collect();
    let (disk, store) = holding(written.clone()).await;
    assert_eq!(toy::read_all(&store.log).await.expect("read"), written);
    assert!(disk.rows().iter().all(|row| row.2.len() <= VALUE_BYTES_MAX), "rows are small");

    let mut again = toy::open(disk.crash(Loss::Lost)).await.expect("opens");
    assert_eq!(toy::read_all(&again.log).await.expect("read"), written);
    // A removed entry leaves none of its rows behind.
    again.log.truncate_after(Some(log_id(1, 0))).await.expect("truncated");
    assert_eq!(toy::read_all(&again.log).await.expect("read"), written[..1]);
}

#[tokio::test(start_paused = true)]
async fn reads_that_span_disk_and_tail_have_no_hole_and_bounded_steps() {
    // These are more entries than the tail holds. The tail keeps a whole batch until the next batch is appended.
    let count = 10_000;
    let (disk, mut store) = holding(entries(0..count - 1, 300)).await;
    append(&mut store.log, entries(count - 1..count, 300)).await.expect("appended");
    let read = store.log.try_get_log_entries(1_000..9_500).await.expect("read");
    assert!((1_000..9_500).eq(read.iter().map(|entry| entry.log_id.index)));
    for start in [0, 1_500, 1_800, 5_000] {
        let read = store.log.limited_get_log_entries(start, count).await.expect("read");
        assert!(!read.is_empty() && read.len() <= 512, "{} entries at once", read.len());
        assert!((start..).zip(&read).all(|(wanted, entry)| entry.log_id.index == wanted));
    }
    let streamed = store.log.entries_stream(700..9_000).await;
    let streamed: Vec<_> = streamed.map(|entry| entry.expect("read").log_id.index).collect().await;
    assert!((700..9_000).eq(streamed));
    let second_row = disk.rows().into_iter().filter(|row| row.0 == Table::Log).nth(1).unwrap().1;
    let lost = number_at(&second_row).expect("its first entry");
    disk.remove(Table::Log, &second_row).expect("removed");
    store.log.limited_get_log_entries(0, count).await.expect_err("a hole in between");
    store.log.try_get_log_entries(0..=lost).await.expect_err("a hole at the end");
    disk.damage(Table::Log, &head_key(0), |value| value[20] ^= 1);
    store.log.try_get_log_entries(0..1).await.expect_err("it is read from the disk");

    let (_, mut big) = holding(entries(0..30, 700_000)).await;
    append(&mut big.log, entries(30..31, 1)).await.expect("appended");
    for start in 0..10 {
        let read = big.log.limited_get_log_entries(start, 31).await.expect("read");
        assert_eq!(read, entries(start..start + 2, 700_000), "a step ends once it has a mebibyte");
    }
    let (_, mut huge) = holding(vec![entry(1, 0, 10), entry(1, 1, 33 << 20)]).await;
    assert_eq!(huge.log.limited_get_log_entries(0, 2).await.expect("read").len(), 1);
}

#[tokio::test(start_paused = true)]
async fn what_would_break_the_log_is_refused() {
    let (_, mut store) = holding(vec![entry(2, 0, 1), entry(2, 1, 1)]).await;
    for (wrong, why) in [
        (entry(2, 3, 1), "a hole"),
        (entry(2, 1, 1), "written twice"),
        (entry(1, 2, 1), "an older term"),
    ] {
        assert!(append(&mut store.log, vec![wrong]).await.is_err(), "{why}");
    }
    store.log.save_vote(&Vote::new(5, 1)).await.expect("saved");
    for (wrong, why) in
        [(Vote::new(4, 1), "an older term"), (Vote::new(5, 2), "two votes in one term")]
    {
        assert!(store.log.save_vote(&wrong).await.is_err(), "{why}");
        assert_eq!(store.log.read_vote().await.expect("read"), Some(Vote::new(5, 1)));
    }
    // Following the leader that the others have elected in that term is not a second vote.
    store.log.save_vote(&Vote::new_committed(5, 2)).await.expect("saved");

    store.log.save_committed(Some(log_id(2, 1))).await.expect("saved");
    assert!(store.log.truncate_after(Some(log_id(2, 0))).await.is_err(), "it is committed");
    append(&mut store.log, vec![entry(2, 2, 1)]).await.expect("nothing of it has harmed the log");
}

#[tokio::test(start_paused = true)]
async fn one_sync_serves_all_that_wait() {
    let (disk, mut store) = toy::fresh().await;
    disk.set_sync_latency(Some(Duration::from_millis(1)..=Duration::from_millis(1)));
    let before = store.log.counters();
    let mut waiting = Vec::new();
    for index in 0..64 {
        let (flushed, wait) = TypeConfig::oneshot();
        let written = store.log.append([entry(1, index, 10)], IOFlushed::signal(flushed)).await;
        written.expect("written");
        waiting.push(wait);
        let readable = store.log.try_get_log_entries(index..=index).await.expect("read");
        assert_eq!(readable.len(), 1, "readable before it is durable");
    }
    for wait in waiting {
        wait.await.expect("answered").expect("durable");
    }
    let after = store.log.counters();
    assert_eq!(after.appended_entries - before.appended_entries, 64);
    assert!(after.appended_bytes > 64 * 10);
    assert_eq!((after.last_index, after.purged_index), (63, 0));
    assert!(after.syncs - before.syncs <= 2, "{} syncs", after.syncs - before.syncs);
    assert_eq!(found_on(disk.crash(Loss::Lost)).await.len(), 64);
}

#[tokio::test(start_paused = true)]
async fn the_committed_index_becomes_durable_soon_without_anybody_waiting() {
    let (disk, mut store) = holding(entries(0..5, 10)).await;
    let syncs = disk.syncs();
    for index in 0..5 {
        store.log.save_committed(Some(log_id(1, index))).await.expect("saved");
    }
    assert_eq!(disk.syncs(), syncs, "it does not wait for a sync");
    tokio::time::sleep(Duration::from_millis(250)).await;
    assert_eq!(disk.syncs(), syncs + 1, "one sync for all of them");
    // `Loss::Kept` leaves only the last synced mark.
    let mut found = toy::open(disk.crash(Loss::Kept)).await.expect("opens");
    assert_eq!(found.log.read_committed().await.expect("read"), Some(log_id(1, 4)));
}

#[tokio::test(start_paused = true)]
async fn purging_hides_at_once_and_frees_room_later() {
    let (disk, mut store) = holding(entries(0..1_000, 1_000)).await;
    let full_bytes = disk.size_bytes();
    store.log.purge(log_id(1, 899)).await.expect("purged");
    let left = store.log.try_get_log_entries(..).await.expect("read");
    assert!((900..1_000).eq(left.iter().map(|entry| entry.log_id.index)));
    until_true("the rows are removed", || disk.size_bytes() <= full_bytes / 8).await;
    assert_eq!(store.log.counters().purged_index, 899);
}

#[tokio::test(start_paused = true)]
async fn a_log_that_was_purged_beyond_its_snapshot_is_refused() {
    let (disk, mut store) = holding(entries(0..10, 10)).await;
    store.log.purge(log_id(1, 4)).await.expect("purged");
    let error = refusal(disk.crash(Loss::Lost)).await;
    assert_contains(&error, &["the snapshot reaches the beginning only"]);
}

#[tokio::test(start_paused = true)]
async fn the_mark_of_a_longer_log_of_an_earlier_term_is_refused() {
    let (other, mut store) = holding(entries(0..10, 10)).await;
    store.log.save_committed(Some(log_id(1, 9))).await.expect("saved");
    append(&mut store.log, entries(10..11, 10)).await.expect("appended");
    let (disk, _store) = holding(vec![entry(2, 0, 10)]).await;
    let disk = disk.crash(Loss::Kept);
    disk.put_mark(&other.mark().expect("it has one")).expect("written");
    assert_contains(&refusal(disk).await, &["entry 9 is committed, but the log ends at 0"]);
}

#[tokio::test(start_paused = true)]
async fn a_record_of_a_later_version_asks_for_the_later_program() {
    let (disk, store) = toy::fresh().await;
    let key = b"identity";
    disk.damage(Table::Meta, key, |value| {
        value[0] += 1;
        let covered = [&[value[0], Table::Meta as u8][..], key, &value[5..]].concat();
        value[1..5].copy_from_slice(&crc32fast::hash(&covered).to_le_bytes());
    });
    drop(store);
    assert_contains(&refusal(disk).await, &["newer program"]);
}

#[tokio::test(start_paused = true)]
async fn the_identity_is_minted_once_and_never_moves() {
    let (disk, store) = toy::fresh().await;
    let (minted, home) = (store.identity.get(), toy::home());
    store.identity.set_home(home.clone()).await.expect("written");
    store.identity.note_held(5).await.expect("written");
    store.identity.note_held(3).await.expect("nothing to write");
    store.identity.set_removed().await.expect("removed");
    let elsewhere = Home { node_id: 4, ..home.clone() };
    let error = store.identity.set_home(elsewhere).await.expect_err("it lives elsewhere");
    assert_contains(&error, &["belongs to node 2"]);

    let disk: Arc<dyn Disk> = Arc::new(disk.crash(Loss::Lost));
    let again = Store::open(disk, uuid::Uuid::from_u128(99)).await.expect("opens");
    let found = again.identity.get();
    assert_eq!(found.disk_id, minted.disk_id, "the fresh id is not used");
    assert_eq!((found.home, found.held_at, found.removed), (Some(home), Some(5), true));
}

#[tokio::test(start_paused = true)]
async fn a_log_that_has_lost_its_identity_gets_no_new_one() {
    let (disk, store) = holding(entries(0..3, 10)).await;
    store.close().await.expect("closed");
    let homeless = SimulatedDisk::new(2);
    Store::open(Arc::new(homeless.clone()), uuid::Uuid::from_u128(7)).await.expect("opens");
    let (.., first_row) = homeless.rows().pop().expect("an identity");

    let (lost, outdated) = (disk.image(), disk.image());
    lost.remove(Table::Meta, b"identity").expect("removed");
    outdated.damage(Table::Meta, b"identity", |value| *value = first_row);
    for image in [lost, outdated] {
        assert_contains(&refusal(image).await, &["to which cluster they belong", "new node id"]);
    }
}

#[tokio::test(start_paused = true)]
async fn what_one_sync_makes_durable_is_one_row_and_can_be_cut_in_its_midst() {
    let (disk, mut store) = toy::fresh().await;
    let rows = || count_rows(&disk, Table::Log);
    let written = entries(0..20, 100);
    for entry in &written[..19] {
        store.log.append([entry.clone()], IOFlushed::noop()).await.expect("noted");
    }
    append(&mut store.log, vec![written[19].clone()]).await.expect("appended");
    assert!(rows() <= 2, "{} rows for 20 entries", rows());

    for kept in [15, 14, 3] {
        store.log.truncate_after(Some(log_id(1, kept))).await.expect("truncated");
        assert_eq!(found_on(disk.image()).await, written[..=kept as usize]);
    }
    append(&mut store.log, written[4..].to_vec()).await.expect("appended again");
    assert_eq!(found_on(disk.image()).await, written);

    // A purge that ends inside a row keeps the row, until its other entries are purged too.
    store.log.purge(log_id(1, 9)).await.expect("purged");
    assert_eq!(toy::read_all(&store.log).await.expect("read"), written[10..]);
    store.log.purge(log_id(1, 19)).await.expect("purged");
    until_true("the rows are removed", || rows() == 0).await;
}

#[tokio::test(start_paused = true)]
async fn a_log_that_holds_less_than_was_acknowledged_is_refused() {
    let (disk, mut store) = holding(entries(0..3, 10)).await;
    store.log.save_vote(&Vote::new(2, 1)).await.expect("saved");
    let row = disk.rows().into_iter().find(|row| row.1 == b"vote").expect("it is there");
    append(&mut store.log, vec![entry(2, 3, 10)]).await.expect("appended");
    store.log.save_vote(&Vote::new(3, 1)).await.expect("saved");
    store.close().await.expect("closed");

    let image = disk.image();
    image.damage(Table::Meta, b"vote", |value| *value = row.2);
    assert_contains(&refusal(image).await, &["has voted for candidate 1 in term 3", "new node id"]);
    let image = disk.image();
    let (table, key, _) = image.rows().into_iter().rfind(|row| row.0 == Table::Log).expect("rows");
    image.remove(table, &key).expect("removed");
    assert_contains(&refusal(image).await, &["has acknowledged entry 3 of term 2", "new node id"]);
    let image = disk.image();
    crate::store::entries::put(&image, &[entry(1, 4, 10)]).expect("written");
    assert_contains(&refusal(image).await, &["is older than the previous one"]);

    toy::open(disk.image()).await.expect("undamaged, it opens");
}

#[tokio::test(start_paused = true)]
async fn a_purge_does_not_wait_for_a_large_entry_and_survives_with_it() {
    let (disk, mut store) = holding(entries(0..5, 10)).await;
    let (mut machine, _) = toy::machine(&store);
    toy::apply(&mut machine, entries(0..5, 10)).await.expect("applied");
    machine.get_snapshot_builder().await.build_snapshot().await.expect("built");
    let latency = Duration::from_secs(1);
    disk.set_sync_latency(Some(latency..=latency));
    let (flushed, synced) = TypeConfig::oneshot();
    let large = entries(5..6, LARGE_BYTES);
    store.log.append(large.clone(), IOFlushed::signal(flushed)).await.expect("appended");
    let begun = Instant::now();
    store.log.purge(log_id(1, 4)).await.expect("purged");
    assert_eq!(begun.elapsed(), Duration::ZERO);
    assert_eq!(toy::read_all(&store.log).await.expect("read"), large);
    synced.await.expect("answered").expect("synced");
    let mut again = toy::open(disk.crash(Loss::Lost)).await.expect("opens");
    assert_eq!(toy::read_all(&again.log).await.expect("read"), large);
    let state = again.log.get_log_state().await.expect("read");
    assert_eq!(state.last_purged_log_id, Some(log_id(1, 4)));

    // A purge of entries that are not written yet must wait for them.
    let unwritten = [entry(1, 6, LARGE_BYTES), entry(1, 7, 10)];
    again.log.append(unwritten, IOFlushed::noop()).await.expect("appended");
    again.log.purge(log_id(1, 6)).await.expect("purged");
    assert_eq!(again.log.counters().appended_entries, 2);
}

#[tokio::test(start_paused = true)]
async fn an_append_waits_for_the_disk_only_when_very_much_is_unwritten() {
    let (disk, mut store) = toy::fresh().await;
    let latency = Duration::from_secs(1);
    disk.set_sync_latency(Some(latency..=latency));
    let begun = Instant::now();
    let command = Bytes::from(vec![0; 50 << 20]);
    for (index, waits) in [(0, false), (1, false), (2, true)] {
        let entry = toy::command_entry(1, index, command.clone());
        store.log.append([entry], IOFlushed::noop()).await.expect("appended");
        assert_eq!(begun.elapsed() >= latency, waits, "entry {index}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_snapshot_beyond_the_log_replaces_an_uncommitted_entry_of_a_later_term() {
    let (disk, mut store) = holding(vec![entry(1, 0, 10), entry(5, 1, 10)]).await;
    let (mut machine, _) = toy::machine(&store);
    toy::apply(&mut machine, [entry(4, 100, 10)]).await.expect("applied");
    machine.get_snapshot_builder().await.build_snapshot().await.expect("built");
    assert_eq!(found_on(disk.image()).await, [], "after a crash before the purge");
    store.log.purge(log_id(4, 100)).await.expect("purged");
    append(&mut store.log, vec![entry(4, 101, 10)]).await.expect("it follows the snapshot");
}
