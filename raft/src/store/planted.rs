//! Wrappers around the log storage and the machine, which hold their [planted bugs](crate::planted). Without a bug
//! they pass each call on.

use std::collections::HashSet;
use std::io;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use openraft::OptionalSend;
use openraft::storage::RaftLogStorage;

use super::log::LogStore;
use super::machine::EncodedMachine;
use crate::machine::{Index, NodeId, Section, SectionIter};
use crate::planted::{Bug, apply_hold_up, planted};
use crate::types::{Entry, IoFlushed, LogId, LogState, TypeConfig, Vote};

/// A log that may report entries and votes as durable before they are.
pub(crate) struct PlantedLog(pub(crate) LogStore);

impl RaftLogStorage<TypeConfig> for PlantedLog {
    type LogReader = LogStore;

    async fn save_vote(&mut self, vote: &Vote) -> io::Result<()> {
        if !planted(Bug::VoteNotSynced) {
            return self.0.save_vote(vote).await;
        }
        self.0.put_vote(vote)?;
        self.0.flusher.sync_lazily();
        Ok(())
    }

    async fn append<I>(&mut self, entries: I, appended: IoFlushed) -> io::Result<()>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        if !planted(Bug::AcknowledgeBeforeSync) {
            return self.0.append(entries, appended).await;
        }
        self.0.put_entries(entries)?;
        appended.io_completed(Ok(()));
        self.0.flusher.sync_lazily();
        Ok(())
    }

    async fn get_log_state(&mut self) -> io::Result<LogState> {
        self.0.get_log_state().await
    }

    async fn get_log_reader(&mut self) -> LogStore {
        self.0.get_log_reader().await
    }

    async fn save_committed(&mut self, committed: Option<LogId>) -> io::Result<()> {
        self.0.save_committed(committed).await
    }

    async fn read_committed(&mut self) -> io::Result<Option<LogId>> {
        self.0.read_committed().await
    }

    async fn truncate_after(&mut self, kept: Option<LogId>) -> io::Result<()> {
        self.0.truncate_after(kept).await
    }

    async fn purge(&mut self, upto: LogId) -> io::Result<()> {
        self.0.purge(upto).await
    }
}

/// A machine that may be slow, publish a snapshot under an old index, or have a digest that is not deterministic.
pub(crate) struct PlantedMachine<M> {
    machine: M,
    published: Index,
    is_restored: bool,
}

impl<M> PlantedMachine<M> {
    pub(crate) fn new(machine: M) -> Self {
        Self { machine, published: 0, is_restored: false }
    }
}

impl<M: EncodedMachine> EncodedMachine for PlantedMachine<M> {
    fn apply_encoded<'a>(
        &'a mut self,
        index: Index,
        command: &'a [u8],
        wanted: bool,
    ) -> BoxFuture<'a, io::Result<Bytes>> {
        let applying = self.machine.apply_encoded(index, command, wanted);
        let Some(hold_up) = apply_hold_up() else { return applying };
        Box::pin(async move {
            tokio::time::sleep(hold_up).await;
            applying.await
        })
    }

    fn publish(&mut self, applied: Index) {
        let former = std::mem::replace(&mut self.published, applied);
        let is_wrong = std::mem::take(&mut self.is_restored) && planted(Bug::SnapshotIndexTooOld);
        self.machine.publish(if is_wrong { former } else { applied });
    }

    fn digest(&self) -> u128 {
        let digest = self.machine.digest();
        if !planted(Bug::HashOrderInDigest) {
            return digest;
        }
        let numbers: HashSet<u128> = (0..8).collect();
        numbers.iter().fold(digest, |sum, number| sum.rotate_left(3) ^ number)
    }

    fn restore(&mut self, index: Index, sections: SectionIter<'_>) -> Result<(), String> {
        self.is_restored = true;
        self.machine.restore(index, sections)
    }

    fn note_members(&mut self, index: Index, voters: &[NodeId], learners: &[NodeId]) {
        self.machine.note_members(index, voters, learners);
    }

    fn freeze(&self) -> Box<dyn Iterator<Item = Section> + Send> {
        self.machine.freeze()
    }
}
