//! The leader asks every replica what it has heard of some groups, and has them dial masters that may be gone.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt as _, StreamExt as _};
use tokio::time::{Instant, timeout_at};

use super::calls::GroupState;
use super::evidence::GroupEvidence;
use super::heartbeats::Heard;
use crate::liveness::address::socket_of;
use crate::liveness::evidence::Dialled;
use crate::log::{MemberRole, Status};
use crate::routes::command::BrokerName;
use crate::routes::group::{ElectionCause, Group};
use crate::service::NameService;
use crate::service::request::Request;

/// How long a replica has to answer. If a majority needs longer to report its heartbeats, the others get this much more.
const PATIENCE: Duration = Duration::from_millis(250);

impl NameService {
    /// The groups that `is_wanted` selects, as this replica's tables have them, still without evidence.
    pub(super) fn select_groups(
        &self,
        mut is_wanted: impl FnMut(&str, &Group) -> bool,
    ) -> Vec<GroupState> {
        let view = self.reads.view_unchecked();
        let wanted = view.tables.groups().filter(|(name, group)| is_wanted(name, group));
        wanted.map(|(name, group)| GroupState::new(name, Arc::clone(group), view.applied)).collect()
    }

    /// Fills in the evidence about each of these groups.
    pub(super) async fn gather_groups(&self, groups: &mut [GroupState]) {
        let status = self.log.status();
        let names: Vec<BrokerName> = groups.iter().map(|state| state.name.clone()).collect();
        let soon = Instant::now() + PATIENCE;
        let mut deadline = soon + self.config.timings.election_timeout_max;
        let others = status.members.iter().filter(|member| member.id != status.node_id);
        let asked = others.map(|member| {
            let answer = self.ask(member.id, Request::HeardOfGroups(names.clone()), deadline);
            answer.map(|reports: Option<Vec<Vec<Heard>>>| (member.role, reports))
        });
        let (mut asked, mut answers) = (FuturesUnordered::from_iter(asked), Vec::new());
        let voters = status.members.iter().filter(|member| member.role == MemberRole::Voter);
        let mut needed = voters.count() / 2;
        // The leader waits for a majority even if it is slow. The others get little more time, because one may be frozen.
        loop {
            if needed == 0 {
                let now = Instant::now();
                deadline = deadline.min(if now < soon { soon } else { now + PATIENCE });
            }
            let Ok(Some((role, reports))) = timeout_at(deadline, asked.next()).await else { break };
            needed -= usize::from(needed > 0 && role == MemberRole::Voter && reports.is_some());
            answers.extend(reports);
        }
        let trusts_silence = needed == 0 && !self.lessor.gauges().1;

        let mut reports = self.controller.heard_of(&names);
        for of_replica in answers {
            reports.iter_mut().zip(of_replica).for_each(|(all, more)| all.extend(more));
        }
        let view = self.published.load();
        for (state, mut reports) in groups.iter_mut().zip(reports) {
            // A replica that lags may have applied a broker's unregistration, but not yet its return.
            for heard in reports.iter_mut().filter(|heard| heard.is_stopping) {
                let mut registered = view.tables.registrations_of(&state.name);
                heard.is_stopping = !registered.any(|live| *live.address == *heard.beat.address);
            }
            state.evidence = GroupEvidence::new(&state.group, reports);
            self.judge_group(state, &status);
            if !trusts_silence {
                state.evidence.master_end.take_if(|(_, cause)| *cause == ElectionCause::Silent);
            }
        }
        // An operator switches this off where a firewall refuses connections to living brokers.
        if !self.config.remoting.close_grace.is_zero() {
            self.dial_masters(groups, &status).await;
        }
    }

    fn judge_group(&self, state: &mut GroupState, status: &Status) {
        let GroupState { name, group, evidence, .. } = state;
        let mut memory = self.controller.memory(status.term);
        let now = self.controller.now();
        let known = memory.last_heard.get(name).filter(|(epoch, _)| *epoch == group.master_epoch);
        let known = known.map(|(_, at)| *at);
        let heard = group.master().and_then(|master| evidence.of(group, master));
        let last_heard = heard.and_then(|heard| now.checked_sub(heard.age)).max(known);
        if let Some(at) = last_heard {
            memory.last_heard.insert(name.clone(), (group.master_epoch, at));
        }
        let last_heard = last_heard.map(|at| now.saturating_sub(at));
        evidence.judge_master(group, now.saturating_sub(memory.since), last_heard);
    }

    async fn dial_masters(&self, groups: &mut [GroupState], status: &Status) {
        let to_dial = |state: &GroupState| socket_of(state.evidence.master_to_dial(&state.group)?);
        let (sockets, groups): (Vec<SocketAddr>, Vec<&mut GroupState>) =
            groups.iter_mut().filter_map(|state| Some((to_dial(state)?, state))).unzip();
        if sockets.is_empty() {
            return;
        }
        let deadline = Instant::now() + PATIENCE;
        let others = status.members.iter().filter(|member| member.id != status.node_id);
        let asked = others.map(|member| {
            self.ask::<Vec<Dialled>>(member.id, Request::DialMasters(sockets.clone()), deadline)
        });
        let (own, others) = tokio::join!(self.dial_all(&sockets), join_all(asked));
        for (number, (state, own)) in groups.into_iter().zip(own).enumerate() {
            let found: Vec<Dialled> =
                others.iter().flatten().filter_map(|all| all.get(number).copied()).collect();
            state.evidence.dialled(&state.group, own, &found, others.is_empty());
        }
    }
}
