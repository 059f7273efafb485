//! Tells the brokers of a group that its smallest id has changed (905). Slaves of 5.x that may act as master
//! wait for this (RocketMQ's `notifyMinBrokerIdChanged`, off by default).
//!
//! The leader sends each notice once, as a one-way request. A broker that misses it learns of the change when
//! it asks for the members of its group (901), which brokers do every second. Brokers that accept only signed requests
//! learn of it in this way too. Notices are not signed, because whoever registers a broker chooses the addresses in
//! them, and could replay the signature at other brokers in a request of their own.
//! Source: RocketMQ 5.3.3 `RouteInfoManager.notifyMinBrokerIdChanged`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use signpost_remoting::namesrv::NotifyMinBrokerIdChangeHeader;
use signpost_remoting::{Client, ClientOptions, RemotingCommand, request};
use tokio::sync::broadcast::error::RecvError;

use crate::log::Role;
use crate::routes::command::BrokerKey;
use crate::routes::{BrokerRow, Name, RouteTables};
use crate::service::NameService;

/// How long it may take to send a notice (RocketMQ: 300 ms).
const TIMEOUT: Duration = Duration::from_millis(300);

/// Sends notices until the service stops.
pub(super) fn spawn(service: &Arc<NameService>) {
    let mut changes = service.registrations.subscribe();
    let client = Client::new(service.liveness.over_tls(ClientOptions::default()));
    let view = service.reads().view_unchecked();
    // The brokers of each group before the next change.
    let mut groups: BTreeMap<Name, Arc<BrokerRow>> =
        view.tables.brokers().map(|(name, row)| (name.clone(), Arc::clone(row))).collect();
    let watched = Arc::clone(service);
    service.spawn(async move {
        loop {
            let change = changes.recv().await;
            let view = watched.reads().view_unchecked();
            let names: BTreeSet<Name> = match change {
                Ok(Some(change)) => [change.key.name.as_str().into()].into(),
                // Some changes were missed, so any group may have changed.
                Ok(None) | Err(RecvError::Lagged(_)) => {
                    let now = view.tables.brokers().map(|(name, _)| name);
                    groups.keys().chain(now).cloned().collect()
                }
                Err(RecvError::Closed) => return,
            };
            for name in names {
                let before = groups.remove(&name);
                let Some(now) = view.tables.broker(&name) else { continue };
                if let Some(before) = before
                    && watched.log.watch().borrow().role == Role::Leader
                    && let Some(notice) = notice_of(&name, &before, now, &view.tables)
                {
                    watched.background.tracker.spawn(send(client.clone(), notice));
                }
                groups.insert(name, Arc::clone(now));
            }
        }
    });
}

async fn send(client: Client, (header, recipients): Notice) {
    let command =
        RemotingCommand::request(request::NOTIFY_MIN_BROKER_ID_CHANGE).with_ext(header.to_ext());
    let tell = async |address: &Name| {
        if let Err(error) = client.notify(address, command.clone(), TIMEOUT).await {
            tracing::debug!(broker = %address, %error, "a notice did not arrive");
        }
    };
    join_all(recipients.iter().map(tell)).await;
}

/// A notice and the addresses of the brokers that get it.
type Notice = (NotifyMinBrokerIdChangeHeader, Vec<Name>);

/// The notice about this change of a group, if there must be one.
fn notice_of(
    name: &Name,
    before: &BrokerRow,
    now: &BrokerRow,
    tables: &RouteTables,
) -> Option<Notice> {
    let (old_id, old) = before.addresses.first_key_value()?;
    let (new_id, new) = now.addresses.first_key_value()?;
    let mut header = NotifyMinBrokerIdChangeHeader {
        min_broker_id: Some(*new_id),
        min_broker_addr: Some(new.address.to_string()),
        ..Default::default()
    };
    let mut recipients: Vec<_> = now.addresses.values().map(|slot| slot.address.clone()).collect();
    if new_id < old_id {
        let key =
            BrokerKey { cluster: new.cluster.to_string(), name: name.to_string(), id: *new_id };
        header.ha_broker_addr = tables.registration(&key).map(|live| live.ha_address.to_string());
        // The new broker knows it already, unless it is alone and was a slave before.
        if recipients.len() > 1 {
            recipients.remove(0);
        }
    } else if new_id > old_id && now.enable_acting_master {
        header.offline_broker_addr = Some(old.address.to_string());
    } else {
        return None;
    }
    Some((header, recipients))
}
