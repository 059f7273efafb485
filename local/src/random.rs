//! All randomness in a chaos run or a test comes from its seed, through this generator (SplitMix64, Steele et al. 2014).

use std::time::Duration;

/// A stream of numbers that its seed determines.
#[derive(Debug, Clone, Default)]
pub struct Random(pub u64);

impl Random {
    /// One of a seed's independent streams: drawing from one does not affect the others.
    pub fn fork(seed: u64, stream: u64) -> Random {
        let mut random = Random(seed ^ stream.wrapping_mul(0xD605_1CE5_15C9_B2A3));
        random.next();
        random
    }

    /// The next number.
    #[allow(clippy::should_implement_trait, reason = "no iterator: it has no end")]
    pub fn next(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9E37_79B9_7F4A_7C15);
        let mut mixed = self.0;
        mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xBF58_476D_1CE4_E5B9);
        mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94D0_49BB_1331_11EB);
        mixed ^ (mixed >> 31)
    }

    /// A number below `bound`; 0 when that is 0.
    pub fn below<T: TryFrom<u64> + TryInto<u64> + Default>(&mut self, bound: T) -> T {
        T::try_from(self.next() % bound.try_into().unwrap_or(0).max(1)).unwrap_or_default()
    }

    /// True once in this many times.
    pub fn one_in(&mut self, times: usize) -> bool {
        self.below(times) == 0
    }

    /// True in `chance` of a hundred cases.
    pub fn percent(&mut self, chance: u64) -> bool {
        self.below(100) < chance
    }

    /// A time between two numbers of milliseconds, the second excluded.
    pub fn millis(&mut self, from: u64, to: u64) -> Duration {
        Duration::from_millis(from + self.below(to.saturating_sub(from)))
    }

    /// A random element of a list, which must not be empty.
    pub fn pick<'a, T>(&mut self, from: &'a [T]) -> &'a T {
        &from[self.below(from.len())]
    }

    /// One of these choices, each as often as its weight says. At least one weight must be above 0.
    pub fn weighted<T: Copy>(&mut self, choices: &[(u64, T)]) -> T {
        let mut left: u64 = self.below(choices.iter().map(|(weight, _)| weight).sum());
        for (weight, choice) in choices {
            match left.checked_sub(*weight) {
                Some(rest) => left = rest,
                None => return *choice,
            }
        }
        unreachable!("the number is below the sum of the weights")
    }

    /// Takes the next one from `deck`. An empty deck is filled with `all` and shuffled, so each comes before any comes again.
    pub fn deal<T: Copy>(&mut self, deck: &mut Vec<T>, all: &[T]) -> Option<T> {
        if deck.is_empty() {
            deck.extend(all);
            self.shuffle(deck);
        }
        deck.pop()
    }

    /// Puts a list into another order (Fisher and Yates).
    pub fn shuffle<T>(&mut self, list: &mut [T]) {
        for at in (1..list.len()).rev() {
            list.swap(at, self.below(at + 1));
        }
    }
}
