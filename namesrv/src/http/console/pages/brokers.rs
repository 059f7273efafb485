//! Registered brokers with their leases, broker groups, and drains.

use std::collections::BTreeSet;

use itertools::Itertools as _;
use maud::{Html, html};

use super::super::actions::ConsoleAction;
use super::super::layout::{Page, PageResult};
use super::super::page_request::PageRequest;
use super::super::parts::{
    Paged, ROWS, bar, count, duration, is_found, name, row_action, search, sentence, table, url,
};
use super::super::sections::Section;
use crate::controller::GroupState;
use crate::history::author;
use crate::routes::command::BrokerKey;
use crate::routes::{Drain, Registration, span};
use crate::service::AdmittedCaller;

/// How many drains are listed. The search finds the others.
const DRAINS: usize = 20;

pub(super) async fn page(request: &PageRequest, caller: &AdmittedCaller) -> PageResult {
    let (view, warning) = request.tables().await?;
    let (tables, wanted) = (&view.tables, request.fields.text("q"));
    let found = tables.registrations().filter(|live| {
        let texts = [&*live.key.name, &*live.key.cluster, &*live.address];
        texts.iter().any(|text| is_found(text, wanted))
    });
    let paged = Paged::of(found, ROWS, &request.fields)?;
    let keys = paged.rows.iter().map(|live| BrokerKey::clone(&live.key)).collect();
    let leases = caller.leases_left(keys, request.soon()).await.unwrap_or_default();
    let sees_drains = request.may("GET /v1/drains");
    let rows = html! {
        @for (at, live) in paged.rows.iter().enumerate() {
            (row(live, leases.get(at).copied().flatten(), sees_drains && tables.drain(&live.key.name).is_some()))
        }
    };
    let on_page = |name: &str| paged.rows.iter().any(|live| live.key.name == name);
    let is_meant = |name: &str| is_found(name, wanted) || on_page(name);
    let names = tables.groups().map(|(name, _)| &**name).filter(|name| is_meant(name));
    // Names whose brokers are all down come first, because no page has a row for them.
    let rank = |name: &str| (tables.registrations_of(name).next().is_some(), !on_page(name));
    let names = names.sorted_by_cached_key(|name| rank(name));
    let drained = tables.drains().map(|(name, drain)| (&**name, &**drain));
    let drained = drained.filter(|of| is_meant(of.0)).sorted_by_cached_key(|of| rank(of.0));
    let groups = groups(request, names.as_slice()).await;
    let headings =
        ["Broker", "Lease left", "Role", "Cluster", "Address", "#Topics", "#Epoch", "Action"];
    let body = html! {
        h1 { "Brokers" }
        div { (warning) }
        (search("Name, cluster or address", &request.fields, html! {}))
        (table("Brokers", &headings, rows))
        (paged.links("broker", request.path, &request.fields, &["q"]))
        (groups)
        @if sees_drains { (drains(request, drained.as_slice())) }
    };
    Ok(Page::live(Section::Brokers, "Brokers", body))
}

fn row(live: &Registration, left_ms: Option<u64>, is_drained: bool) -> Html {
    let (key, ttl_ms) = (&live.key, live.lease_ttl_ms);
    let of_broker = |path| url(path, &[("broker", &key.name)]);
    html! {
        tr {
            th scope="row" { a href=(of_broker(Section::Topics.path())) { (name(&key.name)) } }
            td.whole {
                @match left_ms {
                    Some(0) => { (bar(0, ttl_ms, "bad")) b.bad { "overdue" } },
                    Some(left) => {
                        (bar(left, ttl_ms, if left < ttl_ms / 2 { "warn" } else { "good" })) (duration(left))
                    },
                    None => { span.dim { "time left unknown" } },
                }
                span.dim { " / " (duration(ttl_ms)) }
            }
            td.whole {
                @match key.id.cast_signed() {
                    0 => { "master" },
                    1.. => { "slave " (key.id) },
                    _ => { "no role yet" },
                }
                @if is_drained { " " span.tag.warn { "drained" } }
            }
            td { (name(&key.cluster)) }
            td.whole { (name(&live.address)) }
            td.n { (count(live.content.len())) }
            td.n { (live.epoch) }
            td.whole {
                @if is_drained {
                    (row_action(&of_broker(ConsoleAction::EndDrain.path()), "End drain", &key.name))
                } @else {
                    (row_action(&of_broker(ConsoleAction::Drain.path()), "Drain", &key.name))
                }
            }
        }
    }
}

/// A drain outlasts the registrations of its broker, so drains have a list of their own.
fn drains(request: &PageRequest, drains: &[(&str, &Drain)]) -> Html {
    let rows = html! {
        @for (broker, drain) in drains.iter().take(DRAINS) {
            tr {
                th scope="row" { (name(broker)) }
                td.whole { (span(request.api.service.drains.left(drain))) }
                td { bdi { (drain.reason) } }
                td.whole { (super::history::author(&author(&drain.caller))) }
                td.whole { (row_action(&url(ConsoleAction::EndDrain.path(), &[("broker", broker)]), "End drain", broker)) }
            }
        }
    };
    html! {
        @if !drains.is_empty() {
            h2 { "Drains" }
            (table("Drains", &["Broker", "Ends in", "Reason", "By", "Action"], rows))
        }
        @if drains.len() > DRAINS {
            p.dim { "There are " (count(drains.len() - DRAINS)) " more. Search for a broker's name to see its drain." }
        }
    }
}

/// How many groups are listed, and how many members of each. The search and `signpost groups` find the others.
const GROUPS: usize = 20;
const MEMBERS: usize = 8;

async fn groups(request: &PageRequest, found: &[&str]) -> Html {
    let names: BTreeSet<String> = found.iter().take(GROUPS).map(ToString::to_string).collect();
    if names.is_empty() {
        return html! {};
    }
    let more = found.len() - names.len();
    let states = request.api.service.group_states(Some(names), request.soon()).await;
    html! {
        h2 { "Broker groups" }
        @match states {
            Err(error) => { p.note.warn { "The groups are not known: " (sentence(&error.to_string())) } },
            Ok(states) => {
                (table("Broker groups", &["Group", "State", "Members", "Last election"], html! {
                    @for state in &states { (group_row(state)) }
                }))
            },
        }
        @if more > 0 {
            p.dim { "There are " (count(more)) " more. Search for a broker's name to see its group." }
        }
    }
}

fn group_row(state: &GroupState) -> Html {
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
                    "epoch " (election.master_epoch) " at index " (election.index) " (" (election.cause) ")"
                }
            }
        }
    }
}
