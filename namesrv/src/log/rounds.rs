//! Read-index rounds: a quorum confirms the leader, so that a read of this replica's tables is linearizable. Reads,
//! heartbeats, registrations and the lease scanner all need rounds. The time of the latest round also shows how fresh
//! this replica's answers are.
//!
//! Reads and heartbeats wait under separate limits, so that a flood of reads cannot make a live broker expire.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use signpost_raft::machine::{Index, NodeId, Term};
use tokio::sync::watch;
use tokio::time::Instant;
use uuid::Uuid;

use super::{Log, ReadError, Round, Status};
use crate::concurrency_limit::ConcurrencyLimit;
use crate::errors::{ServiceError, Unavailable};
use crate::machine::PublishedTables;

/// Which replica has answered, at which index, and how fresh its tables were (the `Signpost-*` headers).
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Freshness {
    /// The applied log index that was read. For a write, the index of its own entry.
    pub(crate) index: Index,
    /// The leader, if known.
    pub(crate) leader: Option<NodeId>,
    pub(crate) term: Term,
    /// The replica that answers.
    pub(crate) node: NodeId,
    /// The cluster. `None` means that it is not initialized yet.
    pub(crate) cluster: Option<Uuid>,
    /// Log index of the membership that this replica knows, if it knows one. The first membership has index 0.
    pub(crate) membership_index: Option<Index>,
    /// The time since the latest confirmed round began. A round counts only when this replica has applied its index.
    /// `None` means that there has been no such round since it started.
    pub(crate) quorum_age: Option<Duration>,
}

/// Confirms read-index rounds for one replica, counts them, and remembers the latest.
pub(crate) struct ReadRounds {
    log: Arc<dyn Log>,
    published: Arc<PublishedTables>,
    status: watch::Receiver<Status>,
    pub(crate) read_limit: ConcurrencyLimit,
    pub(crate) heartbeat_limit: ConcurrencyLimit,
    /// The instant from which `latest_ns` is counted.
    origin: Instant,
    /// The start of the latest confirmed round, as 1 + the ns since `origin`. Zero means that there
    /// was none.
    latest_ns: AtomicU64,
    latest_term: AtomicU64,
    confirmed: AtomicU64,
    failed: AtomicU64,
}

impl ReadRounds {
    pub(crate) fn new(
        log: Arc<dyn Log>,
        published: Arc<PublishedTables>,
        waiting_max: usize,
    ) -> Self {
        Self {
            status: log.watch(),
            log,
            published,
            read_limit: ConcurrencyLimit::new(waiting_max, "reads waiting for a quorum"),
            heartbeat_limit: ConcurrencyLimit::new(waiting_max, "heartbeats waiting for a quorum"),
            origin: Instant::now(),
            latest_ns: AtomicU64::new(0),
            latest_term: AtomicU64::new(0),
            confirmed: AtomicU64::new(0),
            failed: AtomicU64::new(0),
        }
    }

    /// Waits for a round that begins after this call. Returns when the published tables have reached the round's index.
    /// The caller holds a permit of `read_limit` or `heartbeat_limit`, unless the number of such callers is bounded elsewhere.
    pub(crate) async fn confirm(&self, deadline: Instant) -> Result<Round, ServiceError> {
        let round = self.counted(self.log.read_index(deadline, None).await)?;
        self.remember(&round);
        Ok(round)
    }

    /// Like [`ReadRounds::confirm`], but fails if the round confirms another replica as the leader.
    pub(crate) async fn confirm_as_leader(&self, deadline: Instant) -> Result<Round, ServiceError> {
        let round = self.confirm(deadline).await?;
        self.require_own(&round).map(|()| round)
    }

    /// Fails if the round confirms another replica as the leader.
    pub(crate) fn require_own(&self, round: &Round) -> Result<(), ServiceError> {
        if round.leader == self.status.borrow().node_id {
            Ok(())
        } else {
            Err(Unavailable::NotLeader { leader: Some(round.leader) }.into())
        }
    }

    /// Like [`ReadRounds::confirm`], but also returns when only the early tables (`routes::early`) have
    /// reached the round's index. A caller that needs the tables of that index must use [`PublishedTables::load_for`].
    pub(crate) async fn confirm_early(&self, deadline: Instant) -> Result<Round, ServiceError> {
        let round = self.log.read_index(deadline, Some(&self.published.early_index)).await;
        let round = self.counted(round)?;
        if self.published.applied() >= round.index {
            self.remember(&round);
        }
        Ok(round)
    }

    /// Waits until the tables hold all writes of earlier leaders, and returns the term. One round in each term is enough.
    pub(crate) async fn caught_up_term(&self, deadline: Instant) -> Result<Term, ServiceError> {
        let term = self.latest_term.load(Ordering::Acquire);
        let is_current = term >= self.status.borrow().term;
        Ok(if is_current { term } else { self.confirm_as_leader(deadline).await?.term })
    }

    /// Remembers a round whose index this replica has applied.
    fn remember(&self, round: &Round) {
        let since_origin = round.started.saturating_duration_since(self.origin);
        let ns = u64::try_from(since_origin.as_nanos()).unwrap_or(u64::MAX - 1) + 1;
        self.latest_ns.fetch_max(ns, Ordering::Relaxed);
        self.latest_term.fetch_max(round.term, Ordering::Release);
    }

    fn counted(&self, round: Result<Round, ReadError>) -> Result<Round, ServiceError> {
        let counter = if round.is_ok() { &self.confirmed } else { &self.failed };
        counter.fetch_add(1, Ordering::Relaxed);
        round.map_err(|error| match error {
            ReadError::NoLeader => Unavailable::NoLeader.into(),
            ReadError::LeaderUnreachable(leader) => {
                Unavailable::LeaderUnreachable(format!("no connection to replica {leader}")).into()
            }
            ReadError::NoQuorum => Unavailable::NoQuorum.into(),
            ReadError::Behind { applied, min_index } => {
                Unavailable::Behind { applied, min_index }.into()
            }
            ReadError::Overloaded => ServiceError::overloaded("calls waiting for a quorum"),
            ReadError::Stopped => Unavailable::Stopping.into(),
            ReadError::NotMember => Unavailable::NotMember(error.to_string()).into(),
            ReadError::Removed => removed(&self.status.borrow()),
        })
    }

    /// See [`Freshness::quorum_age`].
    pub(crate) fn quorum_age(&self) -> Option<Duration> {
        let ns = self.latest_ns.load(Ordering::Relaxed).checked_sub(1)?;
        Some((self.origin + Duration::from_nanos(ns)).elapsed())
    }

    /// How fresh an answer read at `index` is.
    pub(crate) fn freshness(&self, index: Index) -> Freshness {
        let quorum_age = self.quorum_age();
        let status = self.status.borrow();
        Freshness {
            index,
            leader: status.leader,
            term: status.term,
            node: status.node_id,
            cluster: status.cluster,
            membership_index: (!status.members.is_empty()).then_some(status.membership_index),
            quorum_age,
        }
    }

    /// Fails if this replica was removed from the cluster or has no data yet. Its tables are then outdated or empty, so
    /// it must not answer from them.
    pub(crate) fn may_answer(&self) -> Result<(), ServiceError> {
        let status = self.status.borrow();
        if status.removed {
            Err(removed(&status))
        } else if status.initialized {
            Ok(())
        } else {
            Err(Unavailable::NoData.into())
        }
    }

    /// The leader, if this replica knows one.
    ///
    /// # Errors
    /// This replica was removed from the cluster, so the leader that it remembers does not matter.
    pub(crate) fn leader(&self) -> Result<Option<NodeId>, ServiceError> {
        let status = self.status.borrow();
        if status.removed { Err(removed(&status)) } else { Ok(status.leader) }
    }

    /// How many calls have got a confirmed round since the start, and how many have failed. Calls that share a round
    /// are counted separately.
    pub(crate) fn counts(&self) -> (u64, u64) {
        (self.confirmed.load(Ordering::Relaxed), self.failed.load(Ordering::Relaxed))
    }
}

/// The error that a replica answers after its removal from the cluster. It lists the other members' HTTP addresses.
pub(crate) fn removed(status: &Status) -> ServiceError {
    let others = status.members.iter().filter(|member| member.id != status.node_id);
    ServiceError::Removed { peers: others.map(|member| member.http.clone()).collect() }
}
