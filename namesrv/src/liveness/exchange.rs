//! Asks the other replicas regularly which brokers have connected to them ([`super::others`]).

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use signpost_raft::machine::NodeId;
use tokio::time::{Instant, sleep};

use super::others::{ChangeCursor, Connected};
use crate::service::NameService;
use crate::service::request::Request;

/// The pause between two questions.
const INTERVAL: Duration = Duration::from_secs(1);
/// How long a replica has to answer.
const ANSWER_TIMEOUT: Duration = Duration::from_millis(500);
/// How many brokers are in one answer. The others are in the next one.
const BROKERS_MAX: usize = 4_096;

impl NameService {
    /// Follows the connections of brokers to the other replicas, until this future is dropped.
    pub(crate) async fn follow_connections(self: Arc<Self>) {
        loop {
            sleep(INTERVAL).await;
            let others = self.other_members();
            let deadline = Instant::now() + ANSWER_TIMEOUT;
            let asked = others.iter().map(|id| self.ask_connected(*id, deadline));
            let answers = join_all(asked).await;
            let has_unreported = {
                let mut known = self.liveness.others();
                for removed in known.ids().into_iter().filter(|id| !others.contains(id)) {
                    known.silent(removed);
                }
                for (id, answer) in others.into_iter().zip(answers) {
                    match answer {
                        Some(connected) => known.record_answer(id, connected),
                        None => known.silent(id),
                    }
                }
                known.has_unreported()
            };
            if has_unreported {
                self.liveness.tell_leader();
            }
        }
    }

    async fn ask_connected(&self, member: NodeId, deadline: Instant) -> Option<Connected> {
        let (cursor, answers) = {
            let others = self.liveness.others();
            (others.cursor(member), others.answers(member))
        };
        // A replica of the first release cannot read the question.
        if !answers && !self.ask_connection_states(member, &[], deadline).await?.1 {
            return None;
        }
        self.ask(member, Request::Connected(cursor), deadline).await
    }

    /// The brokers that have connected to this replica after this cursor.
    pub(crate) fn connected(&self, after: ChangeCursor) -> Connected {
        self.liveness.connections().connected(after, BROKERS_MAX)
    }
}
