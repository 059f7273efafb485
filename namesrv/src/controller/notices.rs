//! Tells brokers their new roles (1008). A broker that is not told finds out by itself, for it asks every 5 s (1004).
//!
//! Each leader tells those whose registration does not show the group's master epoch. So nobody is forgotten when a leader
//! dies right after an election.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use signpost_remoting::controller::{InSyncSet, MasterHeader};
use signpost_remoting::{RemotingCommand, request};
use tokio::time::Instant;

use super::calls::GroupState;
use crate::liveness::address::socket_of;
use crate::routes::RouteTables;
use crate::routes::command::BrokerName;
use crate::routes::group::Group;
use crate::service::NameService;

/// Slaves are told so much later than the master. One that connects before the master has taken its role is turned away,
/// and comes back only after 5 s.
const PAUSE: Duration = Duration::from_secs(1);
/// How often brokers are told of one election.
const ROUNDS: u32 = 3;
/// How long it may take to send a notice.
const TIMEOUT: Duration = Duration::from_secs(1);

/// How far each group has been told of its last election.
#[derive(Debug, Default)]
pub(super) struct Notices(BTreeMap<BrokerName, Told>);

#[derive(Debug)]
struct Told {
    master_epoch: i32,
    rounds: u32,
    at: Instant,
}

impl Notices {
    pub(super) fn forget_others(&mut self, tables: &RouteTables) {
        self.0.retain(|name, _| tables.group(name).is_some());
    }

    fn told(&self, name: &str, group: &Group) -> Option<&Told> {
        self.0.get(name).filter(|told| told.master_epoch == group.master_epoch)
    }

    pub(super) fn is_due(&self, name: &str, group: &Group) -> bool {
        let is_due = |told: &Told| told.rounds < ROUNDS && told.at.elapsed() >= PAUSE;
        group.master().is_some() && self.told(name, group).is_none_or(is_due)
    }

    pub(super) fn are_all_sent(&self, name: &str, group: &Group) -> bool {
        self.told(name, group).is_some_and(|told| told.rounds >= ROUNDS)
    }

    pub(super) fn send_due(&mut self, service: &Arc<NameService>, state: &GroupState) {
        let GroupState { name, group, evidence, .. } = state;
        if !self.is_due(name, group) {
            return;
        }
        let master_epoch = group.master_epoch;
        let rounds = self.told(name, group).map_or(0, |told| told.rounds);
        self.0.insert(name.clone(), Told { master_epoch, rounds: rounds + 1, at: Instant::now() });

        // The former master takes messages until it is told, so it does not wait either.
        let is_urgent =
            |id: u64| group.elections.iter().rev().take(2).any(|election| election.master == id);
        let view = service.reads().peek();
        let has_role = |address: &str| {
            let mut registered = view.tables.registrations_in(&group.cluster, name);
            registered.any(|live| *live.address == *address && live.master_epoch() >= master_epoch)
        };
        for id in group.members.keys().filter(|id| rounds > 0 || is_urgent(**id)) {
            let heard =
                evidence.of(group, *id).filter(|heard| heard.is_alive() && heard.beat.is_callable);
            let address =
                heard.map(|heard| &*heard.beat.address).filter(|address| !has_role(address));
            if let Some(socket) = address.and_then(socket_of) {
                send(service, socket.to_string(), group);
            }
        }
    }
}

fn send(service: &Arc<NameService>, address: String, group: &Group) {
    // Whoever registers a broker chooses its address. A signature over free text could be repeated as another request.
    let is_plain = group.master_address().and_then(socket_of).is_some();
    let client =
        service.controller.client.signing_with(service.key_for_brokers().filter(|_| is_plain));
    let notice = RemotingCommand::request(request::NOTIFY_BROKER_ROLE_CHANGED)
        .with_ext(master_header(group).to_ext())
        .with_body(in_sync_body(group));
    service.spawn(async move {
        if let Err(error) = client.notify(&address, notice, TIMEOUT).await {
            tracing::debug!(broker = address, %error, "a broker was not told its role");
        }
    });
}

/// The master of a group, as brokers read it.
pub(crate) fn master_header(group: &Group) -> MasterHeader {
    MasterHeader {
        id: group.master(),
        address: group.master_address().map(str::to_owned),
        master_epoch: Some(group.master_epoch),
        in_sync_epoch: Some(group.in_sync_epoch),
    }
}

/// The in-sync set of a group, as brokers read it.
pub(crate) fn in_sync_body(group: &Group) -> Vec<u8> {
    let set = InSyncSet { members: group.in_sync.clone(), epoch: group.in_sync_epoch };
    serde_json::to_vec(&set).expect("made of numbers")
}
