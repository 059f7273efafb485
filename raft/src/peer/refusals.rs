//! Logs refused connections, but not each attempt of a replica that dials again and again.

use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;
use uuid::Uuid;

use super::dial::DialError;
use super::hello::{Hello, Refusal};
use crate::machine::NodeId;

/// Each refused replica or host is logged at most once in this time.
const SILENCE: Duration = Duration::from_secs(30);

/// The largest number of refused replicas and hosts that are remembered.
const REFUSED_MAX: usize = 64;

/// Who was refused.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Refused {
    Replica(NodeId, Uuid),
    /// A program at this IP address that has not proved that it is a replica.
    Stranger(IpAddr),
    /// This replica, by that peer.
    By(NodeId),
}

/// When each refused replica or host was last logged.
#[derive(Default)]
pub(crate) struct RefusalLog(Mutex<BTreeMap<Refused, Instant>>);

impl RefusalLog {
    pub(super) fn warn(&self, hello: &Hello, from: SocketAddr, refusal: &Refusal) {
        if !self.is_due(Refused::Replica(hello.from, hello.from_disk)) {
            return;
        }
        let name: String = hello.cluster_name.chars().take(64).collect();
        tracing::warn!(
            peer = hello.from,
            disk = %hello.from_disk,
            cluster_name = ?name,
            %from,
            %refusal,
            "refused a replica's connection"
        );
    }

    pub(super) fn warn_of_stranger(&self, from: SocketAddr, error: &io::Error) {
        if self.is_due(Refused::Stranger(from.ip())) {
            tracing::warn!(%from, %error, "refused a connection to the port for replicas");
        }
    }

    pub(super) fn warn_of_refusal_by(&self, peer: NodeId, error: &DialError) {
        if self.is_due(Refused::By(peer)) {
            tracing::warn!(peer, %error, "a peer refuses this replica");
        }
    }

    fn is_due(&self, refused: Refused) -> bool {
        let mut logged = self.0.lock();
        let now = Instant::now();
        logged.retain(|_, at| now < *at + SILENCE);
        if logged.len() >= REFUSED_MAX || logged.contains_key(&refused) {
            return false;
        }
        logged.insert(refused, now);
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn each_refusal_is_logged_once_in_a_while_and_only_so_many_are_remembered() {
        let log = RefusalLog::default();
        let due =
            |peers: std::ops::Range<u64>| peers.filter(|id| log.is_due(Refused::By(*id))).count();
        assert_eq!([due(0..1), due(0..1), due(0..2)], [1, 0, 1]);
        assert_eq!(due(0..1_000), REFUSED_MAX - 2);
        tokio::time::advance(SILENCE - Duration::from_millis(1)).await;
        assert_eq!(due(0..1_000), 0);
        tokio::time::advance(Duration::from_millis(1)).await;
        assert_eq!(due(0..2), 2);
    }
}
