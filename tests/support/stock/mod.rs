//! Stock Apache RocketMQ beside us: its name server, brokers, clients and `mqadmin`, from Maven,
//! unchanged, as real processes on loopback. It needs JDK 25 and Maven 3.10; the jars are fetched once
//! and kept below `target/`.
//!
//! | module | holds |
//! | --- | --- |
//! | [`artifacts`] | the jars of a version, fetched by Maven (`maven/VERSION/pom.xml`), and our few classes beside them (`java/`) |
//! | [`java`] | how a JVM is started: modest, with its own home, ending with us |
//! | [`servers`] | stock name servers and controllers |
//! | [`broker`] | one stock broker, master or slave: start, stop, kill, pause, another role |
//! | [`program`] | a program that is told things on stdin and answers lines of JSON |
//! | [`mqadmin`] | many `mqadmin` calls in one JVM, and what they printed |
//! | [`clients`] | stock producers and push consumers that are told what to send and to listen to |

pub(crate) mod artifacts;
pub(crate) mod broker;
pub(crate) mod clients;
pub(crate) mod java;
pub(crate) mod mqadmin;
pub(crate) mod program;
pub(crate) mod servers;

use std::net::SocketAddr;

use signpost_testkit::needs;

use super::cluster::{Cluster, Settings};
pub(crate) use artifacts::Version;

/// The RocketMQ cluster of all stock brokers.
pub(crate) const CLUSTER: &str = "DefaultCluster";

/// A name cluster for stock programs, while no other test runs. Drop the programs before the cluster. `None` means that
/// stock programs cannot run here, and the test is skipped.
pub(crate) async fn start_cluster(settings: Settings) -> Option<Cluster> {
    if needs::skipped(needs::STOCK) {
        return None;
    }
    // Fetch the jars first, so that this does not count against the test's deadlines.
    for version in [Version::Four, Version::Five] {
        version.class_path().await;
    }
    Some(Cluster::start_alone(settings).await)
}

impl Cluster {
    /// All replicas, as stock programs take them.
    pub(crate) fn namesrv_addr(&self) -> String {
        list(&self.name_servers())
    }
}

/// These name servers, as stock programs take them.
pub(crate) fn list(name_servers: &[SocketAddr]) -> String {
    name_servers.iter().map(SocketAddr::to_string).collect::<Vec<_>>().join(";")
}
