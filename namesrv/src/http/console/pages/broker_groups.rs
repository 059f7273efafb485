//! Broker groups, as a part of the page of brokers.

use std::collections::BTreeSet;

use maud::{Markup, html};

use super::super::page_request::PageRequest;
use super::super::parts::{count, is_found, name, sentence, table};
use crate::controller::GroupState;
use crate::routes::RouteTables;

/// How many groups are listed, and how many members of each. The search and `signpost groups` find the others.
const GROUPS: usize = 20;
const MEMBERS: usize = 8;

pub(super) async fn section(request: &PageRequest, tables: &RouteTables) -> Markup {
    let found = || tables.groups().filter(|(group, _)| is_found(group, request.fields.text("q")));
    let names: BTreeSet<String> =
        found().take(GROUPS).map(|(group, _)| group.to_string()).collect();
    if names.is_empty() {
        return html! {};
    }
    let more = found().count() - names.len();
    let states = request.api.service.group_states(Some(names), request.soon()).await;
    html! {
        h2 { "Broker groups" }
        @match states {
            Err(error) => { p.note.warn { "The groups are not known: " (sentence(&error.to_string())) } },
            Ok(states) => {
                (table("Broker groups", &["Group", "State", "Members", "Last election"], html! {
                    @for state in &states { (row(state)) }
                }))
            },
        }
        @if more > 0 {
            p.dim { "There are " (count(more)) " more. Search for a broker's name to see its group." }
        }
    }
}

fn row(state: &GroupState) -> Markup {
    let GroupState { group, evidence, .. } = state;
    html! {
        tr {
            th scope="row" { (name(&state.name)) }
            td {
                @match (state.why_no_master(), group.in_sync.len()) {
                    (Some(why), _) => { span.tag.bad { "no master" } " " (sentence(&why)) },
                    (None, 1) => { span.tag.warn { "one copy" } },
                    (None, copies) => { span.tag.good { (copies) " copies" } },
                }
            }
            td.whole {
                @for (id, member) in group.members.iter().take(MEMBERS) {
                    div {
                        (id) " at " (name(&member.address)) ": "
                        @if group.master() == Some(*id) { b { "master" } }
                        @else if group.in_sync.contains(id) { "in sync" }
                        @else { "not in sync" }
                        @if !evidence.is_alive(group, *id) { " " span.tag.bad { "no heartbeats" } }
                    }
                }
                @if group.members.len() > MEMBERS { div.dim { "and " (group.members.len() - MEMBERS) " more" } }
            }
            td.whole {
                @if let Some(election) = group.elections.last() {
                    "epoch " (election.master_epoch) " at index " (election.index) " (" (election.cause.name()) ")"
                }
            }
        }
    }
}
