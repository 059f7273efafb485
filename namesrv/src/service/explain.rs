//! Explains a topic by the tables, and by what only the leader knows: which masters in the route are dead or missing.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use signpost_api::{Explanation, Finding};
use signpost_raft::blocking::run_blocking;
use tokio::time::Instant;

use super::NameService;
use super::request::Request;
use crate::history::{self, FINDINGS_MAX};
use crate::routes::RouteTables;

/// How long an explanation waits for the leader. It is short, because topics are explained without a leader too.
const PATIENCE: Duration = Duration::from_secs(1);

impl NameService {
    /// Says why a topic has no route, or why its route is as it is.
    pub(crate) async fn explain(
        self: &Arc<Self>,
        tables: &RouteTables,
        topic: &str,
        deadline: Instant,
    ) -> Explanation {
        let left = |drain: &_| self.drains.left(drain);
        let mut explanation = run_blocking(|| history::explain(tables, topic, left));
        let Explanation { writable, readable, findings, .. } = &mut explanation;
        let names = BTreeSet::from_iter(writable.iter().chain(&*readable).cloned());
        if names.is_empty() {
            return explanation;
        }
        let now = Instant::now();
        let deadline = now + PATIENCE.min(deadline.saturating_duration_since(now) / 2);
        let (dead, kept) = tokio::join!(
            self.dead_masters(tables, &names, deadline),
            self.kept_by_brake(deadline),
        );
        let dead = dead.into_iter().map(|(name, why)| ("group", name, why));
        let kept = kept.into_iter().filter(|name| names.contains(name)).map(|name| {
            let why =
                "its master is missing: the mass-expiry brake holds (`signpost cluster alarms`)";
            ("broker-missing", name, why.to_owned())
        });
        for (cause, name, why) in kept.chain(dead) {
            writable.retain(|broker| *broker != name);
            readable.retain(|broker| *broker != name);
            let detail = format!("{name} is still in the route, but {why}");
            let finding =
                Finding { cause: cause.to_owned(), broker: Some(name), detail, event: None };
            findings
                .retain(|other| (&other.cause, &other.broker) != (&finding.cause, &finding.broker));
            findings.insert(0, finding);
        }
        findings.truncate(FINDINGS_MAX);
        explanation
    }

    /// Asks the leader which brokers only the brake keeps in the routes. Without its answer the set is empty.
    pub(crate) async fn kept_by_brake(self: &Arc<Self>, deadline: Instant) -> BTreeSet<String> {
        self.call(None, Request::KeptByBrake, deadline).await.unwrap_or_default()
    }
}
