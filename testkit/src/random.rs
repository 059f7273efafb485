//! Random numbers that are the same for the same seed.

pub use signpost_local::random::Random;

/// The default seed, used unless `SIGNPOST_SEED` is set.
const SEED: u64 = 0x5EED_1234_ABCD_0001;

/// What this environment variable says, usually a seed or how much to do.
///
/// # Panics
/// When it is no number.
pub fn number_from(variable: &str) -> Option<u64> {
    let text = std::env::var(variable).ok()?;
    Some(text.parse().unwrap_or_else(|_| panic!("{variable}: expected a number, not {text:?}")))
}

/// The sequence of the seed in `SIGNPOST_SEED`, or else always the same one. The seed is printed, so
/// that a failure can be repeated.
pub fn seeded() -> Random {
    let seed = number_from("SIGNPOST_SEED").unwrap_or(SEED);
    eprintln!("SIGNPOST_SEED={seed}");
    Random(seed)
}
