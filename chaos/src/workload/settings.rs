//! What all clients of a run share: where the replicas are, how they are reached, the names, and the history.

use std::fmt::Display;
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use signpost_local::http::ReplicaDialer;
use signpost_namesrv::routes::command::BrokerKey;
use signpost_raft::machine::NodeId;

use super::recorder::Recorder;
use crate::access::proofs::ClientProof;
use crate::scenario::Scenario;

/// The number of a replica, and one of its ports as `host:port`.
pub type Replica = (NodeId, String);
/// Returns the replicas that there are now.
pub type Replicas = Arc<dyn Fn() -> Vec<Replica> + Send + Sync>;

/// What all clients of a run share.
#[derive(Clone)]
pub struct ClientSettings {
    /// Where the replicas serve HTTP.
    pub http: Replicas,
    /// Where the replicas serve RocketMQ's protocol to stock programs.
    pub remoting: Replicas,
    /// How the replicas are reached.
    pub dialer: ReplicaDialer,
    /// The history of the run, and its clock.
    pub recorder: Recorder,
    /// The names of the clients' brokers, topics and keys.
    pub names: Names,
    /// The proof of identity that the clients present with their calls.
    pub proof: ClientProof,
    /// The lease of each client's broker.
    pub lease_ttl: Duration,
    /// The first incarnation of that broker. It must be above those of any former run against this cluster.
    pub incarnation: u64,
}

impl ClientSettings {
    /// The settings of a run that begins now, without credentials and stock brokers. All names begin with `prefix`.
    pub(crate) fn new(scenario: &Scenario, http: Replicas, prefix: &str) -> ClientSettings {
        ClientSettings {
            http,
            remoting: Arc::new(Vec::new),
            dialer: ReplicaDialer::default(),
            recorder: Recorder::new(scenario.operations_max, scenario.answer_bytes_max),
            names: Names::new(prefix),
            proof: ClientProof::Nothing,
            lease_ttl: scenario.lease_ttl(),
            incarnation: UNIX_EPOCH.elapsed().map_or(1, |since| since.as_millis() as u64),
        }
    }

    /// The topics and keys that clients use at this moment.
    pub(crate) fn shared_names(&self) -> SharedNames {
        self.names.shared(self.recorder.now())
    }
}

/// Topics and keys of one period: few, so that the clients conflict.
const TOPICS: usize = 5;
const KEYS: usize = 3;
/// How long the clients use the same topics and keys. The search for a linearization judges each key separately, and can
/// handle only short histories.
const PERIOD: Duration = Duration::from_secs(3);

/// The prefix of all names in a run that starts its own cluster.
pub(crate) const OWN_PREFIX: &str = "chaos";

/// The names that a run uses. They begin with a prefix of its own, so that a run against a cluster in use touches
/// nothing of anybody else's.
#[derive(Debug, Clone)]
pub struct Names {
    /// The prefix of the names of brokers and topics.
    pub prefix: String,
    /// The RocketMQ cluster of all brokers that exist in the name service alone.
    pub cluster: String,
    /// The namespace of all keys.
    pub namespace: String,
}

impl Names {
    /// Names that all begin with this prefix.
    pub(crate) fn new(prefix: &str) -> Names {
        let (cluster, namespace) = (format!("{prefix}-cluster"), format!("{prefix}-kv"));
        Names { prefix: prefix.to_owned(), cluster, namespace }
    }

    pub(crate) fn broker(&self, name: impl Display) -> BrokerKey {
        BrokerKey { cluster: self.cluster.clone(), name: format!("{}-{name}", self.prefix), id: 0 }
    }

    /// The topics and keys that clients use at this moment of the run.
    pub(crate) fn shared(&self, moment: Duration) -> SharedNames {
        let period = moment.as_secs() / PERIOD.as_secs();
        let topics = (0..TOPICS).map(|topic| format!("{}-topic-{period}-{topic}", self.prefix));
        let keys = (0..KEYS).map(|key| format!("key-{period}-{key}"));
        SharedNames { topics: topics.collect(), keys: keys.collect() }
    }

    /// The topic that the producers send to.
    pub(crate) fn sent_topic(&self) -> String {
        format!("{}-messages", self.prefix)
    }
}

/// The topics and keys that all clients use, so that their calls conflict.
#[derive(Debug, Clone)]
pub struct SharedNames {
    /// Three topics at least.
    pub topics: Vec<String>,
    /// Keys in the clients' namespace.
    pub keys: Vec<String>,
}
