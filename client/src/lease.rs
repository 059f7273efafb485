//! The rules by which a broker keeps its lease, as a pure state machine: it does no I/O, gets the time as an argument (`now`,
//! since any fixed moment), and its jitter from a seed. [`LeaseKeeper`](crate::LeaseKeeper) drives it.
//!
//! One write is in flight at a time, so the writes of a process are executed in the order of their seqs. The rules:
//!
//! - The lease is renewed a quarter to a third of the ttl after the last renewal was *sent*, because the leader's ttl may
//!   have begun as early as that. Heartbeats go on while a write is in flight, which may take longer than the ttl.
//! - 410, `moved` or another history: the registration is gone. Register again under a higher seq.
//! - `stale`: continue above the seq that the name service knows.
//! - `superseded`: stop, because another process has registered this broker. No other refusal stops the keeper. A process
//!   that has never been registered does not stop, because its host's clock may be behind: it retries above the highest
//!   known incarnation. Without `takeover`, that retry does not replace a live process at another address.
//! - Everything else is tried again later, with backoff. A registration keeps its seq while its content is the same, because
//!   it is idempotent. After a patch with an unknown outcome a whole registration follows, under a higher seq. It is right
//!   whether the patch was executed or not.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::client::Claim;
use crate::outcome::{CallError, Cause};
use crate::types::{
    Conflict, DataVersion, Heartbeat, Patch, Patched, Registered, Registration, Renewed,
    TopicConfig,
};

mod state;

pub(crate) use state::Lease;

/// The pause after a first failure. It doubles up to [`MAX_PAUSE`] or ttl/8, whichever is less.
const MIN_PAUSE: Duration = Duration::from_millis(50);
/// The longest pause between two tries.
const MAX_PAUSE: Duration = Duration::from_secs(5);
/// Brokers that have lost their leases together register again within this time, not all at once.
const MAX_SPREAD: Duration = Duration::from_millis(50);
/// Incarnations stay below this, because larger JSON numbers are not exact.
const INCARNATION_LIMIT: u64 = 1 << 53;
/// The name service's default ttl. It is assumed until the service has reported the actual one.
const ASSUMED_TTL: Duration = Duration::from_secs(120);

/// What is to be done next.
#[derive(Debug, Clone, PartialEq)]
pub(crate) enum Step {
    /// Send this request, and pass its reply to [`Lease::replied`] before the next step.
    Send(Outgoing),
    /// There is nothing to do before this time.
    WaitUntil(Duration),
    /// Store this incarnation for the process, and tell whether that has worked ([`Lease::incarnation_stored`]).
    RaiseIncarnation(u64),
    /// The lease is no longer kept.
    Stopped(StopCause),
}

/// A request to send.
#[derive(Debug, Clone, PartialEq)]
pub(crate) enum Outgoing {
    Register { registration: Registration, takeover: bool },
    Heartbeat(Heartbeat),
    Patch(Patch),
    Unregister { claim: Claim, epoch: Option<u64> },
}

#[derive(Debug, Clone, PartialEq)]
pub(crate) enum Reply {
    Registered(Registered),
    Renewed(Renewed),
    Patched(Patched),
    Unregistered,
    Refused(Refusal),
}

/// Why a request was not executed, as far as it matters here.
#[derive(Debug, Clone, PartialEq)]
pub(crate) enum Refusal {
    /// 410, or `moved`: the registration with this epoch is gone.
    Gone,
    /// 409 `superseded`, with the highest claim known.
    Superseded(Option<Claim>),
    /// 409 `stale`, with the highest claim known.
    Stale(Option<Claim>),
    OtherHistory,
    /// It was surely not executed. The name service may have asked for a pause.
    NotDone(Option<Duration>),
    /// It may have been executed.
    Unknown,
}

impl From<&CallError> for Refusal {
    fn from(error: &CallError) -> Self {
        let highest = error.problem().and_then(|problem| {
            let (incarnation, seq) = problem.highest_incarnation.zip(problem.highest_seq)?;
            Some(Claim { incarnation, seq })
        });
        // These are facts about the registration, whatever became of earlier attempts of the call.
        match (error.conflict(), error.status()) {
            (Some(Conflict::Superseded), _) => return Self::Superseded(highest),
            (Some(Conflict::OtherHistory), _) => return Self::OtherHistory,
            (Some(Conflict::Moved), _) | (None, Some(410)) => return Self::Gone,
            (Some(Conflict::Stale), _) => return Self::Stale(highest),
            _ => {}
        }
        match error {
            CallError::Unknown(_) => Self::Unknown,
            CallError::Failed(Cause::Refused { retry_after, .. }) => Self::NotDone(*retry_after),
            CallError::Failed(_) => Self::NotDone(None),
        }
    }
}

/// Why a lease is kept no longer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StopCause {
    /// Another process has registered this broker. This one must stop serving.
    Superseded,
    /// The keeper was told to stop.
    Asked {
        /// Whether the name service has confirmed that the registration is gone. If not, it expires after its ttl.
        unregistered: bool,
    },
}

/// A change of a broker's topics.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct TopicChange {
    /// New and changed topics. None deletes a topic.
    pub topics: BTreeMap<String, Option<TopicConfig>>,
    /// The broker's data version after the change.
    pub data_version: Option<DataVersion>,
}

#[cfg(test)]
mod tests;
