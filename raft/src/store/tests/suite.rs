//! openraft's own suite for storage, on both disks.

use openraft::StorageError;
use openraft::testing::log::{StoreBuilder, Suite};
use tempfile::TempDir;

use super::toy;
use crate::disk::sled::SledDisk;
use crate::store::log::LogStore;
use crate::store::machine::MachineStore;
use crate::types::{Runtime, TypeConfig};

struct OnSled;
struct OnSimulated;

type Built<G> = Result<(G, LogStore, MachineStore), StorageError<TypeConfig>>;

impl StoreBuilder<TypeConfig, LogStore, MachineStore, TempDir> for OnSled {
    async fn build(&self) -> Built<TempDir> {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let disk = SledDisk::open(dir.path(), 16 << 20).expect("a fresh directory opens");
        let store = toy::open(disk).await.expect("an empty disk opens");
        Ok((dir, store.log.clone(), toy::machine(&store).0))
    }
}

impl StoreBuilder<TypeConfig, LogStore, MachineStore> for OnSimulated {
    async fn build(&self) -> Built<()> {
        let (_, store) = toy::fresh().await;
        Ok(((), store.log.clone(), toy::machine(&store).0))
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn openrafts_suite_passes_on_sled() {
    Runtime::scope(1, Suite::test_all(OnSled)).await.expect("the suite passes");
}

#[tokio::test(start_paused = true)]
async fn openrafts_suite_passes_on_the_simulated_disk() {
    Runtime::scope(1, Suite::test_all(OnSimulated)).await.expect("the suite passes");
}
