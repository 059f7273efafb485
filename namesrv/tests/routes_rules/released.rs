//! Opens the data of three replicas of the released version 1d7afd9, which were killed with -9. The same log must give
//! the same tables and digest, or an old and a new replica could not run in one cluster.

use std::io;
use std::sync::Arc;

use serde_json::Value;
use signpost_namesrv::config::NodeConfig;
use signpost_namesrv::node::Assembly;
use signpost_namesrv::routes::RouteTables;
use signpost_raft::config::Config;
use signpost_raft::disk::sled::SledDisk;
use signpost_raft::network::{Network, NetworkFuture, Stream};
use signpost_raft::replica::Replica;

const RELEASED: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/routes_rules/released");

fn answer(name: &str) -> String {
    std::fs::read_to_string(format!("{RELEASED}/answers/{name}")).expect("an answer of then")
}

/// A network that refuses every connection.
struct Nowhere;

impl Network for Nowhere {
    fn dial<'a>(&'a self, _: &'a str) -> NetworkFuture<'a, Box<dyn Stream>> {
        Box::pin(async { Err(io::ErrorKind::ConnectionRefused.into()) })
    }
}

/// The tables that a replica finds on its disk.
async fn opened(node_id: u64) -> (RouteTables, u64) {
    let dir = tempfile::tempdir().expect("a temporary directory");
    for file in ["conf", "db", "synced", "wal-0", "wal-1"] {
        let stored = format!("{RELEASED}/replica-{node_id}/{file}");
        std::fs::copy(stored, dir.path().join(file)).expect("copied");
    }
    let disk = Arc::new(SledDisk::open(dir.path(), 1 << 20).expect("it opens"));
    let settings = NodeConfig::new(node_id, "signpost-local");
    let (assembly, machine) = Assembly::new(settings).expect("valid settings");
    let (listener, _) = signpost_testkit::listen().await;
    let peers = (1..=3).map(|id| (id, format!("replica-{id}:1"))).collect();
    let config = Config { peers, ..Config::for_tests(node_id, "signpost-local") };
    let replica = Replica::open(config, disk, Arc::new(Nowhere), Box::new(listener), machine);
    let replica = replica.await.expect("it opens");
    let service = assembly.start_on(&replica);
    let view = service.reads().view_unchecked();
    service.shutdown().await;
    replica.shutdown().await;
    (view.tables.clone(), view.applied)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_released_log_makes_the_same_tables() {
    let then: Value = serde_json::from_str(&answer("cluster.json")).expect("JSON");
    let mut complete = 0;
    for node_id in 1..=3 {
        let (tables, applied) = opened(node_id).await;
        println!("replica {node_id}: applied up to {applied}");
        tables.check().expect("tables that agree with each other");
        if Some(applied) != then["applied"].as_u64() {
            continue;
        }
        complete += 1;
        let digest = format!("{:032x}", tables.digest());
        assert_eq!(Some(&*digest), then["digest"].as_str(), "replica {node_id}");
        for topic in ["orders", "hand", "made-by-operator", "delayed"] {
            let route = tables.route(topic, false).expect("it exists");
            let json = serde_json::to_string(&route).expect("JSON");
            assert_eq!(json, answer(&format!("route-{topic}.json")).trim_end(), "{topic}");
        }
    }
    assert!(complete > 0, "none of them knew how far the log was committed");
}
