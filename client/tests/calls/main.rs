//! What a client does with a name cluster that restarts, forgets, refuses and disappears. Time is paused,
//! so hours pass in milliseconds.

mod failover;
mod index;
mod lease_keeper;
mod outcomes;
mod transports;
mod watch;

use signpost_client::types::Registration;
use signpost_client::{BrokerIdentity, Client, Options};
use signpost_testkit::name_cluster::FakeCluster;

/// A cluster of this many replicas in which broker `a` has topic `t`.
fn cluster_with_route(replicas: usize) -> FakeCluster {
    let fake = FakeCluster::new(replicas);
    fake.put_route("t", &[("a", "h:1")]);
    fake
}

/// Returns the cluster, and a client of it with the default options.
fn with_client(fake: FakeCluster) -> (FakeCluster, Client) {
    let client = fake.client(Options::default());
    (fake, client)
}

fn broker() -> BrokerIdentity {
    BrokerIdentity { cluster: "C".into(), name: "broker-a".into(), id: 0 }
}

fn registration(seq: u64) -> Registration {
    let address = "h:1".into();
    Registration { incarnation: Some(7), seq: Some(seq), address, ..Registration::default() }
}
