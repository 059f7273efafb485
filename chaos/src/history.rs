//! What clients did and what they were answered. Also which role each replica was seen in, and when.
//!
//! An [`Operation`] can also be stored as one line of JSON.

use std::time::Duration;

use derive_more::Display;
use serde::{Deserialize, Serialize, Serializer};
use signpost_client::types::PENDING_TOPICS;
use signpost_mq::MessageQueue;
use signpost_namesrv::routes::command::{BrokerKey, RouteCommand, RouteOutcome};
use signpost_raft::machine::{Index, NodeId, Term};

/// Clients from this number up to `FIRST_OF_STORMS` are intruders: enforced access control must refuse their writes.
pub(crate) const FIRST_INTRUDER: u64 = 5_000_000;
/// The first client number of storms. All other clients have lower ones, because a run may have any number of storms.
pub(crate) const FIRST_OF_STORMS: u64 = 6_000_000;

/// An offset in a queue of the run's topic.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Display, Serialize, Deserialize)]
#[display("{broker}:{queue} offset {offset}")]
pub struct Place {
    /// The broker's name, which all members of its group have.
    pub(crate) broker: String,
    pub(crate) queue: u32,
    /// The position in that queue, from 0.
    pub(crate) offset: i64,
}

impl Place {
    pub(crate) fn new(broker: &str, queue: u32, offset: i64) -> Place {
        Place { broker: broker.to_owned(), queue, offset }
    }

    pub(crate) fn of(queue: &MessageQueue, offset: i64) -> Place {
        Place::new(&queue.broker_name, queue.queue_id, offset)
    }
}

/// One call of one client.
#[derive(Debug, Clone, Serialize)]
pub struct Operation {
    /// Who called. A client makes one call at a time.
    pub client: u64,
    /// The replica that was asked; 0 for a send.
    pub replica: NodeId,
    /// When the call was made, since the run began, by a clock that all clients share.
    pub began: Duration,
    /// When its outcome was known, by the same clock.
    pub ended: Duration,
    /// What was asked for.
    pub call: Call,
    /// What the client learned.
    pub outcome: Outcome,
}

/// What was asked for.
#[derive(Debug, Clone, Serialize)]
#[allow(clippy::large_enum_variant, reason = "all calls are kept to the end")]
pub enum Call {
    /// A write, as the log should hold it.
    Write(RouteCommand),
    /// A read of the tables.
    Read(Read),
    /// Renews a lease; nothing in the tables shows it.
    Heartbeat(Heartbeat),
    /// A message to a broker. The name cluster only led the producer there.
    Send(Message),
    /// A registration as a stock broker repeats it, on port 9876.
    Renewal(Renewal),
}

/// A read.
#[derive(Debug, Clone, Serialize)]
pub struct Read {
    /// What is read.
    pub what: ReadTarget,
    /// True for a linearizable read, false for a local one.
    pub linearizable: bool,
    /// The index below which no answer is good enough.
    pub min_index: Option<Index>,
    /// A waiting read waits for a change above this index, which also acts as a `min_index`.
    pub after: Option<Index>,
}

impl Read {
    /// A linearizable read that does not wait.
    pub fn linearizable(what: ReadTarget) -> Read {
        Read { what, linearizable: true, min_index: None, after: None }
    }
}

/// What is read.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub enum ReadTarget {
    /// One topic's route.
    Route(String),
    /// The routes of some topics, at one index.
    Routes(Vec<String>),
    /// The value of a key: its namespace and name.
    Kv(String, String),
    /// All live brokers.
    Brokers,
}

/// A renewal of a lease.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Heartbeat {
    pub(crate) key: BrokerKey,
    /// The process that holds the registration.
    pub(crate) incarnation: u64,
    /// The registration.
    pub(crate) epoch: Index,
}

/// A registration (`REGISTER_BROKER`) that a stock broker repeats again and again.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Renewal {
    pub(crate) key: BrokerKey,
    /// The ttl that the broker asks for, in milliseconds.
    pub(crate) lease_ttl_ms: u64,
}

/// One process of a stock broker, from its start to its end.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct BrokerLifetime {
    pub(crate) key: BrokerKey,
    /// From this time on its port accepted connections.
    pub(crate) began: Duration,
    /// When its sockets began to close, and when all had closed; None: it lives.
    pub(crate) ended: Option<(Duration, Duration)>,
    /// Replicas may find out that its port refuses: its connections come from the host that it registers.
    pub(crate) may_be_dialled: bool,
    pub(crate) lease_ttl: Duration,
}

/// A message that a producer sends.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Message {
    /// The topic that it is sent to.
    pub topic: String,
    /// Its body, which no other message of the run has.
    pub id: String,
}

/// What became of a call (docs/GUARANTEES.md, "Outcomes").
#[derive(Debug, Clone, Serialize)]
pub enum Outcome {
    /// It was done.
    Answered(Answer),
    /// It surely was not done.
    Refused(String),
    /// It may have been done, once, at any time since.
    Unknown(String),
}

/// The reason of an unknown outcome if the answer lacks the headers that every answer must have.
pub(crate) const WITHOUT_HEADERS: &str = "an answer without Signpost-Index or Signpost-Consistency";

/// Why a call does not count as done.
#[derive(Debug, Display)]
pub enum Failure {
    /// It surely was not done.
    Refused(String),
    /// It may have been done.
    Unknown(String),
}

/// The answer to a read, or to a write that was done.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub struct Answer {
    /// For a write, the index of its entry as the body says; for a read, `Signpost-Index`. For heartbeats and sends it
    /// means nothing.
    pub index: Index,
    /// `Signpost-Modified`.
    pub modified: Option<Index>,
    /// False for a read that was answered with 404: what it asked for does not exist.
    pub found: bool,
    /// The JSON body, as it was received.
    #[serde(serialize_with = "as_text")]
    pub body: Vec<u8>,
    /// How many attempts a send took; 0 for all other calls, which are one attempt each.
    pub attempts: u32,
    /// For a send: where the broker says that the message is.
    #[serde(skip)]
    pub place: Option<Box<Place>>,
    /// For a registration or a patch: the epoch of the registration.
    pub epoch: Option<Index>,
    /// For a registration or a heartbeat: the ttl that was granted, in milliseconds.
    pub lease_ttl_ms: Option<u64>,
    /// Another replica led, as far as the one that answered knew.
    pub at_follower: bool,
    /// `Signpost-Consistency`: was it a linearizable answer?
    pub linearizable: Option<bool>,
    /// `Signpost-Cluster`, the history that all indices belong to.
    pub cluster: Option<String>,
}

impl Answer {
    /// The body. It is `null` if it is no JSON.
    pub(crate) fn json(&self) -> serde_json::Value {
        serde_json::from_slice(&self.body).unwrap_or_default()
    }
}

/// Serializes a body as text, and not as an array of bytes.
fn as_text<S: Serializer>(body: &[u8], to: S) -> Result<S::Ok, S::Error> {
    to.serialize_str(&String::from_utf8_lossy(body))
}

impl Operation {
    /// What it was answered, if it was done.
    pub fn answer(&self) -> Option<&Answer> {
        if let Outcome::Answered(answer) = &self.outcome { Some(answer) } else { None }
    }

    /// The size of its answer's body.
    pub(crate) fn answer_bytes(&self) -> usize {
        self.answer().map_or(0, |answer| answer.body.len())
    }

    /// Its command, if it is a write.
    pub fn write(&self) -> Option<&RouteCommand> {
        if let Call::Write(command) = &self.call { Some(command) } else { None }
    }

    /// Its request, if it is a read.
    pub fn read(&self) -> Option<&Read> {
        if let Call::Read(read) = &self.call { Some(read) } else { None }
    }

    /// The stock broker that it registers.
    pub(crate) fn stock_broker(&self) -> Option<&BrokerKey> {
        if let Call::Renewal(renewal) = &self.call { Some(&renewal.key) } else { None }
    }

    /// The index of its answer, if it is a read or a write that was done. Of other calls an index means nothing.
    pub(crate) fn index(&self) -> Option<Index> {
        let answer = self.answer()?;
        matches!(self.call, Call::Write(_) | Call::Read(_)).then_some(answer.index)
    }

    pub(crate) fn is_acknowledged_write(&self) -> bool {
        self.write().is_some() && self.answer().is_some()
    }

    pub(crate) fn is_linearizable_read(&self) -> bool {
        self.read().is_some_and(|read| read.linearizable)
    }

    /// Whether it sends a message to a broker.
    pub fn is_send(&self) -> bool {
        matches!(self.call, Call::Send(_))
    }

    /// Whether its client is an intruder, who has no permission for its writes.
    pub fn is_by_intruder(&self) -> bool {
        (FIRST_INTRUDER..FIRST_OF_STORMS).contains(&self.client)
    }

    /// Whether it was refused because its client may not do this.
    pub fn is_denied(&self) -> bool {
        match &self.outcome {
            Outcome::Answered(_) => false,
            Outcome::Refused(why) => why.starts_with("401 ") || why.starts_with("403 "),
            // On port 9876 any refusal counts as unknown.
            Outcome::Unknown(why) => why.contains("access denied by Signpost"),
        }
    }

    /// Describes the operation in one line, for a person.
    pub fn line(&self) -> String {
        let outcome = match &self.outcome {
            Outcome::Answered(answer) => {
                let body = String::from_utf8_lossy(&answer.body);
                format!("index {} modified {:?} {body:.200}", answer.index, answer.modified)
            }
            Outcome::Refused(why) => format!("refused: {why}"),
            Outcome::Unknown(why) => format!("unknown: {why}"),
        };
        let (client, replica, call) = (self.client, self.replica, format!("{:?}", self.call));
        let (began, ended) = (self.began.as_micros(), self.ended.as_micros());
        format!("[{began}..{ended} us] client {client} at {replica}: {call:.300} -> {outcome}")
    }
}

pub(crate) fn has_effect(outcome: &RouteOutcome) -> bool {
    match outcome {
        RouteOutcome::Registered { changed, .. } => *changed,
        RouteOutcome::Unregistered { removed } => *removed,
        RouteOutcome::Expired => true,
        RouteOutcome::Written { changed } => *changed > 0,
        RouteOutcome::Refused(_) => false,
    }
}

/// What distinguishes a write from all others of a run, if there is something.
pub(crate) fn identity(command: &RouteCommand) -> Option<String> {
    let (what, key, claim) = match command {
        RouteCommand::Register(write) => ("register", &write.key, write.claim?),
        RouteCommand::Patch(write) => ("patch", &write.key, write.claim),
        RouteCommand::Unregister(write) => ("unregister", &write.key, write.claim?),
        // No workload writes a value twice. The brokers' pending topics are written by the name service itself.
        RouteCommand::PutKv { namespace, key, value, .. } if namespace != PENDING_TOPICS => {
            return Some(format!("put {namespace}/{key} {value}"));
        }
        _ => return None,
    };
    Some(format!("{what} {}/{} {claim:?}", key.cluster, key.name))
}

/// The role of a replica that was replaced or removed.
pub(crate) const GONE: &str = "gone";

/// A moment from which on a replica had a role.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct RoleChange {
    /// When the replica was asked, since the run began.
    pub(crate) at: Duration,
    pub(crate) node: NodeId,
    /// The role in its status; `silent` when it did not answer, `gone` when it was replaced or removed.
    pub(crate) role: String,
    pub(crate) term: Term,
}
