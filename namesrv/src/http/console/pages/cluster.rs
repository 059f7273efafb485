//! The first page: whether all is well, and the state of each replica. It works without a quorum and without data, and
//! its cost does not depend on the number of topics. The page of alarms is here too.

use std::cmp::Reverse;

use maud::{Html, html};

use super::super::actions::ConsoleAction;
use super::super::layout::Page;
use super::super::page_request::PageRequest;
use super::super::parts::{
    bar, columns, count, counted, duration, name, row_action, sentence, table, url,
};
use super::super::sections::Section;
use crate::alarms::check_releasable;
use crate::answers::Alarm;
use crate::errors::ServiceError;
use crate::log::{Member, MemberRole, Role, Status};
use crate::machine::wall_clock_ms;
use crate::routes::RouteTables;
use crate::service::AdmittedCaller;
use crate::service::overview::{NoState, ReplicaState};

/// How many minutes and how many brokers the charts show.
const MINUTES: usize = 60;
const BROKERS: usize = 8;
/// A replica that is further behind is marked. Under load every follower is a few entries behind.
const LAG_MAX: u64 = 1_000;

type States = [Result<ReplicaState, NoState>];

pub(super) async fn page(request: &PageRequest, caller: &AdmittedCaller) -> Page {
    let service = &request.api.service;
    let (status, view) = (service.status(), service.reads().view_unchecked());
    let has_data = status.initialized && !status.removed;
    let ids: Vec<u64> = status.members.iter().map(|member| member.id).collect();
    let (states, alarms) =
        tokio::join!(service.replica_states(&ids), caller.alarms(request.soon()));
    // The members do not answer a replica that was removed.
    let problems = if status.removed { Vec::new() } else { problems(&status, &states, &alarms) };
    let (class, verdict) = match status.leader {
        _ if status.role == Role::Removed => ("bad", "This replica was removed"),
        _ if !has_data => ("warn", "This replica has no data yet"),
        None => ("bad", "No leader"),
        Some(_) if problems.is_empty() => ("good", "Healthy"),
        Some(_) => ("warn", "Needs attention"),
    };
    let tables = &view.tables;
    let answering = states.iter().filter(|state| **state != Err(NoState::Silent)).count();
    let body = html! {
        div class=(format!("verdict {class}")) {
            h1 { (verdict) }
            p {
                "Cluster " b { (name(&status.cluster_name)) } ". "
                @match status.leader {
                    Some(leader) => { "Replica " (leader) " leads in term " (status.term) "." },
                    None => { "This replica knows no leader, so nothing can be changed here." },
                }
                @if let Some(what) = &status.waiting_for { " Waiting: " (sentence(what)) }
            }
            @if !problems.is_empty() { ul { @for problem in &problems { li { (sentence(problem)) } } } }
        }
        @if has_data {
            div.tiles {
                div { b { (answering) " of " (ids.len()) } span { "replicas answer" } }
                a href=(Section::Brokers.path()) { b { (count(tables.registrations().len())) } span { "brokers" } }
                a href=(Section::Topics.path()) { b { (count(tables.topics_len())) } span { "topics" } }
                a href=(Section::Alarms.path()) {
                    b { (alarms.as_ref().map_or("?".to_owned(), |alarms| count(alarms.len()))) } span { "alarms" }
                }
                div { b { (count(view.applied)) } span { "log index" } }
                div { b { (tables.access().mode().to_string()) } span { "access mode" } }
            }
        }
        @if !status.removed {
            h2 { "Replicas" }
            (replicas(&status, &states))
        }
        @if has_data {
            div.halves {
                section { (largest_brokers(tables)) }
                @if request.may("GET /v1/history") { section { (activity(tables, wall_clock_ms())) } }
            }
        }
    };
    Page::live(Section::Cluster, "Cluster", body)
}

/// What an operator should look at.
fn problems(
    status: &Status,
    states: &States,
    alarms: &Result<Vec<Alarm>, ServiceError>,
) -> Vec<String> {
    let mut problems = Vec::new();
    for (Member { id, .. }, state) in status.members.iter().zip(states) {
        if *state == Err(NoState::Silent) {
            problems.push(format!("Replica {id} does not answer."));
        }
        let Ok(state) = state else { continue };
        problems.extend(state.problems.iter().map(|what| format!("Replica {id}: {what}")));
        if lag(state, states) > LAG_MAX {
            problems.push(format!("Replica {id} is far behind."));
        }
        if digests_agree(state, states) == Some(false) {
            problems
                .push(format!("Replica {id} has other tables than another one at the same index."));
        }
    }
    let raised = |alarm: &Alarm| format!("Alarm {}: {}", alarm.kind, alarm.detail);
    match alarms {
        Ok(alarms) => problems.extend(alarms.iter().map(raised)),
        Err(error) => problems.push(format!("The alarms are not known: {error}")),
    }
    problems
}

/// How many log entries the replica of `state` is behind the replica that has applied the most.
fn lag(state: &ReplicaState, states: &States) -> u64 {
    let furthest = states.iter().flatten().map(|other| other.applied).max();
    furthest.unwrap_or(0).saturating_sub(state.applied)
}

/// Whether all replicas at the index of `state` have the same digest. `None` means that no other one is at that index.
fn digests_agree(state: &ReplicaState, states: &States) -> Option<bool> {
    let level = || states.iter().flatten().filter(|other| other.applied == state.applied);
    (level().count() > 1).then(|| level().all(|other| other.digest == state.digest))
}

fn replicas(status: &Status, states: &States) -> Html {
    let headings = [
        "Replica",
        "Role",
        "#Term",
        "#Applied",
        "#Lag",
        "Digest",
        "#Disk",
        "HTTP address",
        "Action",
    ];
    let rows = html! {
        @for (member, state) in status.members.iter().zip(states) {
            tr {
                th scope="row" { (member.id) @if member.id == status.node_id { span.dim { " (this one)" } } }
                @match state {
                    Ok(state) => { (state_cells(state, states, status.leader == Some(member.id))) },
                    Err(NoState::Silent) => { td colspan="6" { span.tag.bad { "does not answer" } } },
                    Err(NoState::EarlierRelease) => {
                        td.dim colspan="6" { "runs an earlier release, which does not report its state" }
                    },
                }
                td.whole { (name(&member.http)) }
                td {
                    @let may_lead = member.role == MemberRole::Voter && *state != Err(NoState::Silent);
                    @if may_lead && status.leader.is_some_and(|leader| leader != member.id) {
                        @let id = member.id.to_string();
                        (row_action(&url(ConsoleAction::Transfer.path(), &[("replica", &id)]), "Make leader", &id))
                    }
                }
            }
        }
    };
    table("Replicas", &headings, rows)
}

fn state_cells(state: &ReplicaState, states: &States, leads: bool) -> Html {
    let lag = lag(state, states);
    html! {
        td { span.tag.good[leads] { (state.role) @if state.role == "leader" && !leads { ", unconfirmed" } } }
        td.n { (state.term) }
        td.n { (count(state.applied)) }
        td.n.warn[lag > LAG_MAX] { (count(lag)) }
        td.whole {
            code title=(state.digest) { (state.digest.get(..8).unwrap_or_default()) } " "
            @match digests_agree(state, states) {
                Some(true) => { span.good { "equal" } },
                Some(false) => { b.bad { "differs" } },
                None => { span.dim { "not compared" } },
            }
        }
        td.n { @if let Some(bytes) = state.disk_bytes { (size(bytes)) } }
    }
}

fn size(bytes: u64) -> String {
    match bytes {
        ..10_485_760 => format!("{} KiB", count(bytes.div_ceil(1 << 10))),
        _ => format!("{} MiB", count(bytes >> 20)),
    }
}

fn largest_brokers(tables: &RouteTables) -> Html {
    let mut brokers: Vec<_> =
        tables.brokers().map(|(name, _)| (tables.topics_of_len(name) as u64, name)).collect();
    brokers.sort_by_key(|(topics, _)| Reverse(*topics));
    let most = brokers.first().map_or(0, |(topics, _)| *topics);
    html! {
        h2 { "Brokers with the most topics" }
        @if brokers.is_empty() { p.dim { "No broker is registered." } }
        ul.ranking {
            @for (topics, broker) in brokers.into_iter().take(BROKERS) {
                li {
                    a href=(url(Section::Topics.path(), &[("broker", broker)])) { (name(broker)) }
                    (bar(topics, most, "info"))
                    span.n { (count(topics)) }
                }
            }
        }
    }
}

/// The events of the history by minute. The history is bounded, and so is this work.
fn activity(tables: &RouteTables, now_ms: u64) -> Html {
    let mut minutes = [0; MINUTES];
    for time_ms in tables.history().since(0).filter_map(|event| event.time_ms) {
        let age = usize::try_from(now_ms.saturating_sub(time_ms) / 60_000).unwrap_or(MINUTES);
        if age < MINUTES {
            minutes[MINUTES - 1 - age] += 1;
        }
    }
    let (all, most) = (minutes.iter().sum(), minutes.iter().max().unwrap_or(&0));
    let summary = format!("{}, at most {} a minute", counted(all, "change"), count(most));
    html! {
        h2 { "Changes in the last hour" }
        (columns(&summary, &minutes))
        p.axis { span { "1 h ago" } a href=(Section::History.path()) { (summary) } span { "now" } }
    }
}

/// The page of the leader's alarms.
pub(super) async fn alarms(request: &PageRequest, caller: &AdmittedCaller) -> Page {
    // The page stays live without an answer, so that it recovers by itself after an election.
    let alarms = caller.alarms(request.soon()).await;
    let has_leader = request.api.service.status().leader.is_some();
    let rows = html! {
        @for alarm in alarms.iter().flatten() {
            tr {
                th scope="row" { span.tag.bad { (alarm.kind) } }
                td.wide { (sentence(&alarm.detail)) }
                td.whole { (duration(alarm.age_ms)) " ago" }
                td { @if has_leader && check_releasable(&alarm.kind).is_ok() {
                    (row_action(&url(ConsoleAction::ReleaseAlarm.path(), &[("kind", &alarm.kind)]), "Release", &alarm.kind))
                } }
            }
        }
    };
    let body = html! {
        h1 { "Alarms" }
        @if !has_leader { p.note.warn { "No leader is known, so its alarms cannot be shown. Any below are this replica's." } }
        @match &alarms {
            Err(error) => { p.note.warn { "The alarms are not known: " (sentence(&error.to_string())) } },
            Ok(alarms) if alarms.is_empty() => { @if has_leader { p.note.good { "No alarm is raised at the leader." } } },
            Ok(_) => { (table("Alarms", &["Alarm", "What has happened", "Raised", "Action"], rows)) },
        }
        p { "Problems of the other replicas are on the " a href=(Section::Cluster.path()) { "first page" } "." }
    };
    Page::live(Section::Alarms, "Alarms", body)
}
