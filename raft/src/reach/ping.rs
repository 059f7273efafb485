//! Pings the members, and measures how long their answers take.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{join_all, ready};
use futures_util::stream::{BoxStream, FuturesUnordered, StreamExt as _};
use tokio::time::{Instant, MissedTickBehavior, interval};

use crate::machine::NodeId;
use crate::peer::message::{PeerRequest, PeerResponse};
use crate::shared::Core;

const PING_INTERVAL: Duration = Duration::from_secs(1);

/// A member that takes longer to answer counts as silent.
const ANSWER_MAX: Duration = Duration::from_secs(3);

pub(crate) async fn ping_members(core: Arc<Core>) {
    let mut ticks = interval(PING_INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        ticks.tick().await;
        let mut members = core.latest_members();
        members.retain(|member| member.id != core.node_id());
        let answers = join_all(members.iter().map(|member| ping(&core, member.id))).await;
        core.reachability.note(answers);
    }
}

/// Whether a member answers now. Another replica at its address does not count, nor does one with another disk.
pub(crate) async fn answers(core: &Core, id: NodeId, deadline: Instant) -> bool {
    let Some(peer) = core.peer(id) else { return false };
    let ping = core.calls.request(id, &peer, &PeerRequest::Ping, deadline);
    id == core.node_id() || matches!(ping.await, Ok(PeerResponse::Pong))
}

/// Pings these members at once, and yields those that answer, the quickest first.
pub(crate) fn answering<'c>(
    core: &'c Core,
    ids: &[NodeId],
    deadline: Instant,
) -> BoxStream<'c, NodeId> {
    let ping = |id| async move { answers(core, id, deadline).await.then_some(id) };
    ids.iter().copied().map(ping).collect::<FuturesUnordered<_>>().filter_map(ready).boxed()
}

async fn ping(core: &Core, id: NodeId) -> (NodeId, Option<Duration>) {
    let answered = async || {
        let started = Instant::now();
        answers(core, id, started + ANSWER_MAX).await.then(|| started.elapsed())
    };
    let first = answered().await;
    if first.is_none() || core.reachability.answers(id) {
        return (id, first);
    }
    // The first ping may have included the time to connect, so a second one is measured.
    (id, answered().await)
}
