//! The broker measures the used share of the disk as `df` does.
//!
//! This test has a program to itself. Until `df` has started, the child process holds every file lock of this one, and
//! another test that opens a data directory again would find it in use.

use std::process::Command;

use signpost_broker::store::{Store, StoreOptions};

#[test]
fn the_used_share_is_what_df_shows() {
    let directory = tempfile::tempdir().unwrap();
    let options = StoreOptions { segment_bytes: 128 * 1024, ..StoreOptions::of(1) };
    let (store, _) = Store::open(directory.path(), options).unwrap();
    let df = Command::new("df").arg("--output=pcent").arg(directory.path()).output().unwrap();
    let shown = String::from_utf8(df.stdout).unwrap();
    let percent: f64 = shown.lines().last().unwrap().trim().trim_end_matches('%').parse().unwrap();
    let difference = store.reader().stats().disk_used_ratio * 100.0 - percent;
    store.close();
    // `df` rounds up, and other processes may write meanwhile.
    assert!(difference.abs() <= 2.0, "{difference} beside {shown}");
}
