//! Pings the members, measures how long their answers take, and logs why one does not answer.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{join_all, ready};
use futures_util::stream::{BoxStream, FuturesUnordered, StreamExt as _};
use tokio::time::{Instant, MissedTickBehavior, interval};

use crate::machine::NodeId;
use crate::peer::calls::CallError;
use crate::peer::message::{PeerRequest, PeerResponse};
use crate::shared::Core;

const PING_INTERVAL: Duration = Duration::from_secs(1);

/// A member that takes longer to answer counts as silent.
const ANSWER_MAX: Duration = Duration::from_secs(3);

/// At most this many different reasons are logged while a member is silent.
const REASONS_MAX: usize = 16;

/// Ends when this replica is removed, because the members refuse it from then on.
pub(crate) async fn ping_members(core: Arc<Core>) {
    let mut ticks = interval(PING_INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut silent = SilentMembers::default();
    loop {
        ticks.tick().await;
        let mut members = core.latest_members();
        members.retain(|member| member.id != core.node_id());
        let answers = join_all(members.iter().map(|member| measure(&core, member.id))).await;
        if core.status.borrow().removed {
            return core.reachability.note(Vec::new());
        }
        for (id, why) in silent.news(&answers) {
            match why {
                Some(why) => tracing::info!(replica = id, why, "a member does not answer"),
                None => tracing::info!(replica = id, "a member answers again"),
            }
        }
        core.reachability.note(answers.into_iter().map(|(id, took)| (id, took.ok())).collect());
    }
}

/// How long the answer of a member has taken, or why there is none.
type Pinged = (NodeId, Result<Duration, String>);

/// The members that do not answer, and the reasons that were logged for each.
#[derive(Default)]
struct SilentMembers(BTreeMap<NodeId, Vec<String>>);

impl SilentMembers {
    /// What these pings add to the log: a new reason for a member's silence, or `None` if the member answers again.
    fn news<'p>(&mut self, pings: &'p [Pinged]) -> Vec<(NodeId, Option<&'p str>)> {
        self.0.retain(|id, _| pings.iter().any(|(pinged, _)| pinged == id));
        let mut news = Vec::new();
        for (id, answer) in pings {
            let Err(why) = answer else {
                news.extend(self.0.remove(id).map(|_| (*id, None)));
                continue;
            };
            let logged = self.0.entry(*id).or_default();
            if logged.len() < REASONS_MAX && !logged.contains(why) {
                logged.push(why.clone());
                news.push((*id, Some(&**why)));
            }
        }
        news
    }
}

/// Whether a member answers now. Another replica at its address does not count, nor does one with another disk.
pub(crate) async fn answers(core: &Core, id: NodeId, deadline: Instant) -> bool {
    ping(core, id, deadline).await.is_ok()
}

/// Pings a member once. The error says why it has not answered.
async fn ping(core: &Core, id: NodeId, deadline: Instant) -> Result<(), String> {
    let peer = core.peer(id).ok_or("it is no member")?;
    if id == core.node_id() {
        return Ok(());
    }
    match core.calls.request(id, &peer, &PeerRequest::Ping, deadline).await {
        Ok(PeerResponse::Pong) => Ok(()),
        Ok(_) => Err("it is overloaded".into()),
        Err(CallError::NotSent(why)) => Err(why),
        Err(error) => Err(error.to_string()),
    }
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

async fn measure(core: &Core, id: NodeId) -> Pinged {
    let answered = async || {
        let started = Instant::now();
        ping(core, id, started + ANSWER_MAX).await.map(|()| started.elapsed())
    };
    let first = answered().await;
    if first.is_err() || core.reachability.answers(id) {
        return (id, first);
    }
    // The first ping may have included the time to connect, so a second one is measured.
    (id, answered().await)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_reason_for_a_silence_is_logged_once_and_so_is_its_end() {
        let mut silent = SilentMembers::default();
        for (why, expected) in [
            (None, None),
            (Some("refused"), Some(Some("refused"))),
            (Some("reset"), Some(Some("reset"))),
            (Some("refused"), None),
            (None, Some(None)),
            (None, None),
            (Some("refused"), Some(Some("refused"))),
        ] {
            let pings = [(2, why.map_or(Ok(Duration::ZERO), |why: &str| Err(why.to_owned())))];
            assert_eq!(silent.news(&pings), Vec::from_iter(expected.map(|why| (2, why))));
        }
        let logged: usize = (0..20).map(|n| silent.news(&[(3, Err(n.to_string()))]).len()).sum();
        assert_eq!(logged, REASONS_MAX);
    }
}
