//! Snapshots: built beside applies, transferred, installed as a whole or not at all.

use std::fs::File;
use std::io::BufWriter;
use std::time::Duration;

use bytes::Bytes;
use openraft::storage::{RaftLogStorage, RaftSnapshotBuilder, RaftStateMachine, StorageHelper};
use signpost_testkit::wait::until_true;
use tempfile::NamedTempFile;

use super::script::reopen;
use super::toy::{self, append, apply, count_rows, entry};
use super::words::WordMachine;
use crate::codec;
use crate::disk::Table;
use crate::disk::simulated::{Loss, SimulatedDisk};
use crate::machine::Machine;
use crate::store::Store;
use crate::store::journal::{Journal, read_journal};
use crate::store::machine::MachineStore;
use crate::store::record::Meta;
use crate::store::snapshot::{CHUNK_BYTES_MAX, SnapshotHeader};
use crate::types::log_id;

/// A store whose tables hold 99 words of these many bytes each.
async fn filled(bytes: usize) -> (SimulatedDisk, Store, MachineStore) {
    let (disk, store) = toy::fresh().await;
    let (mut machine, _) = toy::machine(&store);
    let entries = (1..100).map(|index| entry(1, index, bytes));
    apply(&mut machine, entries).await.expect("applied");
    (disk, store, machine)
}

#[tokio::test(start_paused = true)]
async fn a_restart_finds_the_tables_without_any_peer() {
    let (disk, mut store) = toy::fresh().await;
    let (mut machine, published) = toy::machine(&store);
    let mut entries = vec![toy::membership_entry(1, 0)];
    entries.extend((1..300).map(|index| entry(1, index, 500)));
    append(&mut store.log, entries.clone()).await.expect("appended");
    store.log.save_committed(Some(log_id(1, 250))).await.expect("saved");
    apply(&mut machine, entries[..=200].to_vec()).await.expect("applied");
    let snapshot = machine.get_snapshot_builder().await.build_snapshot().await.expect("built");
    assert_eq!(snapshot.meta.last_log_id, Some(log_id(1, 200)));
    apply(&mut machine, entries[201..=250].to_vec()).await.expect("applied");
    store.log.purge(log_id(1, 150)).await.expect("purged");
    tokio::time::sleep(Duration::from_secs(1)).await;

    let store = toy::open(disk.crash(Loss::Lost)).await.expect("opens");
    let (mut machine, found) = toy::machine(&store);
    let mut log = store.log.clone();
    let state = StorageHelper::new(&mut log, &mut machine).with_id(1).get_initial_state().await;
    state.expect("openraft can start from it");
    assert_eq!(found.lock().applied, 250, "up to what was committed, and no further");
    assert_eq!(*found.lock(), *published.lock());
    let (_, membership) = machine.applied_state().await.expect("in memory");
    assert_eq!(membership.log_id(), &Some(log_id(1, 0)));
    assert_eq!(membership.membership().nodes().count(), 3);
}

#[tokio::test(start_paused = true)]
async fn applies_go_on_while_a_snapshot_is_built_and_do_not_leak_into_it() {
    let (_, _store, mut machine) = filled(50_000).await;
    let frozen = machine.machine.digest();
    let mut builder = machine.get_snapshot_builder().await;
    let building = tokio::spawn(async move { builder.build_snapshot().await });
    let mut index = 100;
    while !building.is_finished() {
        apply(&mut machine, [entry(2, index, 10)]).await.expect("applied");
        index += 1;
        tokio::task::yield_now().await;
    }
    assert!(index > 120, "only {} applies while it was built", index - 100);
    let built = building.await.expect("no panic").expect("built");
    assert_eq!(built.meta.last_log_id, Some(log_id(1, 99)));
    assert_eq!(built.snapshot.header.tables_digest, frozen);
    assert!(built.snapshot.header.chunks > 100);

    let (_, other) = toy::fresh().await;
    let (mut follower, _) = toy::machine(&other);
    follower.install_snapshot(&built.meta, built.snapshot).await.expect("installed");
    assert_eq!(follower.machine.digest(), frozen);
}

#[tokio::test(start_paused = true)]
async fn a_replica_that_stops_while_a_snapshot_becomes_current_opens_again() {
    let (disk, store, mut machine) = filled(5_000).await;
    let tables = machine.machine.digest();
    let latency = Duration::from_millis(100);
    disk.set_sync_latency(Some(latency..=latency));
    let mut builder = machine.get_snapshot_builder().await;
    let building = tokio::spawn(async move { builder.build_snapshot().await });
    let pointed = || disk.rows().iter().any(|(_, key, _)| key == Meta::Snapshot.key());
    until_true("the pointer is written", pointed).await;
    building.abort();
    assert!(building.await.is_err(), "given up before it was durable");
    tokio::time::sleep(Duration::from_secs(1)).await;
    store.close().await.expect("closed");

    let (_, found) = reopen(disk.crash(Loss::Lost)).await.expect("its chunks are there");
    assert_eq!(found.snapshot, Some((log_id(1, 99), tables)), "its pointer is durable");
}

#[tokio::test(start_paused = true)]
async fn a_snapshot_travels_as_header_and_chunks() {
    let (_, store, mut machine) = filled(5_000).await;
    let built = machine.get_snapshot_builder().await.build_snapshot().await.expect("built");
    let sent = store.snapshots.current().expect("it is the current one").snapshot;
    let header: SnapshotHeader =
        codec::decode(&codec::encode(&sent.header).expect("small")).expect("the same");

    let (disk, other) = toy::fresh().await;
    let receive = async |chunks: &[Vec<u8>]| {
        let mut writer = other.snapshots.begin();
        chunks.iter().for_each(|chunk| writer.put(chunk).expect("written"));
        writer.finish_received(header).await
    };
    let chunks = Vec::from_iter((0..header.chunks).map(|number| sent.chunk(number).expect("read")));
    let received = receive(&chunks).await.expect("it is what was announced");
    let (mut follower, published) = toy::machine(&other);
    follower.install_snapshot(&built.meta, received).await.expect("installed");
    assert_eq!(published.lock().applied, 99);
    assert_eq!(follower.machine.digest(), machine.machine.digest());

    let mut changed = chunks.clone();
    changed[3][77] ^= 1;
    assert!(receive(&chunks[..chunks.len() - 1]).await.is_err(), "less than was announced");
    assert!(receive(&changed).await.is_err(), "other bytes");
    assert!(receive(&[chunks, vec![vec![0]]].concat()).await.is_err(), "more");
    let mut writer = other.snapshots.begin();
    assert!(writer.put(&[]).is_err(), "an empty chunk");
    assert!(writer.put(&vec![0; CHUNK_BYTES_MAX + 1]).is_err(), "a large chunk");
    drop(writer);
    let rows = header.chunks as usize;
    until_true("what was not finished leaves nothing", || count_rows(&disk, Table::Chunk) == rows)
        .await;
}

#[tokio::test(start_paused = true)]
async fn an_old_snapshot_stays_for_its_readers_and_goes_with_the_last() {
    let (disk, store, mut machine) = filled(5_000).await;
    machine.get_snapshot_builder().await.build_snapshot().await.expect("built");
    let read = store.snapshots.current().expect("it is the current one").snapshot;
    let chunks = read.header.chunks as usize;
    apply(&mut machine, [entry(1, 100, 10)]).await.expect("applied");
    machine.get_snapshot_builder().await.build_snapshot().await.expect("built");
    assert_eq!(store.snapshots.last_log_id(), Some(log_id(1, 100)));
    tokio::time::sleep(Duration::from_secs(1)).await;
    for number in 0..read.header.chunks {
        read.chunk(number).expect("still there");
    }
    assert_eq!(count_rows(&disk, Table::Chunk), 2 * chunks);
    // A crash now leaves the old snapshot and an unfinished one on the disk.
    let mut unfinished = store.snapshots.begin();
    unfinished.put(b"chunk").expect("written");
    let crashed = disk.image();
    drop((read, unfinished, machine));
    for (store, disk) in [(store, disk), (toy::open(crashed.clone()).await.unwrap(), crashed)] {
        until_true("the others are removed", || count_rows(&disk, Table::Chunk) == chunks).await;
        drop(store);
        tokio::time::sleep(Duration::from_secs(1)).await;
        assert_eq!(count_rows(&disk, Table::Chunk), chunks, "closing removes nothing");
    }
}

#[tokio::test(start_paused = true)]
async fn a_damaged_snapshot_is_refused_and_nothing_of_it_is_seen() {
    let (disk, store, mut machine) = filled(5_000).await;
    machine.get_snapshot_builder().await.build_snapshot().await.expect("built");
    let rows = disk.rows();
    let (table, key, _) = rows.iter().rfind(|(t, ..)| *t == Table::Chunk).expect("chunks");
    disk.damage(*table, key, |value| value[100] ^= 4);
    let error = toy::refusal(disk.image()).await;
    assert!(error.contains("of snapshot 1 on this disk is damaged"), "{error}");

    // This store was opened before the damage.
    let (mut machine, published) = toy::machine(&store);
    let mut log = store.log.clone();
    let started = StorageHelper::new(&mut log, &mut machine).with_id(1).get_initial_state().await;
    let error = started.expect_err("it is damaged").to_string();
    assert!(error.contains("of snapshot 1 on this disk is damaged"), "{error}");
    assert_eq!(*published.lock(), Default::default(), "nothing was published");
}

#[tokio::test(start_paused = true)]
async fn a_snapshot_that_gives_other_tables_than_it_was_made_of_is_refused() {
    let (_, store, mut machine) = filled(10).await;
    let mut built = machine.get_snapshot_builder().await.build_snapshot().await.expect("built");
    built.snapshot.header.tables_digest ^= 1;
    let (mut follower, published) = toy::machine(&toy::fresh().await.1);
    let no_words = store.snapshots.build(std::iter::once(vec![0]), follower.machine.digest()).await;
    follower.install_snapshot(&built.meta, no_words.unwrap()).await.expect_err("it has no words");
    let mut other_stream = built.snapshot.clone();
    other_stream.header.stream_digest ^= 1;
    other_stream.read(|_| ()).expect_err("it is verified, also if no section is read");
    let error = follower.install_snapshot(&built.meta, built.snapshot).await.unwrap_err();
    assert!(error.to_string().contains("its tables have digest"), "{error}");
    assert_eq!(*published.lock(), Default::default(), "nothing was published");
}

#[tokio::test(start_paused = true)]
async fn sections_of_every_size_survive_the_cutting() {
    let mut sizes: Vec<usize> = (0..40).collect();
    for around in [CHUNK_BYTES_MAX, 2 * CHUNK_BYTES_MAX] {
        sizes.extend(around - 9..around + 9);
    }
    sizes.extend([0, 0, 1_000_000, 0]);
    let (_, store) = toy::fresh().await;
    let sections: Vec<Vec<u8>> =
        sizes.iter().map(|bytes| (0..*bytes).map(|at| (at * 7) as u8).collect()).collect();
    let data = store.snapshots.build(sections.clone().into_iter(), 0).await.expect("built");
    assert!(data.read(|read| sections.into_iter().eq(read)).expect("all of it"));
    let too_large = std::iter::once(vec![0; 65 << 20]);
    assert!(store.snapshots.build(too_large, 0).await.is_err());
}

#[tokio::test(start_paused = true)]
async fn an_unknown_command_stops_the_machine() {
    let (_, store) = toy::fresh().await;
    let (mut machine, published) = toy::machine(&store);
    apply(&mut machine, [entry(1, 1, 10)]).await.expect("applied");
    let unknown = toy::command_entry(1, 2, Bytes::from_static(b"of a later version"));
    let error = apply(&mut machine, [unknown, entry(1, 3, 10)]).await.expect_err("unknown");
    assert!(error.to_string().contains("diverge"), "{error}");
    assert_eq!(published.lock().applied, 1);
}

#[tokio::test(start_paused = true)]
async fn tables_never_go_back() {
    let (_, store, mut machine) = filled(10).await;
    assert!(apply(&mut machine, [entry(1, 99, 10)]).await.is_err(), "applied twice");
    let mut slow = machine.get_snapshot_builder().await;
    apply(&mut machine, [entry(1, 100, 10)]).await.expect("applied");
    machine.get_snapshot_builder().await.build_snapshot().await.expect("built");
    let old = slow.build_snapshot().await.expect("built");
    assert_eq!(store.snapshots.last_log_id(), Some(log_id(1, 100)), "the newer one stays");
    assert!(machine.install_snapshot(&old.meta, old.snapshot).await.is_err(), "an older snapshot");
}

/// An empty machine that writes to this journal.
async fn machine_with(journal: Journal) -> MachineStore {
    let (_, store) = toy::fresh().await;
    MachineStore::new(WordMachine::default(), store.snapshots, Some(journal))
}

#[tokio::test(start_paused = true)]
async fn a_journal_can_be_replayed() {
    let file = NamedTempFile::new().expect("a temporary file");
    let mut machine = machine_with(Journal::append_to(file.path()).expect("opened")).await;
    let entries = [toy::membership_entry(1, 0), entry(1, 1, 10), entry(1, 2, 20)];
    apply(&mut machine, entries).await.expect("applied");
    let records = read_journal(file.path()).expect("read");
    assert_eq!(records.len(), 2, "commands only");
    let mut replay = WordMachine::default();
    for record in records {
        let command = codec::decode(&record.command).expect("a command");
        let outcome = replay.apply(record.index, command);
        assert_eq!(codec::decode::<u64>(&record.outcome).expect("an outcome"), outcome);
        assert_eq!(record.digest, replay.digest());
    }
}

#[tokio::test(start_paused = true)]
async fn a_machine_goes_on_when_its_journal_cannot_be_written() {
    let file = NamedTempFile::new().expect("a temporary file");
    // Without a buffer the first record fails. With one, only the flush does.
    for buffer_bytes in [0, 4096] {
        let read_only = File::open(file.path()).expect("opened");
        let journal = Journal { file: BufWriter::with_capacity(buffer_bytes, read_only) };
        let mut machine = machine_with(journal).await;
        apply(&mut machine, (1..4).map(|index| entry(1, index, 10))).await.expect("applied");
        assert!(
            machine.journal.is_none(),
            "the journal is kept with a buffer of {buffer_bytes} bytes"
        );
        apply(&mut machine, [entry(1, 4, 10)]).await.expect("applied without a journal");
        assert_eq!(machine.applied_state().await.expect("a state").0, Some(log_id(1, 4)));
    }
}
