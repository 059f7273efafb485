//! What brokers tell a member by themselves, and what happens to its connections.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, OnceLock, Weak};

use signpost_remoting::connection::CloseReason;
use signpost_remoting::{Connection, Handler, RemotingCommand, Reply, request, response};
use tokio::sync::Notify;

use super::held::Shared;
use super::lock;
use crate::brokers::offset_table;

#[derive(Default)]
pub(super) struct Notices {
    /// Wakes the member's task: the group may have changed, or a broker needs a heartbeat.
    pub(super) changed: Notify,
    pub(super) consumer: OnceLock<Weak<Shared>>,
    connections: Mutex<BTreeMap<SocketAddr, Connection>>,
}

impl Notices {
    /// A 4.9 broker leaves it to the members to reset their offsets. Later ones answer a pull with the new offset.
    fn reset(&self, body: &[u8]) {
        let Some(shared) = self.consumer.get().and_then(Weak::upgrade) else { return };
        let offsets = offset_table::<i64>(body).unwrap_or_else(|problem| {
            tracing::warn!(problem, "a broker's request to reset offsets cannot be read");
            Vec::new()
        });
        for (queue, offset) in offsets {
            let held = lock(&shared.held).get(&queue).map(Arc::clone);
            if let Some(held) = held {
                tracing::warn!(%queue, to = offset, "the broker has moved the offset");
                held.with(|state| state.seek(offset.max(0)));
            }
        }
    }
}

impl Handler for Notices {
    fn request(&self, _connection: &Connection, request: RemotingCommand) -> Reply {
        match request.code {
            request::NOTIFY_CONSUMER_IDS_CHANGED => self.changed.notify_one(),
            request::RESET_CONSUMER_CLIENT_OFFSET => self.reset(&request.body),
            other => return Reply::Now(RemotingCommand::not_supported(other)),
        }
        Reply::Now(RemotingCommand::response(response::SUCCESS))
    }

    /// A connection that has gone silent is replaced, but stays open. A stock broker would list this member once for
    /// each, and nobody would read the second share.
    fn connected(&self, connection: &Connection) {
        if let Some(former) = lock(&self.connections).insert(connection.peer(), connection.clone())
        {
            former.close();
        }
    }

    fn closed(&self, _connection: &Connection, _reason: &CloseReason) {
        lock(&self.connections).retain(|_, connection| !connection.is_closed());
        self.changed.notify_one();
    }
}
