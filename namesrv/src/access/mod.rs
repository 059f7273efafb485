//! Access control: who may do what. Everything here is pure, without I/O and without a clock.
//!
//! The access table is a part of the replicated tables (`routes/access.rs`), so that a credential that was removed is
//! gone on every replica from one log index on. [`crate::service`] asks it for each call, and the tables ask it again
//! when they apply what somebody has asked for.
//!
//! | file | holds |
//! | --- | --- |
//! | `credential` | credentials, their roles, and what proves that a caller has one |
//! | `caller` | who asks for something, as log entries record it |
//! | `change` | what can be changed in the table |
//! | `table` | the table, and the search for the owner of a proof |
//! | `judging` | **who may do what** |
//! | `sealing` | signing secrets are encrypted before they enter the log |
//! | `refused` | the calls that one replica has refused, or would refuse |

mod caller;
mod change;
mod credential;
mod judging;
mod refused;
mod sealing;
mod table;

pub(crate) use self::caller::not_nested;
pub use self::caller::{Caller, Identity};
pub use self::change::{AccessChange, AccessConflict, AccessMode, BrokersKey};
pub(crate) use self::change::{AccessSettings, AccessWrite};
pub use self::credential::{AccessRole, BrokerPattern, Credential, KnownProof, Proof};
pub use self::judging::Denial;
pub(crate) use self::judging::Need;
pub(crate) use self::refused::{RefusedCalls, merge};
pub use self::sealing::SealedSecret;
pub(crate) use self::sealing::{Secret, SecretsKey};
pub(crate) use self::table::{AccessTable, token_hash};

/// The first cluster version whose log may hold entries for access control. Earlier releases cannot read them.
pub(crate) const ACCESS_VERSION: u32 = 2;

#[cfg(test)]
mod tests;
