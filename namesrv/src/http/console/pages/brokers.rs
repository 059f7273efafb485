//! Registered brokers with their leases, and drains.

use maud::{Markup, html};

use super::super::actions::ConsoleAction;
use super::super::fields::url;
use super::super::layout::Page;
use super::super::page_request::PageRequest;
use super::super::parts::{
    Paged, ROWS, bar, count, duration, is_found, name, row_action, search, table,
};
use super::super::refusal::PageError;
use super::super::section::Section;
use crate::history::author;
use crate::routes::command::BrokerKey;
use crate::routes::{Registration, RouteTables, span};
use crate::service::caller::AdmittedCaller;

/// How many drains are listed. The search finds the others.
const DRAINS: usize = 20;

pub(super) async fn page(
    request: &PageRequest,
    caller: &AdmittedCaller,
) -> Result<Page, PageError> {
    let (view, warning) = request.tables().await?;
    let (tables, wanted) = (&view.tables, request.fields.text("q"));
    let found = tables.registrations().filter(|live| {
        [&*live.key.name, &*live.key.cluster, &*live.address]
            .iter()
            .any(|text| is_found(text, wanted))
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
    let groups = super::broker_groups::section(request, tables).await;
    let headings =
        ["Broker", "Lease left", "Role", "Cluster", "Address", "#Topics", "#Epoch", "Action"];
    let body = html! {
        h1 { "Brokers" }
        div { (warning) }
        (search("Name, cluster or address", &request.fields, html! {}))
        (table("Brokers", &headings, rows))
        (paged.links("broker", request.path, &request.fields, &["q"]))
        (groups)
        @if sees_drains { (drains(request, tables)) }
    };
    Ok(Page::live(Section::Brokers, "Brokers", body))
}

fn row(live: &Registration, left_ms: Option<u64>, is_drained: bool) -> Markup {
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
                    None => { span.dim { "not told by the leader" } },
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
fn drains(request: &PageRequest, tables: &RouteTables) -> Markup {
    let found = tables.drains().filter(|(broker, _)| is_found(broker, request.fields.text("q")));
    let drains: Vec<_> = found.collect();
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
