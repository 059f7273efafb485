//! Asynchronous flush: a message is acknowledged before it is synced, and is synced soon. A power cut loses only
//! the end of the log.

use signpost_testkit::wait::until_true;

use super::super::flush::{FatalError, SyncProgress};
use super::*;

const fn options(interval: Duration) -> StoreOptions {
    StoreOptions { flush: Flush::Async { interval }, segment_bytes: 1 << 16, ..OPTIONS }
}

/// Syncs only for checkpoints.
const NEVER: StoreOptions = options(Duration::from_hours(1));

#[tokio::test]
async fn appends_do_not_wait_for_a_sync_which_comes_soon() {
    let (disk, store) = filled(options(Duration::from_millis(20)), 0).await;
    let before = disk.state().syncs;
    send(&store, 0..200).await;
    let syncs = disk.state().syncs - before;
    assert!(syncs < 100, "{syncs} syncs for 200 appends");
    until_true("synced", || store.reader().stats().unsynced_bytes == 0).await;
    let cut = disk.copy();
    cut.power_cut(|| false);
    assert_eq!(kept(&cut).len(), 200);
}

#[tokio::test]
async fn a_power_cut_takes_an_end_of_the_log_and_a_start_goes_on_from_there() {
    for seed in 0..60_u64 {
        let (disk, store) = filled(NEVER, 20).await;
        // A checkpoint syncs the log before it says how far it reaches.
        store.checkpoint().unwrap();
        send(&store, 20..60).await;
        assert!(store.reader().stats().unsynced_bytes > 0);
        let disk = disk.copy();
        disk.power_cut(coin(seed));
        // Later batches may be whole where an earlier one is torn: that is no damage here.
        let (store, _) = open(&disk, NEVER);
        let numbers = kept(&disk);
        assert_eq!(numbers, (0..numbers.len() as u32).collect::<Vec<_>>(), "seed {seed}");
        assert!(numbers.len() >= 20, "seed {seed}");
        send(&store, 100..110).await;
        store.close();
        assert_eq!(kept(&disk).len(), numbers.len() + 10, "seed {seed}");
    }
}

#[tokio::test]
async fn a_deletion_survives_a_power_cut_at_once() {
    let (disk, store) = filled(NEVER, 20).await;
    store.checkpoint().unwrap();
    store.delete_topic("Topic0").unwrap().await.unwrap();
    let disk = disk.copy();
    disk.power_cut(|| false);
    let (store, _) = open(&disk, NEVER);
    assert_eq!(store.reader().bounds("Topic0", 0).unwrap().max_offset, 0);
}

#[tokio::test]
async fn what_was_synced_and_is_broken_is_damage() {
    let (disk, store) = filled(NEVER, 5).await;
    store.checkpoint().unwrap();
    let at = send(&store, 5..6).await[0].physical_offset;
    store.checkpoint().unwrap();
    send(&store, 6..9).await;
    let disk = disk.copy();
    disk.wipe("checkpoint");
    overwrite(&disk, 0, at.unsigned_abs() + 20, &[1]);
    refused_as_damaged(&disk, NEVER);
}

#[tokio::test]
async fn a_failed_sync_ends_the_store() {
    let (disk, store) = filled(options(Duration::from_millis(5)), 0).await;
    disk.state().sync_fails = true;
    send(&store, 0..1).await;
    let mut failure = store.failure();
    let failed = failure.wait_for(Option::is_some);
    tokio::time::timeout(Duration::from_secs(10), failed).await.unwrap().unwrap();
    let error = append(&store, 1).await.unwrap_err();
    std::assert_matches!(error, StoreError::Failed(_), "{error}");
}

#[tokio::test]
async fn a_failed_sync_of_a_queue_ends_the_store_although_the_disk_is_only_full() {
    let (disk, store) = filled(OPTIONS, 5).await;
    disk.state().sync_fails = true;
    store.checkpoint().unwrap_err();
    disk.state().sync_fails = false;
    std::assert_matches!(store.checkpoint(), Err(StoreError::Failed(_)));
}

#[test]
fn a_sync_counts_neither_across_a_cut_of_the_log_nor_after_a_failed_one() {
    let disk = SimDisk::default();
    let file = disk.create("commitlog", 0, Space::Sparse(100)).unwrap();
    let log = SyncProgress::new(file.clone(), 0, FatalError::default());
    log.wrote(100);
    std::thread::scope(|threads| {
        let _stalled = disk.state();
        // The pauses give each thread time to begin. If one is late, the test passes anyway.
        threads.spawn(|| log.sync().unwrap());
        std::thread::sleep(Duration::from_millis(50));
        threads.spawn(|| log.continue_in(file, 40));
        std::thread::sleep(Duration::from_millis(50));
    });
    log.wrote(60);
    for sync_fails in [true, false] {
        disk.state().sync_fails = sync_fails;
        assert_eq!((log.sync().is_ok(), log.synced()), (false, 40));
    }
}
