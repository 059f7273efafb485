use signpost_api::PENDING_TOPICS;

use super::*;
use crate::fake_log::{put_kv, registration};
use crate::routes::command::RouteCommand;

fn backup_after(more: impl IntoIterator<Item = RouteCommand>) -> Backup {
    let register = RouteCommand::Register(registration("broker-a", 1, &["orders"]));
    let mut tables = RouteTables::new();
    for (index, command) in (1..).zip([register, put_kv("n", "k", "v")].into_iter().chain(more)) {
        tables.apply(index, command);
    }
    let (cluster, cluster_name) = (Uuid::from_u128(7), "test".to_owned());
    let origin = Origin { cluster, cluster_name, replica: 2, index: 9, source: Source::Local };
    Backup::new(origin, tables)
}

fn bytes_of(backup: &Backup) -> Vec<u8> {
    backup.encode().flatten().collect()
}

#[test]
fn header_and_tables_come_back_with_the_version_of_their_cluster() {
    for version in [1, SUPPORTED_VERSION] {
        let saved = backup_after([RouteCommand::SetClusterVersion(version)]);
        let read = Backup::read(&bytes_of(&saved)[..]).expect("a good file");
        assert_eq!((&read.header, read.tables.digest()), (&saved.header, saved.tables.digest()));
        assert_eq!(read.tables.cluster_version(), version);
    }
}

#[test]
fn every_flipped_byte_every_truncation_and_an_appended_byte_are_refused() {
    let good = bytes_of(&backup_after([]));
    for at in 0..good.len() {
        for flip in [0x01, 0x80, 0xFF] {
            let mut damaged = good.clone();
            damaged[at] ^= flip;
            let error = Backup::read(&damaged[..]).expect_err("a flipped byte");
            assert!(error.to_string().contains("damaged"), "byte {at}: {error}");
            // Byte 23 makes the first length huge. No memory is reserved for it.
            assert!((at, flip) != (23, 0x80) || matches!(error, BackupError::Damaged { .. }));
            assert_eq!(matches!(error, BackupError::NoBackup), at < 16, "byte {at}: {error}");
        }
        let error = Backup::read(&good[..at]).expect_err("a truncation");
        std::assert_matches!(
            error,
            BackupError::Truncated | BackupError::NoBackup,
            "{at}: {error}"
        );
    }
    let longer = [&good[..], &[0]].concat();
    std::assert_matches!(Backup::read(&longer[..]), Err(BackupError::TooLong { .. }));
}

#[test]
fn whole_frames_cannot_be_left_out_or_exchanged() {
    let large = "x".repeat(40_000);
    let backup = backup_after(["a", "b", "c"].map(|key| put_kv("n", key, &large)));
    let frames: Vec<Vec<u8>> = backup.encode().collect();
    assert!(frames.len() >= 5, "header, three sections and the end");
    for at in 1..frames.len() {
        let (mut fewer, mut exchanged) = (frames.clone(), frames.clone());
        fewer.remove(at);
        exchanged.swap(at - 1, at);
        assert!(Backup::read(&fewer.concat()[..]).is_err(), "without frame {at}");
        assert!(Backup::read(&exchanged.concat()[..]).is_err(), "frame {at} too early");
    }
}

#[test]
fn a_later_version_of_the_cluster_is_refused_whatever_the_header_says() {
    let mut later = backup_after([RouteCommand::SetClusterVersion(SUPPORTED_VERSION)]);
    later.header.cluster_version += 1;
    std::assert_matches!(Backup::read(&bytes_of(&later)[..]), Err(BackupError::ClusterVersion(_)));
    later.header.cluster_version = 1;
    std::assert_matches!(Backup::read(&bytes_of(&later)[..]), Err(BackupError::Content(_)));
}

#[test]
fn pending_changes_of_topics_are_forgotten_and_the_tables_stay_whole() {
    let mut backup = backup_after([put_kv(PENDING_TOPICS, "gone", r#"{"b":{"delete":3}}"#)]);
    assert_eq!(backup.tables.users_kv().collect::<Vec<_>>(), [("n", "k", "v")]);
    assert_eq!(backup.tables.forget_pending_topics(), ["gone"]);
    let read = Backup::read(&bytes_of(&backup)[..]).expect("the digest fits");
    assert!(read.tables.kv(PENDING_TOPICS, "gone").is_none() && read.tables.kv("n", "k").is_some());
}
