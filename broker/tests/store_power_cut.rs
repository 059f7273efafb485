//! Power cuts of the real disk: what was acknowledged before the cut is there after it, and queues and
//! index are as a rebuild gives them. How the cuts are made: `signpost_testkit::power_cut`.
#![cfg(target_os = "linux")]
#![allow(clippy::print_stdout)]

use std::fs;
use std::path::Path;
use std::time::Duration;

use signpost_broker::store::flush::Flush;
use signpost_broker::store::{Store, StoreOptions, bare_message, read_all};
use signpost_remoting::message::StoredMessage;
use signpost_testkit::needs::{self, Need};
use signpost_testkit::power_cut::{Watched, failures};

const CUTS: u64 = 24;
const ACKNOWLEDGEMENTS: u64 = 60;
const MESSAGES_EACH: u64 = 3;

/// With the value `async`, the log is synced only for checkpoints, although its messages are acknowledged.
const FLUSH: &str = "SIGNPOST_BROKER_POWER_CUT_FLUSH";

fn options() -> StoreOptions {
    StoreOptions {
        segment_bytes: 16 * 1024,
        checkpoint_every: Duration::from_hours(1),
        write_out_at: 20,
        queue_file_entries: 16,
        index_entries: 64,
        ..StoreOptions::of(77)
    }
}

/// A message whose whole content follows from its number.
fn message(number: u64) -> StoredMessage {
    let body = vec![number as u8; (number as usize * 131) % 900];
    StoredMessage {
        queue_id: (number % 2) as i32,
        flag: number as i32,
        born_timestamp_ms: number as i64,
        properties: format!("KEYS\u{1}k{number}\u{2}"),
        ..bare_message(&format!("Topic{}", number % 2), body.into())
    }
}

/// The process whose system calls are recorded. It opens the store twice, so that the recording includes a recovery.
#[tokio::test]
#[ignore = "no test of its own: the entry point of the process that the tests below start under strace"]
async fn child() {
    let mut watched = Watched::here();
    let flush = match std::env::var(FLUSH).as_deref() {
        Ok("async") => Flush::Async { interval: Duration::from_hours(1) },
        _ => Flush::Sync,
    };
    let options = StoreOptions { flush, ..options() };
    for half in 0..2 {
        let (store, _) = Store::open(&watched.data_dir(), options).expect("it opens");
        for number in half * ACKNOWLEDGEMENTS / 2..(half + 1) * ACKNOWLEDGEMENTS / 2 {
            let first = number * MESSAGES_EACH;
            let messages = (first..first + MESSAGES_EACH).map(message).collect();
            store.append(messages).expect("taken").await.expect("stored");
            watched.acknowledge();
            if number % 7 == 6 {
                store.checkpoint().expect("durable");
            }
        }
        store.close();
    }
}

/// Opens an image and says what is wrong with it, if anything.
fn check(image: &Path, acknowledgements: u64) -> Result<(), Box<dyn std::error::Error>> {
    let has_checkpoint = fs::metadata(image.join("checkpoint")).is_ok_and(|file| file.len() > 0);
    let (store, recovery) = Store::open(image, options())?;
    if has_checkpoint && recovery.rebuilt {
        return Err("queues and index are not what the checkpoint says".into());
    }
    let found = store.reader().contents()?;
    store.close();
    let stored = read_all(image, options().log_id)?;
    for number in 0..acknowledgements * MESSAGES_EACH {
        let read = stored.get(number as usize).ok_or(format!("message {number} is lost"))?;
        let StoredMessage { queue_offset, physical_offset, store_timestamp_ms, .. } = *read;
        let whole =
            StoredMessage { queue_offset, physical_offset, store_timestamp_ms, ..message(number) };
        if *read != whole {
            return Err(format!("message {number} is not whole").into());
        }
    }
    for name in ["consumequeue", "index"] {
        let _ = fs::remove_dir_all(image.join(name));
    }
    let _ = fs::remove_file(image.join("checkpoint"));
    let (rebuilt, _) = Store::open(image, options())?;
    let is_equal = rebuilt.reader().contents()? == found;
    rebuilt.close();
    if is_equal { Ok(()) } else { Err("queues and index are not what a rebuild gives".into()) }
}

/// Cuts the power at points all over the recording, and returns what was wrong afterwards.
fn cuts(flush: &str) -> Vec<String> {
    let acknowledgements = (0..CUTS).map(|cut| 1 + cut * (ACKNOWLEDGEMENTS - 2) / CUTS);
    let judge = |image: &Path, count| check(image, count).map_err(|wrong| wrong.to_string());
    failures((FLUSH, flush), acknowledgements, judge)
}

#[test]
fn what_was_acknowledged_survives_power_cuts_and_queues_are_what_a_rebuild_gives() {
    if needs::skipped(&[Need::Minutes, Need::Strace]) {
        return;
    }
    let wrong = cuts("sync");
    assert!(wrong.is_empty(), "{} of {CUTS} cuts: {wrong:#?}", wrong.len());
}

/// Shows that the test above would notice.
#[test]
fn without_fdatasync_of_the_log_the_cuts_find_loss() {
    if needs::skipped(&[Need::Minutes, Need::Strace]) {
        return;
    }
    let wrong = cuts("async");
    println!("{} of {CUTS} cuts: {wrong:#?}", wrong.len());
    assert!(!wrong.is_empty());
}
