//! The name service as the HTTP API and the gateway for RocketMQ's protocol call it.
//!
//! Every replica accepts every call. A replica answers reads itself ([`NameService::reads`]). Other calls take three
//! steps: `access` admits the caller, `forwarding` takes the call to the leader, and `calls` executes it there.
//!
//! | file | holds |
//! | --- | --- |
//! | this file | [`NameService`], and what it says about itself |
//! | `forwarding` | takes a call to the leader, and receives it there |
//! | `calls` | **start here**: the methods for most calls, and what the leader does with each call |
//! | `request` | what can be asked and answered |
//! | `access`, `signing_secrets` | who a caller is, and whether a call is allowed ([`crate::access`]) |
//! | `doubt` | why a signature does not count, in the words of a refusal |
//! | `access_calls`, `access_changes` | changes of access control: what callers ask for, and what the leader does |
//! | `drains` | drains begin and end, and their time is counted |
//! | `explain` | adds what only the leader knows to the explanation of a topic |
//! | `overview` | the state of all replicas, for the console |
//! | `upgrade` | the end of a rolling upgrade |
//! | `background` | starts the background tasks; tells leases and waiting reads what has changed in the tables |
//! | `catch_up` | a new replica's first callers wait, for a short time, until it has the whole log |
//! | `moved` | tells the leader when this replica has another address |
//! | `planted` | a wrapper around the dispatch, with bugs for tests |

mod access;
mod access_calls;
mod access_changes;
mod background;
mod calls;
mod catch_up;
mod doubt;
mod drains;
mod explain;
pub(crate) mod forwarding;
mod moved;
pub(crate) mod overview;
mod planted;
pub(crate) mod request;
mod signing_secrets;
mod upgrade;

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use signpost_raft::machine::NodeId;
use tokio::sync::{SetOnce, broadcast};
use tokio_util::sync::CancellationToken;

pub(crate) use self::access::AccessControl;
pub(crate) use self::calls::AdmittedCaller;
pub(crate) use self::doubt::Doubt;
pub(crate) use self::drains::DrainClocks;
pub use self::forwarding::call_handler;
pub(crate) use self::forwarding::explain_old_leader;
pub(crate) use self::upgrade::SUPPORTED_VERSION;
use crate::access::AccessMode;
use crate::alarms::{Alarms, CERTIFICATE_ENDS, DATA_MISSING};
use crate::background_tasks::BackgroundTasks;
use crate::concurrency_limit::ConcurrencyLimit;
use crate::config::NodeConfig;
use crate::controller::Controller;
use crate::keyed_locks::KeyedLocks;
use crate::lessor::Lessor;
use crate::liveness::Liveness;
use crate::log::{Log, Proposer, ReadRounds, Status};
use crate::machine::PublishedTables;
use crate::reads::Reads;
use crate::routes::RegistrationChange;
use crate::routes::command::BrokerKey;
use crate::tally::Tally;
use crate::topics::Topics;

/// The name service of one replica. [`crate::node`] makes it.
pub struct NameService {
    pub(crate) config: NodeConfig,
    pub(crate) log: Arc<dyn Log>,
    pub(crate) rounds: Arc<ReadRounds>,
    pub(crate) published: Arc<PublishedTables>,
    pub(crate) reads: Reads,
    pub(crate) lessor: Arc<Lessor>,
    /// The leader compares one registration of a broker at a time.
    pub(crate) registration_locks: KeyedLocks<BrokerKey>,
    pub(crate) proposals: Proposer,
    pub(crate) alarms: Arc<Alarms>,
    pub(crate) access: AccessControl,
    /// Registrations that begin and end in this replica's tables, with cause and index. A subscriber that falls too far
    /// behind gets an error, and looks at the tables instead. `None` means that a snapshot has replaced them.
    pub(crate) registrations: broadcast::Sender<Option<RegistrationChange>>,
    pub(crate) outgoing_limit: ConcurrencyLimit,
    pub(crate) outgoing_vital_limit: ConcurrencyLimit,
    pub(crate) incoming_limit: ConcurrencyLimit,
    pub(crate) counters: ServiceCounters,
    pub(crate) drains: DrainClocks,
    /// It is set once the endpoints may answer from the tables (`catch_up.rs`).
    pub(crate) first_catch_up: SetOnce<()>,
    /// Whether the processes of brokers are still there, by their connections and their ports.
    pub(crate) liveness: Liveness,
    /// Changes of topics on their way to the brokers.
    pub(crate) topics: Topics,
    /// Elects the masters of broker groups.
    pub(crate) controller: Controller,
    /// Counts the requests of RocketMQ's protocol.
    pub(crate) tally: Arc<Tally>,
    pub(crate) stop: CancellationToken,
    pub(crate) background: BackgroundTasks,
}

/// Counted since start.
#[derive(Debug, Default)]
pub(crate) struct ServiceCounters {
    pub(crate) forwards: AtomicU64,
    pub(crate) forwards_failed: AtomicU64,
    pub(crate) forwarded: AtomicU64,
    pub(crate) expired_silent: AtomicU64,
    pub(crate) expired_closed: AtomicU64,
    pub(crate) unregistered: AtomicU64,
    pub(crate) registered: AtomicU64,
    pub(crate) superseded: AtomicU64,
}

/// The metrics that tests look at.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[expect(missing_docs, reason = "`http/replica_metrics.rs` says what each number means")]
pub struct Counters {
    pub brake_holds: bool,
    pub renewed: u64,
    pub expired_closed: u64,
    pub forwards: u64,
    pub denied: u64,
    pub observed: u64,
    pub waiters: usize,
}

impl NameService {
    /// What this replica knows of itself and its cluster.
    pub fn status(&self) -> Status {
        self.log.status()
    }

    /// The members of the cluster, without this replica.
    pub(crate) fn other_members(&self) -> Vec<NodeId> {
        let members = self.log.status().members.into_iter().map(|member| member.id);
        members.filter(|id| *id != self.config.node_id).collect()
    }

    /// Whether everybody may read and change routes, as with RocketMQ's own name server.
    pub fn is_open(&self) -> bool {
        self.access.mode() == AccessMode::Open
    }

    /// Raises the alarm about this replica's certificates. `None` means that nothing is wrong with them, and the alarm
    /// ends.
    pub fn set_certificate_alarm(&self, problem: Option<String>) {
        self.alarms.set(CERTIFICATE_ENDS, problem);
    }

    /// Raises the alarm about missing files in this replica's data directory. `None` ends the alarm.
    pub fn set_data_alarm(&self, problem: Option<String>) {
        self.alarms.set(DATA_MISSING, problem);
    }

    /// Reads of the tables.
    pub fn reads(&self) -> &Reads {
        &self.reads
    }

    /// The deadline of a call that begins now and names none.
    pub(crate) fn deadline(&self) -> tokio::time::Instant {
        tokio::time::Instant::now() + self.config.timings.call_timeout
    }

    /// Stops the background tasks and ends waiting reads. Later calls are refused, because this replica is stopping.
    pub async fn shutdown(&self) {
        self.stop.cancel();
        self.background.tracker.close();
        self.background.tracker.wait().await;
    }

    /// Some of this replica's metrics, for tests.
    pub fn counters(&self) -> Counters {
        let (_, brake_holds) = self.lessor.gauges();
        let read = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
        Counters {
            brake_holds,
            renewed: read(&self.lessor.counters.renewed),
            expired_closed: read(&self.counters.expired_closed),
            forwards: read(&self.counters.forwards),
            denied: read(&self.access.denied),
            observed: read(&self.access.observed),
            waiters: self.reads.waiters(),
        }
    }
}

#[cfg(test)]
mod tests;
