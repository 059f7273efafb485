//! Commands that are proposed to the log, in batches.
//!
//! While one batch is being committed, later commands wait and form the next. This adds little latency, because a
//! follower gets only one append at a time anyway. In return, the leader syncs, replicates and publishes once per batch.
//!
//! A command that takes long to apply is a batch of its own, and the next batch waits until it is applied. This keeps reads
//! fast. While the long command is the last committed one, the machine can show its result to readers early. If later
//! commands were committed, every linearizable read would have to wait until they were applied too. The later commands
//! lose little by waiting, because they cannot be applied before the long one anyway.
//!
//! Short commands may overtake long ones that still wait. Among the long ones, urgent commands go first. So concurrent
//! commands enter the log in no fixed order.

pub(crate) mod queue;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use futures_util::stream::{self, BoxStream, StreamExt as _};
use openraft::ServerState;
use openraft::async_runtime::WatchReceiver as _;
use openraft::errors::{ClientWriteError, ForwardReason};
use openraft::raft::WriteOption;
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, timeout, timeout_at};

use self::queue::{Proposal, Written};
use crate::codec;
use crate::machine::{CommandClass, Index, Machine, NodeId, Term};
use crate::replica::Replica;
use crate::rounds;
use crate::shared::Core;
use crate::types::Payload;

/// The largest number of attempts to propose a command while openraft refuses it because the leader is unconfirmed.
const ATTEMPTS_MAX: u32 = 3;

/// The largest number of commands in one batch. It is also the capacity of the queue for the next batch.
pub(crate) const BATCH_MAX: usize = 256;

/// The longest time that a batch waits for the previous one. It limits the delay from a slow network.
const HOLD_MAX: Duration = Duration::from_millis(2);

/// Replaces [`HOLD_MAX`] if the last batch was a long command, or if a long command is waiting.
const LONG_HOLD_MAX: Duration = Duration::from_secs(5);

type Proposed<O> = Result<Applied<O>, ProposeError>;

/// An applied command.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Applied<O> {
    /// Its log index.
    pub index: Index,
    /// What the machine answered.
    pub outcome: O,
}

/// Why a proposed command has no outcome.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ProposeError {
    /// This replica does not lead (in the term that was given), or has no quorum. The command was surely not applied.
    #[error("this replica does not lead")]
    NotLeader {
        /// The leader, if known.
        leader: Option<NodeId>,
    },
    /// Too many commands are in progress. The command was surely not applied.
    #[error("too many proposals are under way")]
    Overloaded,
    /// The command is larger than a log entry may be. It was surely not applied.
    #[error("the command is too large: {0}")]
    TooLarge(String),
    /// The command may be in the log. It may have been applied or may be applied later, but at most once.
    #[error("it is not known whether the proposal was or will be applied")]
    Unknown,
}

impl<M: Machine> Replica<M> {
    /// Proposes a command. Returns when it is applied and published on this replica. If a term is given, the command enters
    /// the log in that term or not at all. So no other leader can write between a read in that term and this command.
    ///
    /// # Errors
    /// See [`ProposeError`]. If the deadline passes, the outcome is [`ProposeError::Unknown`].
    pub async fn propose(
        &self,
        command: M::Command,
        term: Option<Term>,
        deadline: Instant,
    ) -> Proposed<M::Outcome> {
        let _permit = self.core.proposals.try_acquire().map_err(|_| ProposeError::Overloaded)?;
        let proposed = timeout_at(deadline, self.propose_admitted(command, term)).await;
        proposed.unwrap_or(Err(ProposeError::Unknown))
    }

    /// Like [`Replica::propose`], but waits without a deadline until the command is applied here, or this replica
    /// cannot learn its outcome. If too many commands are in progress, this one takes the next free place.
    pub async fn propose_until_known(
        &self,
        command: M::Command,
        term: Option<Term>,
    ) -> Proposed<M::Outcome> {
        let _permit = self.core.proposals.acquire().await.expect("the semaphore is never closed");
        self.propose_admitted(command, term).await
    }

    async fn propose_admitted(
        &self,
        command: M::Command,
        term: Option<Term>,
    ) -> Proposed<M::Outcome> {
        let encoded =
            codec::encode(&command).map_err(|error| ProposeError::TooLarge(error.to_string()))?;
        if encoded.len() as u64 > codec::COMMAND_BYTES_MAX {
            return Err(ProposeError::TooLarge(format!("it has {} bytes", encoded.len())));
        }
        let class = (self.classify)(&command);
        let Applied { index, outcome } = self.core.propose(encoded, class, term).await?;
        let outcome = codec::decode(&outcome).map_err(|error| {
            tracing::error!(%error, "an outcome cannot be decoded");
            ProposeError::Unknown
        })?;
        Ok(Applied { index, outcome })
    }
}

impl Core {
    /// Proposes an encoded command and waits until it is applied, or until this replica cannot learn its outcome any
    /// more. Returns the encoded outcome.
    fn propose(
        &self,
        command: Vec<u8>,
        class: CommandClass,
        term: Option<Term>,
    ) -> BoxFuture<'_, Proposed<Bytes>> {
        let (command, mut attempts) = (Payload(Bytes::from(command)), 0);
        Box::pin(async move {
            let written = loop {
                let (answer, answered) = oneshot::channel();
                let proposal = Proposal { command: command.clone(), class, term, answer };
                self.next_batch.send(proposal).await.map_err(|_| ProposeError::Unknown)?;
                let refusal = match answered.await {
                    Ok(Ok(written)) => break written,
                    Ok(Err(ClientWriteError::ForwardToLeader(refusal))) => refusal,
                    // The entry was cut from this log, or openraft has stopped. Another replica may have the entry.
                    Ok(Err(_)) | Err(_) => return Err(ProposeError::Unknown),
                };
                attempts += 1;
                // No quorum has confirmed the leader lately, because it is new, was cut off briefly, or is far away.
                if refusal.reason == ForwardReason::LeaseExpired && attempts < ATTEMPTS_MAX {
                    let is_busy = self.store.log.large_entries().are_in_flight();
                    let patience = if is_busy { LONG_HOLD_MAX } else { self.round_timeout() };
                    if rounds::confirm_with_retries(self, Instant::now() + patience).await.is_ok() {
                        continue;
                    }
                }
                // Openraft names this replica if it now leads a later term than the command's. The error must not name it.
                let leader = refusal.leader_id.filter(|leader| *leader != self.node_id());
                return Err(ProposeError::NotLeader { leader });
            };
            Ok(Applied { index: written.log_id.index(), outcome: written.response })
        })
    }
}

/// Hands the waiting commands to openraft, batch after batch.
pub(crate) async fn write_batches(core: Arc<Core>, mut waiting: mpsc::Receiver<Proposal>) {
    let is_short = |proposal: &Proposal| proposal.class == CommandClass::Short;
    let mut batch = Vec::new();
    while !batch.is_empty() || waiting.recv_many(&mut batch, BATCH_MAX).await > 0 {
        // A long command is dropped if its proposer has given up. Otherwise repeated ones would pile up here, and one
        // could enter the log after a command that its proposer has sent since.
        batch.retain(|proposal| is_short(proposal) || !proposal.answer.is_closed());
        if batch.is_empty() {
            continue;
        }
        batch.sort_by_key(|proposal| proposal.class);
        let short = batch.partition_point(is_short);
        let is_long = short == 0;
        let proposals = batch.drain(..if is_long { 1 } else { short });
        let (commands, answers): (Vec<_>, Vec<_>) =
            proposals.map(|proposal| ((proposal.command, proposal.term), proposal.answer)).unzip();
        let Some(mut results) = write_batch(&core, commands).await else { return };
        let mut answering = Box::pin(async move {
            for answer in answers {
                let Some(Some(written)) = results.next().await else { return };
                // The proposer may have given up.
                answer.send(written).ok();
            }
        });
        // A long command waits until the short ones before it are applied, so that they are published first.
        let is_answered = match is_long || !batch.is_empty() {
            false => timeout(HOLD_MAX, &mut answering).await.is_ok(),
            true => tokio::select! {
                biased;
                answered = timeout(LONG_HOLD_MAX, &mut answering) => answered.is_ok(),
                () = leadership_ends(&core) => false,
            },
        };
        if !is_answered {
            core.spawn(answering);
        }
        // While long commands wait in `batch`, this loop takes new commands only after it has proposed a long one. So
        // short commands cannot starve long ones.
        if is_long {
            batch.extend((batch.len()..BATCH_MAX).map_while(|_| waiting.try_recv().ok()));
        }
    }
}

/// Hands one batch to openraft, and returns its results in order. `None` means that openraft has stopped.
async fn write_batch(
    core: &Core,
    commands: Vec<(Payload, Option<Term>)>,
) -> Option<BoxStream<'static, Option<Written>>> {
    let mut results = Vec::new();
    // The commands of one write must all expect the same term, or none.
    for run in commands.chunk_by(|(_, one), (_, next)| one == next) {
        let condition = run[0].1.map(WriteOption::expect_leader).unwrap_or_default();
        let run: Vec<_> = run.iter().map(|(command, _)| command.clone()).collect();
        results.push(core.raft.client_write_many(run, condition).await.ok()?);
    }
    Some(stream::iter(results).flatten().map(Result::ok).boxed())
}

/// Waits until this replica's current leadership ends. The next batch then goes to openraft at once, which refuses it.
async fn leadership_ends(core: &Core) {
    let mut metrics = core.raft.server_metrics();
    let vote = metrics.borrow_watched().vote;
    metrics.wait_until(|now| now.state != ServerState::Leader || now.vote != vote).await.ok();
}
