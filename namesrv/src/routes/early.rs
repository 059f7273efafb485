//! Early tables show the result of a command with many topics before it is fully applied, so that readers need not
//! wait.
//!
//! What such a command does to one topic does not depend on any other topic. So early tables start with all of the
//! command's changes except those of topics, and a topic is updated only when a reader asks for it. The same functions
//! update the final tables, so both give the same answers at one index.

use signpost_raft::machine::CommandClass::{self, Long, Short, UrgentLong};
use signpost_raft::machine::Index;

use super::command::RouteCommand;
use super::group::GroupChange::{Elect, Join};
use super::row::Name;
use super::tables::RouteTables;

/// A command with more topics than this takes more than a tenth of a second, so the leader holds later commands back
/// until it is applied. Early tables have a different, lower threshold: `ROWS_PER_STEP` (2,048) in `pace.rs`.
const LONG_TOPICS: usize = 32 * 1024;

/// Tables at an index that is still being applied.
pub struct EarlyTables {
    index: Index,
    /// Complete except for the topics.
    tables: RouteTables,
    change: Box<ChangeOfTopic>,
}

/// Applies the command to one topic.
type ChangeOfTopic = dyn Fn(&mut RouteTables, &Name) + Send + Sync;

impl EarlyTables {
    /// `tables` contain all of the command's changes except those of topics, which `change` makes.
    pub(super) fn new(index: Index, mut tables: RouteTables, change: Box<ChangeOfTopic>) -> Self {
        // The list of changes is dropped, because nobody needs it here and each reader would copy it.
        tables.take_changes();
        Self { index, tables, change }
    }

    /// The index that is being applied.
    pub fn index(&self) -> Index {
        self.index
    }

    /// Tables in which these topics, and all data other than topics, are up to date. Other topics may be old, and so may
    /// the content of the registration that is being changed.
    pub fn with_topics<'t>(&self, topics: impl IntoIterator<Item = &'t str>) -> RouteTables {
        let mut tables = self.tables.clone();
        for topic in topics {
            let topic = tables.topic_name(topic);
            (self.change)(&mut tables, &topic);
        }
        tables
    }
}

impl RouteTables {
    /// Says whether this command would take long to apply to these tables. The leader then holds later
    /// commands back, because early tables help only while no later command is committed.
    ///
    /// Commands that may replace a master are urgent, because the group takes no messages until they are applied. An
    /// expiry is not urgent, because it must not overtake the restarted broker's registration.
    pub(crate) fn class_of(&self, command: &RouteCommand) -> CommandClass {
        let topics = match command {
            RouteCommand::By { command, .. } => return self.class_of(command),
            RouteCommand::Register(register) if register.base.is_none() => {
                register.topics.len().max(self.topics_of_len(&register.key.name))
            }
            RouteCommand::Register(change) => change.topics.len() + change.gone.len(),
            RouteCommand::Patch(patch) => patch.topics.len(),
            RouteCommand::Unregister(unregister) => self.topics_of_len(&unregister.key.name),
            RouteCommand::Expire(expire) | RouteCommand::ExpireAt { expire, .. } => {
                self.topics_of_len(&expire.key.name)
            }
            RouteCommand::SetWritePermission { broker_name: name, .. }
            | RouteCommand::ChangeGroup { name, change: Elect { .. } | Join { .. }, .. } => {
                self.topics_of_len(name)
            }
            _ => 0,
        };
        match command {
            _ if topics <= LONG_TOPICS => Short,
            RouteCommand::ChangeGroup { .. } => UrgentLong,
            _ => Long,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fake_log::{by, expiry, master, put_kv, registration, unregistration};
    use crate::routes::command::Identity;
    use crate::routes::group::{ElectionCause, GroupChange};

    #[test]
    fn commands_take_long_if_their_broker_has_many_topics() {
        let names: Vec<String> = (0..=LONG_TOPICS).map(|number| format!("t{number}")).collect();
        let names: Vec<&str> = names.iter().map(String::as_str).collect();
        let mut tables = RouteTables::new();
        for (index, name, topics, at_most) in
            [(1, "large", &names[..], Long), (2, "small", &names[..9], Short)]
        {
            let register = RouteCommand::Register(registration(name, 1, topics));
            assert_eq!(tables.class_of(&register), at_most, "{name}");
            tables.apply(index, register);
            let of_group = |change| RouteCommand::ChangeGroup {
                cluster: "C".into(),
                name: name.into(),
                change,
            };
            let elect = Elect { id: 1, former_epoch: 1, cause: ElectionCause::Silent };
            for (command, class) in [
                (by(Identity::Anonymous, unregistration(master(name))), Long),
                (RouteCommand::Register(registration(name, 2, &[])), Long),
                (expiry(master(name), index), Long),
                (of_group(Join { id: 1, address: "b:1".into() }), UrgentLong),
                (of_group(elect), UrgentLong),
                (of_group(GroupChange::Prefer(None)), Short),
                (put_kv("n", "k", "v"), Short),
            ] {
                assert_eq!(tables.class_of(&command), class.min(at_most), "{command:?}");
            }
        }
    }
}
