//! A dead master that nobody can replace stays in the routes until its lease ends. The tables do not show that it is
//! dead, so the explanation of a topic asks the leader.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use signpost_api::{Explanation, Finding};
use tokio::time::Instant;

use crate::service::NameService;

/// Topics are explained without a leader, too, so its answer is not awaited for long.
const PATIENCE: Duration = Duration::from_secs(1);

impl NameService {
    /// Takes the groups whose master is known to be dead out of the brokers that serve a topic, and says why.
    pub(crate) async fn mind_dead_masters(
        self: &Arc<Self>,
        explanation: &mut Explanation,
        deadline: Instant,
    ) {
        let Explanation { writable, readable, findings, .. } = explanation;
        let names: BTreeSet<String> = {
            let tables = &self.reads.view_unchecked().tables;
            let is_led_group =
                |name: &&String| tables.group(name).is_some() && tables.has_master(name);
            writable.iter().chain(readable.iter()).filter(is_led_group).cloned().collect()
        };
        if names.is_empty() {
            return;
        }
        let now = Instant::now();
        let deadline = now + PATIENCE.min(deadline.saturating_duration_since(now) / 2);
        for state in self.group_states(Some(names), deadline).await.unwrap_or_default() {
            // Without an elected master, the one in the routes serves under another controller.
            let Some(why) = state.group.master().and(state.why_no_master()) else { continue };
            let name = state.name;
            writable.retain(|broker| *broker != name);
            readable.retain(|broker| *broker != name);
            let detail = format!("{name} is still in the route, but {why}");
            let finding =
                Finding { cause: "group".to_owned(), broker: Some(name), detail, event: None };
            findings
                .retain(|other| (&other.cause, &other.broker) != (&finding.cause, &finding.broker));
            findings.insert(0, finding);
        }
        findings.truncate(crate::history::FINDINGS_MAX);
    }
}
