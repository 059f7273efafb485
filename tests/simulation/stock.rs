//! Stock brokers, which register on port 9876 of every replica again and again: tasks on the clients' host, each
//! with a port of its own. When one's process ends, its port refuses and its connections close.

use std::sync::{Arc, Mutex};

use futures_util::future::join_all;
use signpost_chaos::history::BrokerLifetime;
use signpost_chaos::workload::stock::{BrokerConnection, LEASE_TTL};
use signpost_namesrv::routes::command::BrokerKey;
use signpost_raft::machine::NodeId;
use signpost_testkit::lock;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use crate::network::remoting_address;
use crate::workload::Shared;
use crate::world::stream::Nic;

/// How many there are.
pub(crate) const BROKERS: u64 = 3;
/// The port of the first one.
const FIRST_PORT: u16 = 10_911;
/// Clients of other kinds have other numbers.
const FIRST_CLIENT: u64 = 1_000;

/// Every process of a stock broker that there was in a run.
pub(crate) type Lifetimes = Arc<Mutex<Vec<BrokerLifetime>>>;

/// What can be done to a broker's process.
pub(crate) struct Handle {
    kill: CancellationToken,
    /// Counts how often all its connections were closed.
    closed: watch::Sender<u64>,
}

impl Handle {
    /// Its process ends.
    pub(crate) fn kill(&self) {
        self.kill.cancel();
    }

    /// Closes its connections, as a load balancer or firewall does. The broker lives on.
    pub(crate) fn close_connections(&self) {
        self.closed.send_modify(|times| *times += 1);
    }
}

/// A process of broker `number`, to be run on the clients' host, and what can be done to it.
pub(crate) fn process(
    number: u64,
    shared: Shared,
    lifetimes: Lifetimes,
) -> (Handle, impl Future<Output = ()> + Send + 'static) {
    let (kill, closed) = (CancellationToken::new(), watch::Sender::new(0));
    let (killed, closings) = (kill.clone(), closed.subscribe());
    let run = async move {
        let key = BrokerKey { cluster: "C".into(), name: format!("stock-{number}"), id: 0 };
        let listener = shared.nic.bind(FIRST_PORT + number as u16);
        let began = shared.recorder.now();
        let life = BrokerLifetime {
            key: key.clone(),
            began,
            ended: None,
            may_be_dialled: true,
            lease_ttl: LEASE_TTL,
        };
        lock(&lifetimes).push(life);
        let address = listener.address();
        let accepting = async { while listener.accept().await.is_ok() {} };
        let topics = [0, 1].map(|topic| format!("topic-{topic}-of-{}", key.name));
        let connections = shared.members.all().into_iter().map(|node| {
            let (client, key, connect) = (FIRST_CLIENT + number, key.clone(), shared.nic.clone());
            let recorder = shared.recorder.clone();
            let connection =
                BrokerConnection::new(client, key, address, &topics, recorder, connect);
            keep(connection.signed_with(shared.proof), node, closings.clone())
        });
        let closing = tokio::select! {
            _ = join_all(connections) => shared.recorder.now(),
            () = accepting => shared.recorder.now(),
            closing = async { killed.cancelled().await; shared.recorder.now() } => closing,
        };
        drop(listener);
        let ended = Some((closing, shared.recorder.now()));
        if let Some(life) = lock(&lifetimes).iter_mut().rev().find(|life| life.key == key) {
            life.ended = ended;
        }
    };
    (Handle { kill, closed }, run)
}

/// Registers at one replica again and again.
async fn keep(
    mut connection: BrokerConnection<Nic>,
    node: NodeId,
    mut closings: watch::Receiver<u64>,
) {
    loop {
        let closed = async {
            if closings.changed().await.is_err() {
                std::future::pending::<()>().await;
            }
        };
        connection.register(node, &remoting_address(node), closed).await;
    }
}
