//! Short ways to open a store, and to make and write entries.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use bytes::Bytes;
use openraft::storage::{IOFlushed, RaftLogReader, RaftLogStorage, RaftStateMachine};
use parking_lot::Mutex;
use uuid::Uuid;

use super::words::{WordMachine, Words};
use crate::codec;
use crate::disk::simulated::SimulatedDisk;
use crate::disk::{Disk, Table};
use crate::machine::Index;
use crate::peer::hello::samples::member;
use crate::status::types::peer_of;
use crate::store::Store;
use crate::store::identity::Home;
use crate::store::log::LogStore;
use crate::store::machine::MachineStore;
use crate::types::{Entry, EntryPayload, Membership, Payload, TypeConfig, log_id};

pub(super) fn home() -> Home {
    Home { cluster: Uuid::from_u128(9), cluster_name: "c".into(), node_id: 2 }
}

/// Opens a store that belongs to [`home`].
pub(super) async fn open(disk: impl Disk) -> io::Result<Store> {
    let store = Store::open(Arc::new(disk), Uuid::from_u128(7)).await?;
    if store.identity.get().home.is_none() {
        store.identity.set_home(home()).await?;
    }
    Ok(store)
}

/// A store on an empty disk, and that disk.
pub(super) async fn fresh() -> (SimulatedDisk, Store) {
    let disk = SimulatedDisk::new(1);
    (disk.clone(), open(disk).await.expect("an empty disk opens"))
}

/// Why the store on this disk does not open.
pub(super) async fn refusal(disk: SimulatedDisk) -> String {
    open(disk).await.err().expect("it is refused").to_string()
}

pub(super) fn count_rows(disk: &SimulatedDisk, table: Table) -> usize {
    disk.rows().iter().filter(|row| row.0 == table).count()
}

pub(super) fn machine(store: &Store) -> (MachineStore, Arc<Mutex<Words>>) {
    let words = WordMachine::default();
    let published = Arc::clone(&words.published);
    (MachineStore::new(words, store.snapshots.clone(), None), published)
}

/// An entry that adds a word of this many bytes.
pub(super) fn entry(term: u64, index: Index, bytes: usize) -> Entry {
    let letter = |at| char::from(((at as u64 * 31 + index + term) % 127) as u8);
    let command = codec::encode(&String::from_iter((0..bytes).map(letter))).expect("small enough");
    command_entry(term, index, Bytes::from(command))
}

pub(crate) fn command_entry(term: u64, index: Index, command: Bytes) -> Entry {
    Entry { log_id: log_id(term, index), payload: EntryPayload::Normal(Payload(command)) }
}

pub(super) fn membership_entry(term: u64, index: Index) -> Entry {
    let nodes: BTreeMap<_, _> = (1..=3).map(|id| (id, peer_of(&member(id, id.into())))).collect();
    let membership = Membership::new(vec![[1, 2, 3].into()], nodes).expect("all voters are nodes");
    Entry { log_id: log_id(term, index), payload: EntryPayload::Membership(membership) }
}

/// Appends and waits until it is acknowledged as durable.
pub(super) async fn append(log: &mut LogStore, entries: Vec<Entry>) -> io::Result<()> {
    use openraft::type_config::TypeConfigExt as _;
    let (flushed, wait) = TypeConfig::oneshot();
    log.append(entries, IOFlushed::signal(flushed)).await?;
    wait.await.unwrap_or_else(|_| Err(io::Error::other("the acknowledgement was dropped")))
}

pub(super) async fn read_all(log: &LogStore) -> io::Result<Vec<Entry>> {
    log.clone().try_get_log_entries(..).await
}

/// Applies as openraft does for entries that nobody here waits for.
pub(super) async fn apply(
    machine: &mut MachineStore,
    entries: impl IntoIterator<Item = Entry>,
) -> io::Result<()> {
    let items: Vec<_> = entries.into_iter().map(|entry| Ok((entry, None))).collect();
    machine.apply(futures_util::stream::iter(items)).await
}
