//! A random but repeatable load on a store that records what was acknowledged, and the check
//! of what a crash may have left of it.

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::io;
use std::time::Duration;

use openraft::LogIdOptionExt as _;
use openraft::storage::{RaftLogReader, RaftLogStorage, RaftSnapshotBuilder, RaftStateMachine};
use signpost_testkit::random::Random;

use super::toy;
use crate::disk::simulated::SimulatedDisk;
use crate::machine::Index;
use crate::store::machine::MachineStore;
use crate::store::{Store, index_of};
use crate::types::{Entry, LogId, Vote};

#[derive(Debug, Clone, Default, PartialEq)]
pub(super) struct Held {
    pub(super) vote: Option<Vote>,
    pub(super) entries: BTreeMap<Index, Entry>,
    purged: Option<LogId>,
    /// The current snapshot, and the digest of its tables.
    pub(super) snapshot: Option<(LogId, u128)>,
}

impl Held {
    fn last(&self) -> Index {
        let last = self.entries.last_key_value().map(|(index, _)| *index);
        last.max(self.purged.map(|purged| purged.index)).unwrap_or(0)
    }
}

/// A load on one store.
pub(super) struct Script {
    pub(super) disk: SimulatedDisk,
    pub(super) store: Store,
    machine: MachineStore,
    pub(super) chance: Random,
    term: u64,
    /// What the store holds when the running operation is acknowledged.
    attempted: Held,
    /// Each acknowledged state, with the number of steps that the disk had recorded by then.
    pub(super) acknowledgements: Vec<(usize, Held)>,
}

impl Script {
    /// Begins a load on an empty disk that records its history.
    pub(super) async fn new(seed: u64) -> Script {
        let disk = SimulatedDisk::recording(seed);
        let store = toy::open(disk.clone()).await.expect("an empty disk opens");
        let (machine, _) = toy::machine(&store);
        let mut script = Script {
            disk,
            store,
            machine,
            chance: Random(seed),
            term: 0,
            attempted: Held::default(),
            acknowledgements: vec![(0, Held::default())],
        };
        script.vote().await.expect("the disk is healthy");
        let first = toy::membership_entry(script.term, 0);
        script.append(vec![first]).await.expect("the disk is healthy");
        script
    }

    pub(super) async fn run(&mut self, operations: usize) -> io::Result<()> {
        for _ in 0..operations {
            self.step().await?;
        }
        Ok(())
    }

    /// A load that has gone on until its disk holds what is `wanted`, and no obsolete rows: nobody would notice damage to
    /// those.
    pub(super) async fn until(seed: u64, wanted: impl Fn(&SimulatedDisk) -> bool) -> Script {
        let mut script = Script::new(seed).await;
        while !wanted(&script.disk) {
            script.step().await.expect("the disk is healthy");
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
        script
    }

    /// Performs one random operation.
    async fn step(&mut self) -> io::Result<()> {
        match self.chance.below(20) {
            0..=9 => {
                let first = self.attempted.last() + 1;
                let indices = first..=first + self.chance.below(5);
                let entries = indices.map(|index| self.new_entry(index)).collect();
                self.append(entries).await
            }
            10..=11 => self.vote().await,
            12..=13 => self.truncate().await,
            14..=15 => self.apply().await,
            16..=17 => self.snapshot().await,
            18 => self.purge().await,
            _ => self.install().await,
        }
    }

    fn acknowledge(&mut self) {
        self.acknowledgements.push((self.disk.steps(), self.attempted.clone()));
    }

    fn new_entry(&mut self, index: Index) -> Entry {
        // About one entry in ten takes several rows.
        let bytes = if self.chance.one_in(10) { 20_000 + self.chance.below(90_000) } else { 20 };
        toy::entry(self.term, index, bytes)
    }

    async fn append(&mut self, entries: Vec<Entry>) -> io::Result<()> {
        let added = entries.iter().map(|entry| (entry.log_id.index, entry.clone()));
        self.attempted.entries.extend(added);
        toy::append(&mut self.store.log, entries).await?;
        self.acknowledge();
        Ok(())
    }

    async fn vote(&mut self) -> io::Result<()> {
        self.term += 1 + self.chance.below(2);
        let vote = Vote::new(self.term, 1 + self.chance.below(3));
        self.attempted.vote = Some(vote);
        self.store.log.save_vote(&vote).await?;
        self.acknowledge();
        Ok(())
    }

    async fn truncate(&mut self) -> io::Result<()> {
        let applied = index_of(self.machine.applied_state().await?.0);
        let span = self.attempted.last().saturating_sub(applied);
        let kept = applied + self.chance.below(span + 1);
        let Some(entry) = self.attempted.entries.get(&kept) else { return Ok(()) };
        let kept = entry.log_id;
        self.attempted.entries.retain(|index, _| *index <= kept.index);
        self.store.log.truncate_after(Some(kept)).await?;
        self.acknowledge();
        Ok(())
    }

    async fn apply(&mut self) -> io::Result<()> {
        let next = self.machine.applied_state().await?.0.next_index();
        let count = 1 + self.chance.below(8) as usize;
        let entries = self.attempted.entries.range(next..).take(count);
        let entries: Vec<_> = entries.map(|(_, entry)| entry.clone()).collect();
        let Some(last) = entries.last().map(|entry| entry.log_id) else { return Ok(()) };
        self.store.log.save_committed(Some(last)).await?;
        toy::apply(&mut self.machine, entries).await
    }

    async fn snapshot(&mut self) -> io::Result<()> {
        let (Some(applied), _) = self.machine.applied_state().await? else { return Ok(()) };
        self.attempted.snapshot = Some((applied, self.machine.machine.digest()));
        self.machine.get_snapshot_builder().await.build_snapshot().await?;
        self.acknowledge();
        Ok(())
    }

    async fn purge(&mut self) -> io::Result<()> {
        let Some((snapshot, _)) = self.attempted.snapshot else { return Ok(()) };
        let first = self.attempted.purged.next_index();
        if first > snapshot.index {
            return Ok(());
        }
        let upto = first + self.chance.below(snapshot.index - first + 1);
        let Some(entry) = self.attempted.entries.get(&upto) else { return Ok(()) };
        self.purge_upto(entry.log_id).await
    }

    async fn purge_upto(&mut self, upto: LogId) -> io::Result<()> {
        self.attempted.purged = Some(upto);
        self.attempted.entries.retain(|index, _| *index > upto.index);
        self.store.log.purge(upto).await?;
        self.acknowledge();
        Ok(())
    }

    /// Installs another replica's snapshot, which reaches beyond the end of this log.
    async fn install(&mut self) -> io::Result<()> {
        let index = self.attempted.last() + 1 + self.chance.below(5);
        let other = toy::open(SimulatedDisk::new(index)).await?;
        let (mut leader, _) = toy::machine(&other);
        let entries = (1..=index).map(|index| toy::entry(self.term, index, 700));
        toy::apply(&mut leader, entries).await?;
        let built = leader.get_snapshot_builder().await.build_snapshot().await?;
        let last = built.meta.last_log_id.expect("it has applied");
        self.attempted.snapshot = Some((last, leader.machine.digest()));
        self.machine.install_snapshot(&built.meta, built.snapshot).await?;
        self.acknowledge();
        self.purge_upto(last).await
    }

    /// The last state that was acknowledged within the first `steps` steps, and the state that was attempted next.
    pub(super) fn around(&self, steps: usize) -> (&Held, &Held) {
        let after = self.acknowledgements.partition_point(|(at, _)| *at <= steps);
        let before = &self.acknowledgements[after - 1].1;
        let next = self.acknowledgements.get(after).map_or(&self.attempted, |(_, held)| held);
        (before, next)
    }
}

/// Opens a disk after a crash. Returns the store and its contents, including the digest of the snapshot's tables.
pub(super) async fn reopen(disk: SimulatedDisk) -> io::Result<(Store, Held)> {
    let store = toy::open(disk).await?;
    let (mut machine, _) = toy::machine(&store);
    let mut held = Held::default();
    if let Some(snapshot) = machine.get_current_snapshot().await? {
        machine.install_snapshot(&snapshot.meta, snapshot.snapshot).await?;
        let last = snapshot.meta.last_log_id.expect("only applied tables are frozen");
        held.snapshot = Some((last, machine.machine.digest()));
    }
    let mut log = store.log.clone();
    held.vote = log.read_vote().await?;
    held.purged = log.get_log_state().await?.last_purged_log_id;
    for entry in toy::read_all(&log).await? {
        assert_eq!(held.entries.insert(entry.log_id.index, entry), None, "it was read twice");
    }
    Ok((store, held))
}

/// Panics unless `found` is what a crash may leave between two acknowledgements: nothing of what
/// was acknowledged is lost, nothing is there that was never written, and nothing goes back.
pub(super) fn check(found: &Held, before: &Held, after: &Held, context: &str) {
    let all = [found, before, after];
    is_old_or_new(all.map(|held| held.vote), "vote", context);
    is_old_or_new(all.map(|held| held.snapshot), "snapshot", context);
    is_old_or_new(all.map(|held| held.purged), "purged", context);
    let first = found.purged.next_index();
    for (wanted, index) in (first..).zip(found.entries.keys()) {
        assert_eq!(wanted, *index, "{context}: a hole in the log");
    }
    for (index, entry) in &found.entries {
        let written =
            before.entries.get(index) == Some(entry) || after.entries.get(index) == Some(entry);
        assert!(written, "{context}: entry {index} was never written like this");
    }
    for (index, entry) in before.entries.range(first..) {
        let stays = after.purged.is_some_and(|purged| purged.index >= *index)
            || after.entries.get(index) == Some(entry);
        if stays {
            let found = found.entries.get(index);
            assert_eq!(found, Some(entry), "{context}: the acknowledged entry {index} is lost");
        }
    }
}

fn is_old_or_new<T: Debug + PartialEq>([found, before, after]: [T; 3], what: &str, context: &str) {
    let is_either = found == before || found == after;
    assert!(is_either, "{context}: {what} {found:?}, acknowledged {before:?}, attempted {after:?}");
}
