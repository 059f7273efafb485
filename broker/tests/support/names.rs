//! The fake name cluster on a port, as a broker needs it.

use parking_lot::{MappedMutexGuard, MutexGuard};
use signpost_testkit::name_cluster::{FakeCluster, Tables};
use signpost_testkit::wait::until_true;
use tokio::net::TcpListener;

pub struct Names {
    pub url: String,
    pub fake: FakeCluster,
}

impl Names {
    pub async fn start() -> Self {
        Self::start_on(signpost_testkit::listen().await.0)
    }

    /// Leases last 400 ms, and the first registration gets the epoch 7.
    pub fn start_on(listener: TcpListener) -> Self {
        let (url, fake) =
            (format!("http://{}", listener.local_addr().unwrap()), FakeCluster::new(1));
        fake.state().tables.lease_ttl_ms = Some(400);
        fake.state().tables.index = 6;
        fake.accept(listener, None);
        Self { url, fake }
    }

    pub fn tables(&self) -> MappedMutexGuard<'_, Tables> {
        MutexGuard::map(self.fake.state(), |state| &mut state.tables)
    }

    /// Answers with this route when it is asked for the topic, whatever the broker has registered.
    pub fn set_route(&self, topic: &str, route: &str) {
        self.tables().put_route(topic, Some(serde_json::from_str(route).unwrap()));
    }

    /// Waits until there were exactly this many registrations.
    pub async fn until_registered(&self, times: usize) {
        self.until("registered", |tables| tables.registrations.len() == times).await;
    }

    /// Waits until the tables are as wanted.
    pub async fn until(&self, what: &str, wanted: impl Fn(&Tables) -> bool) {
        until_true(what, || wanted(&self.tables())).await;
    }
}
