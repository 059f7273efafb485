//! The deterministic state machine that a log drives.

use std::fmt::Debug;
use std::sync::Arc;

use serde::Serialize;
use serde::de::DeserializeOwned;

/// An index in the replicated log (Raft paper, figure 2). No command has index 0, which means "before everything".
pub type Index = u64;

/// The term of a leader (Raft paper, section 5.1).
pub type Term = u64;

/// The number of a replica. A cluster never gives a number to a second replica.
pub type NodeId = u64;

/// A part of a snapshot, of limited size. Only the machine knows its content.
pub type Section = Vec<u8>;

/// The sections of a snapshot that is being restored, in their order.
pub type SectionIter<'a> = &'a mut dyn Iterator<Item = Section>;

/// The size of the largest [`Section`]: any record that the codec can encode, and its length. A machine that cannot be
/// saved stops its replica, so this must not be less.
pub const SECTION_BYTES_MAX: usize = crate::codec::RECORD_BYTES_MAX as usize + 4;

/// How the leader schedules a command. Waiting commands enter the log in the order of these variants.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum CommandClass {
    /// It is applied quickly, in a batch with others.
    Short,
    /// It is long, but overtakes waiting `Long` commands. Urgent commands must be rare, or `Long` ones would starve.
    UrgentLong,
    /// It takes long to apply. The leader holds later commands back until it is applied, for five seconds at most.
    Long,
}

/// Returns the class of a command. It may be wrong: that costs only time.
pub type Classifier<C> = Arc<dyn Fn(&C) -> CommandClass + Send + Sync>;

/// A deterministic state machine, which only the log drives.
///
/// Two machines that have applied the same entries must have the same tables and return the same outcomes. So nothing
/// in a machine may depend on a clock, on randomness, or on the order of a hash map.
pub trait Machine: Send + Sync + 'static {
    /// A command for the log. New variants are added at the end only, because old logs must stay readable.
    type Command: Serialize + DeserializeOwned + Debug + Clone + Send + Sync + 'static;

    /// The result of a command.
    type Outcome: Serialize + DeserializeOwned + Debug + Clone + Send + Sync + 'static;

    /// Applies one committed command, whose log index is `index`.
    fn apply(&mut self, index: Index, command: Self::Command) -> Self::Outcome;

    /// Applies one committed command in steps of a few milliseconds. The future ends a step by returning `Pending`, and
    /// need not use its waker: the caller lets other tasks run, then polls again. The steps do not affect the result.
    fn apply_in_steps(
        &mut self,
        index: Index,
        command: Self::Command,
    ) -> impl Future<Output = Self::Outcome> + Send {
        async move { self.apply(index, command) }
    }

    /// Returns the function that the leader calls for each command before it proposes it.
    fn classifier(&self) -> Classifier<Self::Command> {
        Arc::new(|_| CommandClass::Short)
    }

    /// The cluster has these members from `index` on. This must not change the digest.
    fn note_members(&mut self, _index: Index, _voters: &[NodeId], _learners: &[NodeId]) {}

    /// Makes everything up to `applied` visible to readers. It is called after each batch of commands, before their
    /// outcomes are returned, and after a restore. `applied` also counts entries without a command.
    fn publish(&mut self, applied: Index);

    /// A digest of the tables. Equal tables have equal digests, on every replica.
    fn digest(&self) -> u128;

    /// Freezes the tables as they are now, and returns an iterator over their sections. This must be quick, because no
    /// command is applied meanwhile. The iterator runs elsewhere and may take its time. A section must not exceed
    /// [`SECTION_BYTES_MAX`], and should be below 64 KiB if the data allows it.
    fn freeze(&self) -> Box<dyn Iterator<Item = Section> + Send>;

    /// Replaces the tables by the tables in `sections`, which are those of log index `index`.
    ///
    /// # Errors
    /// What is wrong. The replica then stops, because its tables cannot be trusted.
    fn restore(&mut self, index: Index, sections: SectionIter<'_>) -> Result<(), String>;
}
