//! The questions that a replica asks another one about brokers, and how they are answered. Each replica also polls
//! the others for new connections ([`super::others`]).
//!
//! Members of the first release support only [`Request::ConnectionStates`], which asks which connections of some
//! brokers they have. So all members are asked that first, with [`marker_key`] at the end of the list. A member that
//! also supports [`Request::Probe`] answers `Open` for that key, and can then be asked to dial.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use futures_util::{StreamExt as _, stream};
use signpost_raft::machine::NodeId;
use tokio::time::{Instant, sleep};

use super::address::{port_of, socket_of};
use super::connections::LiveBroker;
use super::evidence::{ConnectionState, Dialled, Probe, Probed, marker_key};
use super::others::{ChangeCursor, Connected};
use crate::routes::command::BrokerKey;
use crate::service::NameService;
use crate::service::request::Request;

/// How many addresses are dialled at once.
const DIALS_AT_ONCE: usize = 512;
/// The pause between two questions about new connections.
const INTERVAL: Duration = Duration::from_secs(1);
/// How long a replica has to answer a question about new connections.
const ANSWER_TIMEOUT: Duration = Duration::from_millis(500);
/// How many brokers are in one answer. The others are in the next one.
const BROKERS_MAX: usize = 4_096;

impl NameService {
    /// Asks a member which connections of these brokers it has. The second part of the answer says whether it can be
    /// asked to dial them.
    pub(super) async fn ask_connection_states(
        &self,
        member: NodeId,
        keys: &[BrokerKey],
        deadline: Instant,
    ) -> Option<(Vec<ConnectionState>, bool)> {
        if member == self.config.node_id {
            return Some((self.connection_states(keys), true));
        }
        let asked = Request::ConnectionStates(keys.iter().cloned().chain([marker_key()]).collect());
        let mut states: Vec<ConnectionState> = self.ask(member, asked, deadline).await?;
        let dials = states.pop() == Some(ConnectionState::Open);
        (states.len() == keys.len()).then_some((states, dials))
    }

    pub(crate) async fn ask_to_probe(
        &self,
        member: NodeId,
        probes: &[Probe],
        deadline: Instant,
    ) -> Option<Vec<Probed>> {
        let probed: Vec<Probed> =
            self.ask(member, Request::Probe(probes.to_vec()), deadline).await?;
        (probed.len() == probes.len()).then_some(probed)
    }

    pub(crate) fn connection_states(&self, keys: &[BrokerKey]) -> Vec<ConnectionState> {
        let view = self.published.load();
        let connections = self.liveness.connections.lock();
        let state = |key: &BrokerKey| match *key == marker_key() {
            true => ConnectionState::Open,
            false => connections.state_of(key, LiveBroker::of(&view.tables, key)),
        };
        keys.iter().map(state).collect()
    }

    /// Finds out whether these brokers listen where they are registered, as far as this replica may dial there, and
    /// when they were heard here.
    pub(crate) async fn probe(&self, probes: &[Probe]) -> Vec<Probed> {
        let found: Vec<(Probed, Option<SocketAddr>)> = {
            let (view, now) = (self.published.load(), Instant::now());
            let find = |Probe { key, epoch, allowed_host }: &Probe| {
                let live = LiveBroker::of(&view.tables, key);
                let ages = self.liveness.connections.lock().ages(key, live, now);
                let address = live.filter(|of| of.epoch == *epoch).map(|of| of.address);
                let may_dial = |ip| *allowed_host == Some(ip) || self.liveness.may_dial(key, ip);
                let registered = address.and_then(socket_of).filter(|at| may_dial(at.ip()));
                let at_listen_host = || {
                    let listen_host = self.liveness.listen_host(key, *epoch).or(*allowed_host)?;
                    Some(SocketAddr::new(listen_host, port_of(address?)?))
                };
                let socket =
                    registered.or_else(at_listen_host).filter(|at| self.is_one_host(at.ip()));
                let is_closed_alone =
                    socket.is_none() && self.liveness.connections.lock().is_closed_alone(key, now);
                (Probed { is_closed_alone, ..ages }, socket)
            };
            probes.iter().map(find).collect()
        };
        let probed = found.into_iter().map(|(probed, socket)| async move {
            let Some(socket) = socket else { return probed };
            Probed { dialled: Some((socket.ip(), self.liveness.dial(socket).await)), ..probed }
        });
        stream::iter(probed).buffered(DIALS_AT_ONCE).collect().await
    }

    /// Finds out whether anybody listens at these addresses. The leader names only addresses that may be dialled.
    pub(crate) async fn dial_all(&self, sockets: &[SocketAddr]) -> Vec<Dialled> {
        let dials: Vec<_> = sockets.iter().map(|socket| self.liveness.dial(*socket)).collect();
        stream::iter(dials).buffered(DIALS_AT_ONCE).collect().await
    }

    /// Follows the connections of brokers to the other replicas, until this future is dropped.
    pub(crate) async fn follow_connections(self: Arc<Self>) {
        loop {
            sleep(INTERVAL).await;
            let deadline = Instant::now() + ANSWER_TIMEOUT;
            let asked = self.other_members().into_iter().map(|id| self.ask_connected(id, deadline));
            let answers = join_all(asked).await.into_iter().flatten().collect();
            let mut known = self.liveness.others.lock();
            known.record_answers(answers);
            if known.has_unreported() {
                self.liveness.tell_leader();
            }
        }
    }

    async fn ask_connected(&self, id: NodeId, deadline: Instant) -> Option<(NodeId, Connected)> {
        let (cursor, answers) = {
            let others = self.liveness.others.lock();
            (others.cursor(id), others.answers(id))
        };
        // A replica of the first release cannot read the question.
        if !answers && !self.ask_connection_states(id, &[], deadline).await?.1 {
            return None;
        }
        Some((id, self.ask(id, Request::Connected(cursor), deadline).await?))
    }

    /// The brokers that have connected to this replica after this cursor.
    pub(crate) fn connected(&self, after: ChangeCursor) -> Connected {
        self.liveness.connections.lock().connected(after, BROKERS_MAX)
    }
}
