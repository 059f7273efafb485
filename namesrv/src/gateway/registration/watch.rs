//! Closes the connections of expired brokers, so that those which are alive register again.

use std::sync::Arc;

use signpost_raft::machine::Index;
use tokio::sync::broadcast::Receiver;
use tokio::sync::broadcast::error::RecvError;

use super::Registrations;
use crate::liveness::connections::LiveBroker;
use crate::routes::command::{BrokerKey, ExpiryCause, Protocol};
use crate::routes::{RegistrationChange, RegistrationEvent};

/// Closes the connections of registrations that have expired, and removes what is known of registrations that
/// have ended.
pub(super) async fn follow(
    registrations: Arc<Registrations>,
    mut changes: Receiver<Option<RegistrationChange>>,
) {
    let service = &registrations.service;
    loop {
        match changes.recv().await {
            Ok(Some(RegistrationChange { key, epoch, address, what, .. })) => match what {
                RegistrationEvent::Began => {
                    // An HTTP registration inherits no connection. Its first one is the broker's presence request.
                    let view = service.reads().view_unchecked();
                    if LiveBroker::stock(&view.tables, &key).is_some() {
                        service.liveness.connections.lock().epoch_began(&key, epoch, &address);
                    }
                }
                RegistrationEvent::Expired(cause) => {
                    service.liveness.others.lock().forget(&key, epoch);
                    close(&registrations, &key, epoch, cause);
                }
                RegistrationEvent::Superseded
                | RegistrationEvent::Unregistered
                | RegistrationEvent::Deposed
                | RegistrationEvent::AddressReused => {
                    service.liveness.others.lock().forget(&key, epoch);
                    service.liveness.connections.lock().forget(&key, epoch);
                }
            },
            Ok(None) | Err(RecvError::Lagged(_)) => {
                tracing::debug!("changes of registrations were missed: looking at all");
                let view = service.reads().view_unchecked();
                let is_live = |key: &BrokerKey, epoch: Index| {
                    // The registration may be newer than these tables.
                    epoch > view.applied
                        || view.tables.registration(key).is_some_and(|live| live.epoch == epoch)
                };
                service.liveness.others.lock().sweep(is_live);
                let ended = {
                    let mut known = service.liveness.connections.lock();
                    let all = view.tables.registrations();
                    for live in all.filter(|live| live.protocol == Protocol::Remoting) {
                        known.epoch_began(&live.key, live.epoch, &live.address);
                    }
                    known.sweep(is_live)
                };
                for (key, epoch) in ended {
                    if view.tables.registration(&key).is_none() {
                        close(&registrations, &key, epoch, ExpiryCause::Silent);
                    }
                }
            }
            Err(RecvError::Closed) => return,
        }
    }
}

/// Closes the connections on which this registration was renewed last.
fn close(registrations: &Registrations, key: &BrokerKey, epoch: Index, cause: ExpiryCause) {
    let mut known = registrations.service.liveness.connections.lock();
    known.forget(key, epoch);
    let ids = known.connections_of(key, epoch);
    drop(known);
    for connection in ids.iter().filter_map(|id| registrations.requests.lock().connection(*id)) {
        connection.close();
        tracing::info!(
            broker = %key.name, cluster = %key.cluster, id = key.id, epoch, ?cause,
            peer = %connection.peer(), "closed the connection of an expired broker"
        );
    }
}
