//! A stock Java producer. It learns of a new master only when it reads its routes again.

use std::path::Path;
use std::time::Duration;

use tokio::time::{Instant, sleep};

use crate::support::group::TOPIC;
use crate::support::stock::Version;
use crate::support::stock::clients::Clients;

/// RocketMQ's default of `pollNameServerInterval`.
pub(crate) const ROUTES_READ_EVERY: Duration = Duration::from_secs(30);

/// The producer's JVM. It ends when this is dropped.
pub(crate) struct JavaProducer {
    clients: Clients,
    sends: u32,
}

impl JavaProducer {
    /// Starts it, and waits until it has read the route and sent a message.
    pub(crate) async fn start(name_servers: &str, home: &Path) -> Self {
        let every = ROUTES_READ_EVERY.as_millis().to_string();
        let words = [name_servers, TOPIC, "bench", &every];
        let clients = Clients::start_pair(Version::Five, &words, None, home).await;
        let mut producer = Self { clients, sends: 0 };
        producer.accepted().await;
        producer
    }

    /// Sends every 100 ms, until a send is accepted.
    pub(crate) async fn accepted(&mut self) {
        let deadline = Instant::now() + 4 * ROUTES_READ_EVERY;
        loop {
            self.sends += 1;
            let prefix = self.sends.to_string();
            self.clients.order(&["send", "1", &prefix]).await;
            let heard = self.clients.heard();
            if heard.sent.contains_key(&format!("{prefix}-0")) {
                return;
            }
            assert!(Instant::now() < deadline, "no send is accepted: {:?}", heard.failed.last());
            sleep(Duration::from_millis(100)).await;
        }
    }
}
