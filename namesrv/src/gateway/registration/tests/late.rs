//! A follower whose calls to the leader are held up reports a closed connection late.

use std::sync::Arc;
use std::time::Duration;

use signpost_raft::machine::NodeId;
use signpost_raft::replica::{CallFuture, CallHandler};
use tokio::time::{Instant, sleep, sleep_until};

use super::scene::{HOST, Port, Scene};
use crate::gateway::stock_broker::stock;
use crate::service::Forwarded;

const GRACE: Duration = Duration::from_secs(1);

/// The leader, which no call reaches before this time.
struct HeldUp(Forwarded, Instant);

impl CallHandler for HeldUp {
    fn handle(&self, from: NodeId, request: Vec<u8>) -> CallFuture {
        let (answer, until) = (self.0.handle(from, request), self.1);
        Box::pin(async move {
            sleep_until(until).await;
            answer.await
        })
    }
}

#[tokio::test(start_paused = true)]
async fn a_late_report_gives_a_killed_broker_no_second_grace() {
    for late_ms in (100..1_000).step_by(200) {
        let scene = Scene::new();
        scene.hosts.set(Port::Accepts);
        let wires = scene.broker(&stock().at(&format!("{HOST}:10911"))).await;
        scene.replicate().await;
        sleep(2 * GRACE).await;
        let killed = Instant::now();
        let leader = Forwarded::to(&scene.leader().service);
        let held_up = HeldUp(leader, killed + Duration::from_millis(late_ms));
        scene.replica(3).log.set_peer_of(1, Arc::new(held_up));
        scene.kill(wires);
        while scene.is_alive("a") {
            assert!(killed.elapsed() < GRACE * 21 / 20, "the report was {late_ms} ms late");
            sleep(Duration::from_millis(10)).await;
        }
        assert!(killed.elapsed() >= GRACE);
    }
}
