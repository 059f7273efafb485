//! A replica gives memory back to the system after a burst, even if it gets no further work.

use signpost_local::usage::resident_memory;
use signpost_testkit::wait::until_true;
use tokio::io::AsyncWriteExt as _;
use tokio::net::TcpStream;

use crate::support::cluster::{Cluster, Settings};

const MIB: u64 = 1 << 20;

#[tokio::test]
async fn memory_that_connections_have_freed_goes_back_to_the_system() {
    let cluster = Cluster::start(Settings::default()).await;
    let resident = || resident_memory(cluster.pid(1)).expect("it runs").0;
    let before = resident();
    // The replica holds each of these frames, because its end is missing.
    let mut unfinished = [1_000_000_u32.to_be_bytes(), 2_u32.to_be_bytes()].concat();
    unfinished.resize(900_000, b' ');
    let mut connections = Vec::new();
    for _ in 0..200 {
        let mut stream = TcpStream::connect(cluster.remoting(1)).await.expect("it listens");
        stream.write_all(&unfinished).await.expect("it reads");
        connections.push(stream);
    }
    until_true("it holds the frames", || resident() > before + 125 * MIB).await;
    drop(connections);
    until_true("it has given them back", || resident() < before + 60 * MIB).await;
}
