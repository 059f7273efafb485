//! What is sent.

use bytes::Bytes;
use signpost_testkit::random::Random;

/// The longest body that a broker takes.
pub(super) const LARGEST_BYTES: usize = 4 << 20;
/// Bodies are compressed from here on.
const COMPRESSED_FROM_BYTES: usize = 4096;

/// What can be sent, as both producers can.
const KINDS: [&str; 6] = ["sync", "async", "oneway", "ordered", "delayed", "batch"];

/// Every body in every way, but for the largest, which goes once.
pub(super) fn bodies_and_kinds() -> Vec<(&'static str, Bytes, &'static str)> {
    let mut all = Vec::new();
    for (what, body) in bodies() {
        let kinds = if body.len() == LARGEST_BYTES { &KINDS[..1] } else { &KINDS[..] };
        all.extend(kinds.iter().map(|kind| (what, body.clone(), *kind)));
    }
    all
}

/// Bodies that a wire, a store or a compression may spoil.
fn bodies() -> Vec<(&'static str, Bytes)> {
    let repeating = |bytes: usize| -> Bytes { (0..bytes).map(|n| (n / 7 % 251) as u8).collect() };
    let mut random = Random::new(1);
    let mut noise = |bytes: usize| -> Bytes { (0..bytes).map(|_| random.number() as u8).collect() };
    let half = LARGEST_BYTES / 2;
    vec![
        ("zero", Bytes::from_static(&[0])),
        ("every-byte", (0..=255).collect()),
        ("unicode", Bytes::from_static("Grüße, 世界 😀\0\u{1}\u{2}\r\n\t\u{FEFF}".as_bytes())),
        ("below", repeating(COMPRESSED_FROM_BYTES - 1)),
        ("at", repeating(COMPRESSED_FROM_BYTES)),
        ("long", repeating(100 << 10)),
        ("noise", noise(50 << 10)),
        ("largest", [noise(half), repeating(half)].concat().into()),
    ]
}

pub(super) fn compresses(body: &[u8]) -> bool {
    body.len() >= COMPRESSED_FROM_BYTES
}
