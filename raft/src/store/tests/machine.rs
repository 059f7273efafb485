//! The machine under openraft itself: one replica, without peers.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use openraft::{Config, Raft};
use uuid::Uuid;

use super::toy::{self, Cells, SetCell};
use crate::network::Tcp;
use crate::peer::dial::Dialer;
use crate::peer::hello::samples;
use crate::peer::identity::LocalIdentity;
use crate::peer::rpc::PeerClients;
use crate::peer::version::ProcessId;
use crate::store::machine::MachineStore;
use crate::types::{Payload, Peer, Runtime, TypeConfig};
use crate::{codec, lock};

async fn an_answer_comes_after_its_publication() {
    let (_, store) = toy::fresh().await;
    // So slow that an answer given first would be seen first.
    let cells = Cells { publication_takes: Duration::from_millis(2), ..Cells::default() };
    let published = Arc::clone(&cells.published);
    let machine = MachineStore::new(cells, store.snapshots.clone(), None);
    let config = Arc::new(Config::default().validate().expect("the defaults are valid"));
    // Nobody is ever dialled.
    let identity = LocalIdentity::new(ProcessId::new(Uuid::nil()), "c".into(), samples::empty(1));
    let clients = PeerClients::new(
        Dialer::new(Arc::new(Tcp), identity),
        Duration::from_secs(1),
        Arc::new(|| false),
    );
    let raft: Raft<TypeConfig, MachineStore> =
        Raft::new(1, config, clients, store.log.clone(), machine).await.expect("it starts");
    raft.initialize(BTreeMap::from([(1, Peer::default())])).await.expect("it is empty");
    raft.wait(Some(Duration::from_secs(10)))
        .metrics(|metrics| metrics.current_leader == Some(1), "it elects itself")
        .await
        .expect("it leads");

    for cell in 0..100 {
        let command = SetCell { cell, value: vec![cell as u8; 3] };
        let command = Bytes::from(codec::encode(&command).expect("small"));
        let written = raft.client_write(Payload(command)).await.expect("committed");
        let (cells, applied) = lock(&published).clone();
        let outcome: u64 = codec::decode(&written.data.0).expect("an outcome");
        assert_eq!(outcome, written.log_id.index);
        assert!(applied >= outcome, "answered at {outcome}, published up to {applied}");
        assert_eq!(cells.get(&cell), Some(&vec![cell as u8; 3]));
    }
    raft.shutdown().await.expect("it stops");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn who_has_an_answer_finds_it_in_the_tables() {
    Runtime::scope(1, an_answer_comes_after_its_publication()).await;
}
