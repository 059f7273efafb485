//! No input makes a decoder panic, or take more memory than four times its bytes. For a compressed input the inflated
//! bytes count. The largest bodies that stock brokers, clients and name servers send are read within the same bound.
//!
//! | file | holds |
//! | --- | --- |
//! | [`decoders`] | the decoders of this crate, each with an input that it takes |
//! | [`inputs`] | bad inputs made of good ones, and generated ones |
//! | [`dense`] | inputs of few bytes that would take much more memory once they are read |
//! | [`large`] | the largest and the densest that stock peers send |
//!
//! ```text
//! cargo test -p signpost-remoting --test hostile -- --nocapture     the counts of each decoder
//! cargo long-tests nothing_panics_and_nothing_swells                with the dense inputs
//! SIGNPOST_SEED=7 cargo test -p signpost-remoting --test hostile    other inputs
//! ```
//!
//! One test at a time in an executable of its own: the allocator counts for the whole process.

#![allow(clippy::print_stdout, reason = "a test reports to whoever runs it")]

mod decoders;
mod dense;
mod inputs;
mod large;

use std::io::Read as _;

use flate2::read::ZlibDecoder;
use parking_lot::Mutex;
use signpost_testkit::memory::{PeakAlloc, measured};
use signpost_testkit::needs::is_long;
use signpost_testkit::random::{Random, seeded};

use decoders::{Decoder, Form, INFLATED_BYTES_MAX, all};

#[global_allocator]
static MEMORY: PeakAlloc = PeakAlloc;

static ONE_AT_A_TIME: Mutex<()> = Mutex::new(());

/// A decoder may take this many bytes of memory for each byte received.
const FACTOR: usize = 4;
/// The memory allowed in addition, for fixed costs: error texts, initial capacities, zlib's window.
const BESIDES_BYTES: usize = 64 * 1024;
/// The minimum number of malformed inputs for each decoder.
const MALFORMED: usize = 200;

#[test]
fn nothing_panics_and_nothing_swells() {
    let _alone = ONE_AT_A_TIME.lock();
    let Random(seed) = seeded();
    let mut swollen = Vec::new();
    // The dense inputs are large, and take most of the time.
    let (json, zlib) = if is_long() { (dense::json(), dense::zlib()) } else { Default::default() };
    for decoder in all() {
        let all = inputs::of(&decoder, seed);
        let dense = match decoder.form {
            Form::Json => &json[..],
            Form::Zlib => &zlib,
            Form::Binary | Form::Fields => &[],
        };
        swollen.extend(judge(&decoder, all.iter().chain(dense)).into_iter().take(3));
    }
    assert!(swollen.is_empty(), "{} swell:\n{}", swollen.len(), swollen.join("\n"));
}

/// The inflated length of a zlib stream, up to its first error or to `max_bytes`.
fn inflated_bytes(input: &[u8], max_bytes: usize) -> usize {
    let mut inflated = Vec::new();
    // Errors are ignored here, because the decoder under test finds them.
    let _ = ZlibDecoder::new(input).take(max_bytes as u64).read_to_end(&mut inflated);
    inflated.len()
}

/// Has a decoder read these inputs, and describes those that take too much memory.
fn judge<'a>(decoder: &Decoder, inputs: impl Iterator<Item = &'a Vec<u8>>) -> Vec<String> {
    let Decoder { name, decode, good, form, .. } = decoder;
    assert!(decode(good), "{name} takes what is good");
    let (mut count, mut refused, mut swollen) = (0, 0, Vec::new());
    for input in inputs {
        let inflated = (*form == Form::Zlib).then(|| inflated_bytes(input, INFLATED_BYTES_MAX));
        let received = input.len().max(inflated.unwrap_or(0));
        let (taken, took) = measured(&MEMORY, || decode(input));
        count += 1;
        refused += usize::from(!taken);
        if took > FACTOR * received + BESIDES_BYTES {
            let shown = String::from_utf8_lossy(&input[..input.len().min(100)]);
            swollen.push(format!("{name}: {took} bytes for {received}: {shown}"));
        }
    }
    println!("{name}: {count} inputs, {refused} refused");
    // A decoder that accepts any text refuses nothing, so all its inputs count.
    let malformed = if decoder.refuses { refused } else { count };
    assert!(malformed >= MALFORMED, "{name}: only {malformed} were bad");
    swollen
}
