//! Queues and index in files: bounded memory and open files, a start from the checkpoint, a rebuild
//! where the files are not what it says.

use super::super::files::OpenFiles;
use super::*;

const SMALL: StoreOptions =
    StoreOptions { write_out_at: usize::MAX, unwritten_max: 20, ..SMALL_FILES };

#[tokio::test]
async fn a_start_replays_from_the_checkpoint_only() {
    let (disk, store) = filled(SMALL, 100).await;
    store.checkpoint().unwrap();
    let at = store.reader().stats().log_end;
    send(&store, 100..107).await;
    let expected = store.reader().contents().unwrap();
    let disk = disk.copy(); // As a crash leaves it.

    let (store, recovery) = open(&disk, SMALL);
    assert_eq!((recovery.rebuilt, recovery.replayed_from), (false, at));
    assert_eq!(store.reader().contents().unwrap(), expected);
    assert_eq!(rebuilt(&disk, SMALL), expected);
    assert_eq!(recovery.messages, 107);
}

#[tokio::test]
async fn steady_load_does_not_put_checkpoints_off() {
    // Every few messages give the checkpointer a task, so it is never idle for the whole interval.
    let options = StoreOptions { checkpoint_every: Duration::from_millis(300), ..SMALL };
    let (disk, store) = filled(options, 0).await;
    let began = std::time::Instant::now();
    while disk.read("checkpoint").unwrap().is_none_or(|bytes| bytes.is_empty()) {
        assert!(began.elapsed() < Duration::from_secs(20), "no checkpoint was written");
        send(&store, 0..5).await;
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}

#[tokio::test]
async fn what_is_in_memory_only_is_bounded() {
    let (disk, store) = filled(SMALL, 0).await;
    let batch: Vec<_> = (0..5).map(message).collect();
    for _ in 0..40 {
        store.append(batch.clone()).unwrap().await.unwrap();
        let unwritten = store.reader.0.derived.queues.read().unwritten;
        assert!(unwritten <= SMALL.unwritten_max, "{unwritten}");
    }
    // The bound also holds for appends that share a batch. It doubles, because each message also has a key.
    let together: Vec<_> =
        (0..400).map(|number| store.append(vec![message(number)]).unwrap()).collect();
    for one in together {
        one.await.unwrap();
        let unwritten = store.reader.0.derived.queues.read().unwritten;
        assert!(unwritten <= 2 * SMALL.unwritten_max, "{unwritten}");
    }
    assert!(disk.files("consumequeue").len() > 6, "several files a queue");
    assert!(disk.files("index").len() > 3);
}

#[test]
fn open_files_are_bounded() {
    let disk = SimDisk::default();
    for start in 0..1000 {
        disk.create("d", start, Space::Sparse(1)).unwrap();
    }
    let files = OpenFiles::new(Arc::new(disk));
    for start in 0..1000 {
        files.get("d", start).unwrap();
        files.get("d", 0).unwrap();
    }
    assert_eq!(files.open_count(), 256);
    files.remove("d", 0).unwrap();
    assert!(files.get("d", 0).is_err());
    assert_eq!(files.open_count(), 255);
    files.remove_all("d").unwrap();
    assert_eq!(files.open_count(), 0);
}

#[tokio::test]
async fn files_that_are_not_what_the_checkpoint_says_are_rebuilt() {
    let (whole, store) = filled(SMALL, 100).await;
    let expected = store.reader().contents().unwrap();
    store.close();
    let wrong = |what: &str, spoil: &dyn Fn(&SimDisk)| {
        let disk = whole.copy();
        spoil(&disk);
        for (is_rebuilt, turn) in [(true, "first"), (false, "second")] {
            let (store, recovery) = open(&disk, SMALL);
            assert_eq!(recovery.rebuilt, is_rebuilt, "{what}, {turn} start");
            assert_eq!(store.reader().contents().unwrap(), expected, "{what}, {turn} start");
            store.close();
        }
    };
    wrong("no checkpoint", &|disk| disk.wipe("checkpoint"));
    wrong("a broken checkpoint", &|disk| disk.replace("checkpoint", b"something").unwrap());
    wrong("no index", &|disk| disk.wipe("index"));
    wrong("no queues", &|disk| disk.wipe("consumequeue"));
    wrong("one queue file is gone", &|disk| {
        let (directory, start) = disk.files("consumequeue").pop().unwrap();
        disk.remove(&directory, start).unwrap();
    });
    wrong("a queue's second file is gone", &|disk| {
        let files = disk.list("consumequeue/Topic0/0").unwrap();
        assert!(files.len() > 2, "{files:?}");
        disk.remove("consumequeue/Topic0/0", files[1].0).unwrap();
    });
    wrong("a queue's first file is cut", &|disk| {
        disk.open("consumequeue/Topic0/0", 0).unwrap().clear(20, 20).unwrap();
    });
    let (queue, last_index) = ("consumequeue/Topic0/0", whole.files("index").pop().unwrap().1);
    for (what, directory, start, at, bytes) in [
        ("a queue's first entry", queue, 0, 0, &[9; 20][..]),
        ("a queue's first entry is zeroed", queue, 0, 0, &[0; 20]),
        ("a queue's last entry", queue, 16 * 20, 0, &[0; 20]),
        ("the first offset of a full index file", "index", 0, 16, &[9]),
        ("the slots of a full index file", "index", 0, 32, &[9]),
        ("the count of a full index file", "index", 0, 36, &[9]),
        ("an entry of the last index file", "index", last_index, 40 + 8 * 4 + 20, &[9; 20]),
    ] {
        wrong(what, &|disk| disk.open(directory, start).unwrap().write_all_at(bytes, at).unwrap());
    }
}

#[tokio::test]
async fn a_log_that_lacks_what_the_checkpoint_covers_is_damaged_whatever_else_is_missing() {
    let (whole, store) = filled(SMALL, 60).await;
    store.close();
    let segments: Vec<_> = whole.files("commitlog").into_iter().map(|(_, start)| start).collect();
    for missing in [&segments[..1], &segments[segments.len() - 1..], &segments] {
        for others in [&[][..], &["index"], &["consumequeue", "index"]] {
            let disk = whole.copy();
            missing.iter().for_each(|start| disk.remove("commitlog", *start).unwrap());
            others.iter().for_each(|name| disk.wipe(name));
            refused_as_damaged(&disk, SMALL);
            assert_eq!(disk.read("checkpoint").unwrap(), whole.read("checkpoint").unwrap());
        }
    }
}

#[tokio::test]
async fn stray_files_and_links_do_not_prevent_a_rebuild() {
    let directory = tempfile::tempdir().unwrap();
    let path = |name| directory.path().join(name);
    for name in ["consumequeue/Gone/0/0.bak", "consumequeue/lost+found", "elsewhere"] {
        std::fs::create_dir_all(path(name)).unwrap();
    }
    std::os::unix::fs::symlink(path("elsewhere"), path("index")).unwrap();
    std::os::unix::fs::symlink(path("missing"), path("index/00000000000000000000")).unwrap();
    let (store, recovery) = Store::open(directory.path(), SMALL).unwrap();
    assert!(recovery.rebuilt && path("consumequeue/lost+found").exists());
    send(&store, 0..30).await;
    store.checkpoint().unwrap();
}

#[tokio::test]
async fn a_segment_that_was_moved_and_linked_keeps_its_messages() {
    let directory = tempfile::tempdir().unwrap();
    let (store, _) = Store::open(directory.path(), SMALL).unwrap();
    send(&store, 0..30).await;
    store.close();
    for segment in directory.path().join("commitlog").read_dir().unwrap().collect::<Vec<_>>() {
        let segment = segment.unwrap();
        let moved = directory.path().join(segment.file_name());
        std::fs::rename(segment.path(), &moved).unwrap();
        std::os::unix::fs::symlink(moved, segment.path()).unwrap();
    }
    std::fs::remove_file(directory.path().join("checkpoint")).unwrap();
    assert_eq!(Store::open(directory.path(), SMALL).unwrap().1.messages, 30);
}

#[test]
fn an_error_of_the_disk_names_the_file() {
    let directory = tempfile::tempdir().unwrap();
    std::fs::create_dir(directory.path().join("checkpoint")).unwrap();
    let error = Store::open(directory.path(), SMALL).map(drop).unwrap_err();
    assert_contains(&error.to_string(), &["/checkpoint"]);
}

#[tokio::test]
async fn a_damaged_entry_is_passed_over_and_never_another_message() {
    let (disk, store) = filled(SMALL, 60).await;
    store.checkpoint().unwrap();
    let file = disk.open("consumequeue/Topic0/0", 0).unwrap();
    let limits = Limits { messages: 10, bytes: 1 << 20 };
    let read = |from| read_queue(&store.reader(), from, limits);
    let all = read(0).records;
    let mut third = [0; 20];
    file.read_at(&mut third, 40).unwrap();
    // The queue's second entry becomes a copy of the third, or points nowhere.
    for entry in [third, [0xFF; 20], [0; 20]] {
        file.write_all_at(&entry, 20).unwrap();
        let (mut found, mut next) = (Vec::new(), 0);
        while next < 10 {
            let batch = read(next);
            assert!(batch.next_offset > next && batch.status != Status::NoneYet);
            next = batch.next_offset;
            found.extend(batch.records);
        }
        assert_eq!(found, [&all[..1], &all[2..]].concat());
    }
}

/// The log is damaged before the last checkpoint. Following the error's advice must not make it worse.
#[tokio::test]
async fn a_checkpoint_that_was_renamed_in_vain_can_be_renamed_back() {
    let (disk, store) = filled(SMALL, 60).await;
    let expected = store.reader().contents().unwrap();
    store.close();
    overwrite(&disk, 0, 100, b"?");
    let checkpoint = disk.read("checkpoint").unwrap().unwrap();
    disk.wipe("checkpoint");
    refused_as_damaged(&disk, SMALL);
    let without_queues = disk.copy();
    without_queues.wipe("consumequeue");
    refused_as_damaged(&without_queues, SMALL);
    assert_eq!(without_queues.files("index"), disk.files("index"));
    disk.replace("checkpoint", &checkpoint).unwrap();
    let (store, recovery) = open(&disk, SMALL);
    assert!(!recovery.rebuilt);
    assert_eq!(store.reader().contents().unwrap(), expected);
}

#[tokio::test]
async fn a_disk_without_room_for_queues_refuses_and_goes_on_when_there_is_some() {
    let (disk, store) = filled(SMALL, 3).await;
    // The log's space is allocated already, but there is none for the files of queues.
    disk.state().full_for = Some("consumequeue");
    let mut refused = 0;
    for number in 3..60 {
        if let Err(error) = append(&store, number).await {
            std::assert_matches!(error, StoreError::Full(_), "{error}");
            refused += 1;
        }
    }
    assert!(refused > 20, "{refused}");
    assert!(store.reader.0.derived.queues.read().unwritten <= SMALL.unwritten_max);
    disk.state().full_for = None;
    send(&store, 60..80).await;
    let found = store.reader().contents().unwrap();
    let entries: usize = found.queues.values().map(|(_, bytes)| bytes.len() / 20).sum();
    assert_eq!(entries, 80 - refused);
    assert_eq!(rebuilt(&disk, SMALL), found);
}
