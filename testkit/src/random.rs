//! Random numbers that are the same for the same seed.

/// The seed of tests that nobody has given another one.
const SEED: u64 = 0x5EED_1234_ABCD_0001;

/// What this environment variable says, usually a seed or how much to do.
///
/// # Panics
/// When it is no number.
pub fn number_from(variable: &str) -> Option<u64> {
    let text = std::env::var(variable).ok()?;
    Some(text.parse().unwrap_or_else(|_| panic!("{variable}: expected a number, not {text:?}")))
}

/// A repeatable sequence of numbers (SplitMix64).
#[derive(Debug, Clone)]
pub struct Random(u64);

impl Random {
    pub fn new(seed: u64) -> Self {
        Self(seed)
    }

    /// The sequence of the seed in `SIGNPOST_SEED`, or else always the same one. The seed is printed, so
    /// that a failure can be repeated.
    pub fn of_environment() -> Self {
        let seed = number_from("SIGNPOST_SEED").unwrap_or(SEED);
        eprintln!("SIGNPOST_SEED={seed}");
        Self(seed)
    }

    pub fn number(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        mixed ^ (mixed >> 31)
    }

    pub fn below(&mut self, bound: usize) -> usize {
        (self.number() % bound as u64) as usize
    }

    /// True once in this many times.
    pub fn one_in(&mut self, times: usize) -> bool {
        self.below(times) == 0
    }
}
