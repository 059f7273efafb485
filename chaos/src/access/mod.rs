//! Access control in a run: whether it is enforced, which credentials clients present, and how it is set up.
//!
//! | module | holds |
//! | --- | --- |
//! | this file | whether a run enforces it |
//! | [`proofs`] | the credentials of a run, and which of them its clients present |
//! | [`operator`] | turns enforcement on and changes the mode, by calls to the replicas |

pub mod operator;
pub mod proofs;

use serde::{Deserialize, Serialize};

use crate::random::Random;

/// With the scenario's name, this selects the random stream of [`AccessChoice::BySeed`]. No other stream depends on a name,
/// so faults and clients make the same choices as without access control.
const STREAM: u64 = 14;

/// Whether a run enforces access control.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum AccessChoice {
    /// Half of the runs enforce it. The seed decides for each scenario separately, so that one seed tests both cases.
    #[default]
    BySeed,
    /// Everybody may read and change routes.
    Open,
    /// Clients need credentials, and some of them have the wrong ones.
    Enforced,
}

impl AccessChoice {
    /// Whether the run with this seed and this scenario enforces access control.
    pub(crate) fn is_enforced(self, seed: u64, scenario: &str) -> bool {
        match self {
            AccessChoice::BySeed => {
                let add = |sum: u64, byte: u8| sum.wrapping_mul(31).wrapping_add(byte.into());
                Random::fork(seed, scenario.bytes().fold(STREAM, add)).percent(50)
            }
            AccessChoice::Open => false,
            AccessChoice::Enforced => true,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::scenario::short;

    #[test]
    fn half_of_the_runs_enforce_it_whether_seeds_or_scenarios_differ() {
        let by_seed = |seed, scenario| AccessChoice::BySeed.is_enforced(seed, scenario);
        let of_one = (1..=1_000).filter(|seed| by_seed(*seed, "failover")).count();
        assert!((450..=550).contains(&of_one), "{of_one}");
        let of_all = short().filter(|scenario| by_seed(1, scenario)).count();
        assert!(short().count().abs_diff(2 * of_all) <= 1, "{of_all}");
    }

    #[test]
    fn it_can_be_chosen_by_hand() {
        for seed in 1..=20 {
            assert!(AccessChoice::Enforced.is_enforced(seed, "failover"));
            assert!(!AccessChoice::Open.is_enforced(seed, "failover"));
        }
    }
}
