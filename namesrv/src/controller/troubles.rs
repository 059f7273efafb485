//! Tells operators of groups in trouble, by the leader's alarms and in the explanation of a topic: a group without a
//! master, and one whose messages only its master has.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use super::calls::GroupState;
use crate::alarms::{Alarms, GROUP_WITH_ONE_COPY, GROUP_WITHOUT_MASTER};
use crate::answers::name_some;
use crate::routes::RouteTables;
use crate::routes::command::BrokerKey;
use crate::routes::group::Group;
use crate::service::NameService;

/// The alarm waits this long, so that a new group or a restarting master does not raise it.
const WITHOUT_MASTER_FOR: Duration = Duration::from_secs(5);
/// A slave has this long to catch up before the alarm is raised.
const ONE_COPY_FOR: Duration = Duration::from_secs(60);

/// The groups in trouble, by kind of alarm.
#[derive(Debug, Default)]
pub(super) struct Troubles(BTreeMap<&'static str, Trouble>);

/// The groups that have one kind of trouble.
#[derive(Debug, Default)]
struct Trouble {
    since: BTreeMap<String, Instant>,
    /// The alarm's last detail. An alarm that an operator has released is raised again only when this changes.
    said: Option<String>,
}

impl Troubles {
    /// `looked_at` holds at least the groups whose master may be dead.
    pub(super) fn follow(&mut self, service: &NameService, looked_at: &[GroupState]) {
        let (tables, alarms) = (&service.reads.view_unchecked().tables, &service.alarms);
        let without = looked_at.iter().filter(|state| state.why_no_master().is_some());
        let stuck = tables.groups().filter(|(name, group)| is_master_stuck(tables, name, group));
        let without: BTreeSet<&str> =
            without.map(|state| &*state.name).chain(stuck.map(|(name, _)| &**name)).collect();
        let advice = "no master that serves; see `signpost groups`. If it shows a live master, read that broker's log";
        self.update(
            without.into_iter(),
            WITHOUT_MASTER_FOR,
            advice,
            (alarms, GROUP_WITHOUT_MASTER),
        );
        let alone =
            tables.groups().filter(|(_, group)| group.in_sync.len() == 1).map(|(name, _)| &**name);
        let advice = "no slave is in sync, so none can replace the master; `signpost groups` shows the slaves";
        self.update(alone, ONE_COPY_FOR, advice, (alarms, GROUP_WITH_ONE_COPY));
    }

    /// Clears the alarms when this replica stops leading.
    pub(super) fn end(self, alarms: &Alarms) {
        alarms.clear(GROUP_WITHOUT_MASTER);
        alarms.clear(GROUP_WITH_ONE_COPY);
    }

    fn update<'n>(
        &mut self,
        names: impl Iterator<Item = &'n str>,
        patience: Duration,
        advice: &str,
        (alarms, kind): (&Alarms, &'static str),
    ) {
        let trouble = self.0.entry(kind).or_default();
        let (now, mut before) = (Instant::now(), std::mem::take(&mut trouble.since));
        trouble.since = names
            .map(|name| before.remove_entry(name).unwrap_or_else(|| (name.to_owned(), now)))
            .collect();
        let lasting = trouble.since.iter().filter(|(_, since)| now - **since >= patience);
        let named = name_some(lasting.map(|(name, _)| &**name));
        let detail = named.map(|named| format!("{named}: {advice}"));
        if detail == trouble.said {
            return;
        }
        match &detail {
            Some(detail) => {
                tracing::warn!(alarm = kind, "broker group {detail}");
                alarms.raise(kind, detail.clone());
            }
            None => drop(alarms.clear(kind)),
        }
        trouble.said = detail;
    }
}

/// Whether a master is elected but not registered. A master that cannot take its role still sends heartbeats. Groups that
/// register only at other name servers do not count.
fn is_master_stuck(tables: &RouteTables, name: &str, group: &Group) -> bool {
    let master = || BrokerKey { cluster: group.cluster.clone(), name: name.to_owned(), id: 0 };
    group.master().is_some()
        && !tables.has_master(name)
        && (tables.broker(name).is_some() || tables.fence(&master()).is_some())
}

impl NameService {
    /// The groups among these broker names whose master is known to be dead, each with the reason. A dead master that
    /// nobody can replace stays in the routes until its lease ends, so only the leader knows of it.
    pub(crate) async fn dead_masters(
        self: &Arc<Self>,
        tables: &RouteTables,
        names: &BTreeSet<String>,
        deadline: Instant,
    ) -> Vec<(String, String)> {
        let is_led_group = |name: &&String| tables.group(name).is_some() && tables.has_master(name);
        let names: BTreeSet<String> = names.iter().filter(is_led_group).cloned().collect();
        if names.is_empty() {
            return Vec::new();
        }
        let states = self.group_states(Some(names), deadline).await.unwrap_or_default();
        // Without an elected master, the one in the routes serves under another controller.
        let why = |state: &GroupState| state.group.master().and(state.why_no_master());
        states.iter().filter_map(|state| Some((state.name.clone(), why(state)?))).collect()
    }
}
