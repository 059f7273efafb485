//! The history as it grows. Its length and its size are limited, and a run that reaches a limit says so.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use signpost_raft::machine::NodeId;
use tokio::time::Instant;

use crate::faults::record::FaultRecord;
use crate::history::{BrokerLifetime, Call, Operation, Outcome};

/// How many operations are kept beyond the limit, for the calls in flight when a full history ends a run. Without them it
/// would seem that nobody had asked for some writes in the log.
const UNDER_WAY: usize = 50_000;

/// Records what the clients of a run did and were answered. Clones share one history.
#[derive(Debug, Clone)]
pub struct Recorder {
    begun: Instant,
    history: Arc<Mutex<Recorded>>,
    operations_max: usize,
    answer_bytes_max: usize,
    /// The processes of stock brokers, in the order of their starts.
    pub lifetimes: Arc<Mutex<Vec<BrokerLifetime>>>,
    /// The faults of a chaos run, in the order of their beginnings.
    pub faults: Arc<Mutex<Vec<FaultRecord>>>,
}

#[derive(Debug, Default)]
struct Recorded {
    operations: Vec<Operation>,
    answer_bytes: usize,
    /// The latest time that was given out.
    latest: Duration,
}

impl Recorder {
    /// An empty history; the run begins now. It is full with `operations_max` operations, or when their answers have
    /// `answer_bytes_max` bytes.
    pub fn new(operations_max: usize, answer_bytes_max: usize) -> Recorder {
        let (begun, (history, lifetimes, faults)) = (Instant::now(), Default::default());
        Recorder { begun, history, operations_max, answer_bytes_max, lifetimes, faults }
    }

    /// The time since the run began. No two calls get the same time: in a simulation, many things happen in one
    /// tick of the clock, and the checkers must know what came first.
    pub fn now(&self) -> Duration {
        let mut history = self.history.lock();
        history.latest = self.begun.elapsed().max(history.latest + Duration::from_nanos(1));
        history.latest
    }

    /// Adds a call that ends now.
    pub fn record(
        &self,
        client: u64,
        replica: NodeId,
        began: Duration,
        call: Call,
        outcome: Outcome,
    ) {
        let operation = Operation { client, replica, began, ended: self.now(), call, outcome };
        let mut history = self.history.lock();
        if history.operations.len() < self.operations_max.saturating_add(UNDER_WAY) {
            history.answer_bytes += operation.answer_bytes();
            history.operations.push(operation);
        }
    }

    /// The first result of `look` at the operations so far.
    pub fn find<T>(&self, look: impl FnMut(&Operation) -> Option<T>) -> Option<T> {
        self.history.lock().operations.iter().find_map(look)
    }

    /// How many operations there are.
    pub fn count(&self) -> usize {
        self.history.lock().operations.len()
    }

    /// Whether the run must end because the history is full.
    pub(crate) fn is_full(&self) -> bool {
        let history = self.history.lock();
        history.operations.len() >= self.operations_max
            || history.answer_bytes >= self.answer_bytes_max
    }

    /// Takes all operations.
    pub fn take(&self) -> Vec<Operation> {
        std::mem::take(&mut self.history.lock().operations)
    }
}
