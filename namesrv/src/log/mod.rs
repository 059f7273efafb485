//! The replicated log, as the name service needs it.
//!
//! [`Log`] is the interface to [`signpost_raft`]. Tests replace it by a log that delays, refuses and forgets
//! (`fake_log`). [`ReadRounds`] confirms read-index rounds, and [`Proposer`] proposes commands. Both turn the log's
//! errors into [`ServiceError`]s, and have permits that limit the calls in progress.
//!
//! [`Log::read_index`] goes through `planted.rs`, which holds planted bugs for tests. In a release build it only passes
//! the call on.

mod planted;
mod rounds;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use signpost_raft::machine::{Index, NodeId, Term};
pub(crate) use signpost_raft::members::MemberError;
pub(crate) use signpost_raft::reach::Trouble;
pub(crate) use signpost_raft::replica::{Applied, CallError, ProposeError};
use signpost_raft::replica::{Replica, RunningReplica};
pub(crate) use signpost_raft::rounds::{ReadError, Round};
pub(crate) use signpost_raft::status::{Member, MemberRole, Role, Status};
use tokio::sync::watch;
use tokio::time::{Instant, timeout_at};

pub(crate) use self::rounds::{Freshness, ReadRounds, removed};
use crate::access::{ACCESS_VERSION, Caller};
use crate::answers::Written;
use crate::concurrency_limit::ConcurrencyLimit;
use crate::errors::{ServiceError, Unavailable};
use crate::machine::{PublishedTables, RouteMachine, wall_clock_ms};
use crate::routes::command::{Refusal, RouteCommand, RouteOutcome};

/// A future that returns the outcome of a proposed command.
pub(crate) type ProposeFuture<'a> = BoxFuture<'a, Result<Applied<RouteOutcome>, ProposeError>>;

/// A future that returns a confirmed read-index round.
pub(crate) type RoundFuture<'a> = BoxFuture<'a, Result<Round, ReadError>>;

/// A future that returns the log index of a membership change or of a snapshot.
pub(crate) type AdminFuture<'a> = BoxFuture<'a, Result<Index, MemberError>>;

/// One replica's log. Every asynchronous operation takes a deadline, except [`Log::propose_until_known`] and
/// [`Log::look_for`].
pub(crate) trait Log: Send + Sync + 'static {
    /// Proposes a command. Returns when it is applied and published here. Only the leader can do this, and if a term is
    /// given, only in that term.
    fn propose(
        &self,
        command: RouteCommand,
        term: Option<Term>,
        deadline: Instant,
    ) -> ProposeFuture<'_>;

    /// Like [`Log::propose`], but waits until the command is applied here, or this replica cannot learn its outcome.
    fn propose_until_known(&self, command: RouteCommand, term: Option<Term>) -> ProposeFuture<'_>;

    /// Waits for a read-index round that begins after this call (Raft thesis, section 6.4). Returns when this replica
    /// has applied and published everything up to the round's index.
    ///
    /// If `early` is given, the call also returns as soon as `early` reaches the round's index. The caller then reads
    /// early tables, which show the result of a command with many topics that is still being applied (`routes::early`).
    fn read_index<'a>(
        &'a self,
        deadline: Instant,
        early: Option<&'a watch::Sender<Index>>,
    ) -> RoundFuture<'a>;

    /// What this replica knows of itself and its cluster. This call is cheap.
    fn status(&self) -> Status;

    /// Subscribes to changes of the status.
    fn watch(&self) -> watch::Receiver<Status>;

    /// How long each other member takes to answer. `None` means that it does not answer.
    fn round_trips(&self) -> BTreeMap<NodeId, Option<Duration>>;

    /// The bytes in use on the disk. `None` means that this log has no disk.
    fn disk_bytes(&self) -> Option<u64> {
        None
    }

    /// Sends a request to the name service of another replica, and returns its answer.
    fn call(
        &self,
        to: NodeId,
        request: Vec<u8>,
        deadline: Instant,
    ) -> BoxFuture<'_, Result<Vec<u8>, CallError>>;

    /// Adds a replica as a learner.
    fn add_learner(&self, id: NodeId, peer: String, deadline: Instant) -> AdminFuture<'_>;

    /// Makes a learner a voter.
    fn promote(&self, id: NodeId, deadline: Instant) -> AdminFuture<'_>;

    /// Removes a member.
    fn remove(&self, id: NodeId, deadline: Instant) -> AdminFuture<'_>;

    /// Checks whether a member answers at this address, and if so uses the address from now on. This needs no leader.
    fn look_for<'a>(&'a self, id: NodeId, peer: &'a str) -> BoxFuture<'a, ()>;

    /// Hands the leadership over to another voter.
    fn transfer(&self, to: NodeId, deadline: Instant) -> BoxFuture<'_, Result<(), MemberError>>;

    /// Saves a snapshot of this replica's tables.
    fn snapshot(&self, deadline: Instant) -> AdminFuture<'_>;
}

impl Log for Replica<RouteMachine> {
    fn propose(
        &self,
        command: RouteCommand,
        term: Option<Term>,
        deadline: Instant,
    ) -> ProposeFuture<'_> {
        Box::pin(Replica::propose(self, command, term, deadline))
    }

    fn propose_until_known(&self, command: RouteCommand, term: Option<Term>) -> ProposeFuture<'_> {
        Box::pin(Replica::propose_until_known(self, command, term))
    }

    fn read_index<'a>(
        &'a self,
        deadline: Instant,
        early: Option<&'a watch::Sender<Index>>,
    ) -> RoundFuture<'a> {
        planted::read_index(self, deadline, early)
    }

    fn status(&self) -> Status {
        RunningReplica::status(self)
    }

    fn watch(&self) -> watch::Receiver<Status> {
        RunningReplica::watch(self)
    }

    fn round_trips(&self) -> BTreeMap<NodeId, Option<Duration>> {
        RunningReplica::round_trips(self)
    }

    fn disk_bytes(&self) -> Option<u64> {
        Some(RunningReplica::disk_bytes(self))
    }

    fn call(
        &self,
        to: NodeId,
        request: Vec<u8>,
        deadline: Instant,
    ) -> BoxFuture<'_, Result<Vec<u8>, CallError>> {
        Box::pin(RunningReplica::call(self, to, request, deadline))
    }

    fn add_learner(&self, id: NodeId, peer: String, deadline: Instant) -> AdminFuture<'_> {
        Box::pin(RunningReplica::add_learner(self, id, peer, deadline))
    }

    fn promote(&self, id: NodeId, deadline: Instant) -> AdminFuture<'_> {
        Box::pin(RunningReplica::promote(self, id, deadline))
    }

    fn remove(&self, id: NodeId, deadline: Instant) -> AdminFuture<'_> {
        Box::pin(RunningReplica::remove(self, id, deadline))
    }

    fn look_for<'a>(&'a self, id: NodeId, peer: &'a str) -> BoxFuture<'a, ()> {
        Box::pin(RunningReplica::look_for(self, id, peer))
    }

    fn transfer(&self, to: NodeId, deadline: Instant) -> BoxFuture<'_, Result<(), MemberError>> {
        Box::pin(RunningReplica::transfer(self, to, deadline))
    }

    fn snapshot(&self, deadline: Instant) -> AdminFuture<'_> {
        Box::pin(RunningReplica::snapshot(self, deadline))
    }
}

impl From<MemberError> for ServiceError {
    fn from(error: MemberError) -> Self {
        match error {
            MemberError::NotLeader { leader } => Unavailable::NotLeader { leader }.into(),
            MemberError::Refused(why) => Unavailable::Refused(why).into(),
            MemberError::NoQuorum => Unavailable::NoQuorum.into(),
            MemberError::Unknown(why) => Self::unknown(why),
            MemberError::Stopped => Unavailable::Stopping.into(),
        }
    }
}

/// Proposes commands, and limits how many are in flight. Two kinds of command skip this limit, and wait until the log
/// has room: expiries (the lessor proposes them directly), and changes of broker groups.
/// So a flood of writes cannot keep a dead broker in the routes, or leave a group without a master.
///
/// From cluster version [`ACCESS_VERSION`] on, each log entry names its caller. Earlier releases cannot read such
/// entries.
pub(crate) struct Proposer {
    log: Arc<dyn Log>,
    published: Arc<PublishedTables>,
    pub(crate) in_flight: ConcurrencyLimit,
}

impl Proposer {
    pub(crate) fn new(
        log: Arc<dyn Log>,
        published: Arc<PublishedTables>,
        in_flight_max: usize,
    ) -> Self {
        Self { log, published, in_flight: ConcurrencyLimit::new(in_flight_max, "writes in flight") }
    }

    /// Proposes a command whose outcome is only a count of changes: an operator's command, or an unregistration.
    /// If the command depends on data that `apply` does not check again, pass the `term` in which that data was read. It
    /// is then refused in any later term, because another leader may have changed the tables.
    ///
    /// # Errors
    /// The state machine has refused the command, or [`Proposer::propose`] has failed.
    pub(crate) async fn write(
        &self,
        caller: &Caller,
        command: RouteCommand,
        term: Option<Term>,
        deadline: Instant,
    ) -> Result<Written, ServiceError> {
        let Applied { index, outcome } = self.propose(caller, command, term, deadline).await?;
        match outcome {
            RouteOutcome::Written { changed } => Ok(Written { index, changed }),
            RouteOutcome::Unregistered { removed } => {
                Ok(Written { index, changed: removed.into() })
            }
            RouteOutcome::Refused(refusal) => Err(refusal.into()),
            other => Err(unexpected(&other)),
        }
    }

    /// Proposes a command. Returns when it is applied and published here.
    ///
    /// # Errors
    /// [`ServiceError::Unknown`] if the deadline passed or the leadership changed after it was proposed. With every
    /// other error nothing was changed: for example, the caller's credential was removed meanwhile.
    pub(crate) async fn propose(
        &self,
        caller: &Caller,
        command: RouteCommand,
        term: Option<Term>,
        deadline: Instant,
    ) -> Result<Applied<RouteOutcome>, ServiceError> {
        let is_limited = !matches!(command, RouteCommand::ChangeGroup { .. });
        let _permit = is_limited.then(|| self.in_flight.acquire()).transpose()?;
        if deadline <= Instant::now() {
            // A definite refusal is better than a proposal with an unknown outcome.
            return Err(Unavailable::NoQuorum.into());
        }
        let entry_names_caller = self.published.peek().tables.cluster_version() >= ACCESS_VERSION;
        let command = match entry_names_caller {
            true => RouteCommand::By {
                caller: caller.clone(),
                time_ms: wall_clock_ms(),
                command: Box::new(command),
            },
            false => command,
        };
        let proposed = if is_limited {
            self.log.propose(command, term, deadline).await
        } else {
            let proposed = timeout_at(deadline, self.log.propose_until_known(command, term)).await;
            proposed.unwrap_or(Err(ProposeError::Unknown))
        };
        let applied = proposed.map_err(|error| match error {
            ProposeError::NotLeader { leader } => Unavailable::NotLeader { leader }.into(),
            ProposeError::Overloaded => ServiceError::overloaded("writes in flight"),
            ProposeError::TooLarge(detail) => {
                tracing::debug!(detail, "a command is larger than a log entry may be");
                ServiceError::TooLarge {
                    what: "bytes of this write's log entry".into(),
                    limit: signpost_raft::codec::COMMAND_BYTES_MAX,
                }
            }
            ProposeError::Unknown => {
                ServiceError::unknown("the write was proposed, and its outcome did not arrive")
            }
        })?;
        match &applied.outcome {
            RouteOutcome::Refused(Refusal::Denied(denial)) => {
                let why = denial.explain(&caller.identity, &caller.call);
                Err(ServiceError::denied(&caller.identity, why))
            }
            _ => Ok(applied),
        }
    }
}

/// Logs an outcome that does not fit its command, and returns the error for the caller. Only a bug can cause this.
pub(crate) fn unexpected(outcome: &RouteOutcome) -> ServiceError {
    tracing::error!(?outcome, "the type of an outcome does not match its command");
    ServiceError::unknown("the command was applied, but its outcome makes no sense")
}
