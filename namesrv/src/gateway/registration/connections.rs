//! Remembers which registrations have arrived on each open connection, so that repeated ones are recognised
//! by their hash, and that the requests of one broker are handled one after the other. [`crate::liveness`] is told of
//! each request, and decides whether brokers are alive.

use std::collections::{BTreeMap, BTreeSet};

use signpost_raft::machine::Index;
use signpost_remoting::Connection;
use signpost_remoting::connection::{CloseReason, Ended};
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::Registrations;
use crate::errors::ServiceError;
use crate::gateway::senders::host_of;
use crate::routes::command::BrokerKey;

/// The maximum number of brokers on one connection. Usually there is one, and a few if they run in one process.
const BROKERS_PER_CONNECTION_MAX: usize = 256;

/// The maximum number of registrations of one broker that are remembered. A broker with many topics splits them over
/// several.
const REPEATS_MAX: usize = 512;

/// The hash of the header fields and the body of a registration.
pub(super) type RegistrationHash = u128;

/// The open connections of one listener, each with the handle `C` that closes it.
#[derive(Debug, smart_default::SmartDefault)]
pub(super) struct ConnectionRequests<C> {
    connections: BTreeMap<u64, OpenConnection<C>>,
}

#[derive(Debug)]
struct OpenConnection<C> {
    connection: C,
    brokers: BTreeMap<BrokerKey, BrokerRequests>,
}

/// The requests of one broker on one connection.
#[derive(Debug, Default)]
pub(super) struct BrokerRequests {
    /// The latest epoch that earlier connections had renewed when this broker's first request arrived on this one.
    /// A successful registration clears it.
    pub(super) former: Option<Index>,
    /// The registrations that the leader has found unchanged.
    repeats: BTreeSet<RegistrationHash>,
    /// The epoch and the content digest for which `repeats` is valid.
    unchanged_at: Option<(Index, u64)>,
    /// The latest request in the queue. The next request waits for it.
    last: Option<Predecessor>,
}

/// The place of a request in the queue of its broker on its connection.
#[derive(Debug)]
pub(super) struct QueueTicket {
    before: Option<Predecessor>,
    done: Option<oneshot::Sender<Predecessor>>,
}

/// An earlier request. Its channel closes when it has been handled. If it is dropped while it still waits, it sends its
/// own predecessor instead.
#[derive(Debug)]
struct Predecessor(oneshot::Receiver<Predecessor>);

impl QueueTicket {
    /// Waits until all requests before this one have been handled. The next one waits until `self` is dropped.
    pub(super) async fn wait(&mut self) {
        while let Some(Predecessor(before)) = &mut self.before {
            self.before = before.await.ok();
        }
    }
}

impl Drop for QueueTicket {
    fn drop(&mut self) {
        if let (Some(done), Some(before)) = (self.done.take(), self.before.take()) {
            done.send(before).ok();
        }
    }
}

impl<C: Clone> ConnectionRequests<C> {
    /// Queues a request of this broker on this connection. `record_arrival` returns the epoch that earlier connections
    /// have renewed last; `NameService::lead_registration` says what it is for.
    ///
    /// # Errors
    /// There are too many brokers on this connection.
    pub(super) fn arrive(
        &mut self,
        id: u64,
        connection: &C,
        key: &BrokerKey,
        record_arrival: impl FnOnce() -> Option<Index>,
    ) -> Result<QueueTicket, ServiceError> {
        let opened = || OpenConnection { connection: connection.clone(), brokers: BTreeMap::new() };
        let brokers = &mut self.connections.entry(id).or_insert_with(opened).brokers;
        if !brokers.contains_key(key) && brokers.len() >= BROKERS_PER_CONNECTION_MAX {
            return Err(ServiceError::overloaded("brokers on one connection"));
        }
        let new = BrokerRequests { former: record_arrival(), ..BrokerRequests::default() };
        Ok(brokers.entry(key.clone()).or_insert(new).next_ticket())
    }

    /// Records that this broker has unregistered on this connection.
    pub(super) fn leave(&mut self, id: u64, key: &BrokerKey) {
        if let Some(open) = self.connections.get_mut(&id) {
            open.brokers.remove(key);
        }
    }

    pub(super) fn end(&mut self, id: u64) {
        self.connections.remove(&id);
    }

    /// The handle of an open connection.
    pub(super) fn connection(&self, id: u64) -> Option<C> {
        Some(self.connections.get(&id)?.connection.clone())
    }

    /// The requests of this broker, if it has sent one on this connection and that is still open.
    pub(super) fn broker(&mut self, id: u64, key: &BrokerKey) -> Option<&mut BrokerRequests> {
        self.connections.get_mut(&id)?.brokers.get_mut(key)
    }
}

impl BrokerRequests {
    /// The epoch and the content digest at which the leader found this registration unchanged.
    pub(super) fn repeat(&self, hash: RegistrationHash) -> Option<(Index, u64)> {
        self.unchanged_at.filter(|_| self.repeats.contains(&hash))
    }

    /// Records a successful registration. If the leader found it unchanged, `unchanged` holds its hash and the digest
    /// of the registered content.
    pub(super) fn registered(&mut self, epoch: Index, unchanged: Option<(RegistrationHash, u64)>) {
        self.former = None;
        let unchanged_at = unchanged.map(|(_, content_digest)| (epoch, content_digest));
        if self.unchanged_at != unchanged_at {
            self.unchanged_at = unchanged_at;
            self.repeats.clear();
        }
        if self.repeats.len() < REPEATS_MAX {
            self.repeats.extend(unchanged.map(|(hash, _)| hash));
        }
    }

    pub(super) fn next_ticket(&mut self) -> QueueTicket {
        let (done, last) = oneshot::channel();
        QueueTicket { before: self.last.replace(Predecessor(last)), done: Some(done) }
    }
}

/// These methods record each request in [`ConnectionRequests`] and in [`crate::liveness`].
impl Registrations {
    /// Records a request of this broker, and returns its place in the queue.
    ///
    /// # Errors
    /// There are too many brokers on this connection.
    pub(super) fn arrive(
        &self,
        connection: &Connection,
        key: &BrokerKey,
        address: &str,
    ) -> Result<QueueTicket, ServiceError> {
        self.arrive_in(&mut self.requests.lock(), connection, key, address)
    }

    /// Records the broker again if an earlier unregistration has removed its record. Otherwise the leader would not learn
    /// when this connection ends.
    pub(super) fn arrive_again(
        &self,
        id: u64,
        key: &BrokerKey,
        address: &str,
    ) -> Option<QueueTicket> {
        let mut requests = self.requests.lock();
        if requests.broker(id, key).is_some() {
            return None;
        }
        let connection = requests.connection(id)?;
        self.arrive_in(&mut requests, &connection, key, address).ok()
    }

    fn arrive_in(
        &self,
        requests: &mut ConnectionRequests<Connection>,
        connection: &Connection,
        key: &BrokerKey,
        address: &str,
    ) -> Result<QueueTicket, ServiceError> {
        let (id, host) = (connection.id(), host_of(connection));
        let arrived = || {
            let mut connections = self.service.liveness.connections.lock();
            connections.arrived(id, host, key, address, Instant::now())
        };
        requests.arrive(id, connection, key, arrived)
    }

    /// Follows up a successful renewal. `has_ended` says whether its connection has ended meanwhile.
    pub(super) fn after_renewal(&self, id: u64, key: &BrokerKey, has_ended: bool) {
        if has_ended {
            self.service.liveness.tell_leader();
        } else {
            self.service.probe_source_host(id, key);
        }
    }

    pub(in crate::gateway) fn ended(&self, connection: &Connection, ended: &Ended) {
        tracing::debug!(
            peer = %connection.peer(), connection = connection.id(), reason = %ended.reason,
            unanswered = ended.unanswered, last_answer = ended.last_answer_code, "connection ended"
        );
        let id = connection.id();
        self.requests.lock().end(id);
        let by_broker = ended.is_clean_close_by_peer();
        let fin = (ended.reason == CloseReason::ByPeer).then(Instant::now);
        if self.service.liveness.connections.lock().ended(id, by_broker, fin) {
            self.service.liveness.tell_leader();
        }
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;

    use super::*;
    use crate::fake_log::master as key;

    /// Records a request of broker `a` on this connection, and returns all that it has sent there.
    fn arrive(requests: &mut ConnectionRequests<u64>, id: u64) -> &mut BrokerRequests {
        drop(requests.arrive(id, &id, &key("a"), || None).expect("few brokers"));
        requests.broker(id, &key("a")).expect("it has arrived")
    }

    #[test]
    fn a_new_connection_knows_what_former_ones_renewed_until_a_registration_is_acknowledged() {
        let mut requests = ConnectionRequests::default();
        drop(requests.arrive(1, &1, &key("a"), || Some(50)).expect("few brokers"));
        let broker = arrive(&mut requests, 1);
        assert_eq!(broker.former, Some(50));
        broker.registered(60, None);
        assert_eq!(broker.former, None);
        assert_eq!(requests.connection(1), Some(1));
        requests.end(1);
        assert_eq!(requests.connection(1), None);
    }

    #[test]
    fn repeats_are_known_by_their_bytes_epoch_and_digest() {
        let mut requests = ConnectionRequests::default();
        let broker = arrive(&mut requests, 1);
        broker.registered(50, Some((7, 77)));
        assert_eq!(broker.repeat(7), Some((50, 77)));
        assert_eq!(broker.repeat(8), None);
        // The other part of a split registration, of the same content.
        broker.registered(50, Some((8, 77)));
        assert_eq!([7, 8].map(|hash| broker.repeat(hash)), [Some((50, 77)); 2]);
        // The registered content has changed.
        broker.registered(50, Some((8, 78)));
        assert_eq!((broker.repeat(7), broker.repeat(8)), (None, Some((50, 78))));
        // A registration was written to the log, and the digest of the resulting content is not known yet.
        broker.registered(50, None);
        assert_eq!(broker.repeat(8), None);
        // Another connection starts from nothing.
        broker.registered(50, Some((8, 78)));
        assert_eq!(arrive(&mut requests, 2).repeat(8), None);
    }

    #[test]
    fn one_connection_speaks_for_so_many_brokers_only() {
        let mut requests = ConnectionRequests::default();
        for number in 0..BROKERS_PER_CONNECTION_MAX {
            drop(requests.arrive(1, &1, &key(&number.to_string()), || None).expect("few brokers"));
        }
        let untold = || panic!("nobody else hears of it");
        let refused = requests.arrive(1, &1, &key("more"), untold).expect_err("too many");
        assert_eq!(refused.wire().status, 429);
        drop(requests.arrive(2, &2, &key("more"), || None).expect("another connection"));
    }

    #[test]
    fn requests_of_one_broker_take_turns_even_if_some_are_dropped_while_they_wait() {
        let mut requests = ConnectionRequests::default();
        let queue = |()| requests.arrive(1, &1, &key("a"), || None).expect("few brokers");
        let [mut first, mut second, third, mut last] = [(); 4].map(queue);
        assert!(requests.broker(2, &key("a")).is_none(), "another connection");
        assert_eq!(first.wait().now_or_never(), Some(()));
        assert_eq!(second.wait().now_or_never(), None);
        drop((third, second));
        assert_eq!(last.wait().now_or_never(), None);
        drop(first);
        assert_eq!(last.wait().now_or_never(), Some(()));
    }
}
