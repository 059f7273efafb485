//! What has changed, and why a route is as it is.

use maud::{Html, html};
use signpost_api::{Author, EVENT_KINDS, Event};
use signpost_raft::blocking::run_blocking;

use super::super::layout::{Page, PageResult};
use super::super::page_request::PageRequest;
use super::super::parts::{
    Paged, ROWS, count, name, sentence, some_names, table, time, topic_link,
};
use super::super::sections::Section;
use crate::history::{self, Filter};
use crate::http::names;
use crate::routes::RouteTables;

/// How many events can be paged through. It is also the most that one call of the API answers.
const EVENTS: usize = 1_000;
/// How many findings are shown.
const FINDINGS: usize = 30;

pub(super) async fn page(request: &PageRequest) -> PageResult {
    let (view, warning) = request.tables().await?;
    let fields = &request.fields;
    let [kind, topic, broker] = ["kind", "topic", "broker"].map(|name| fields.given(name));
    let filter = Filter { kind, topic, broker };
    let found = run_blocking(|| history::events(&view, filter, None, EVENTS));
    let paged = Paged::of(found.events.iter().rev(), ROWS, fields)?;
    let rows = html! {
        @for event in &paged.rows {
            tr {
                th.n scope="row" { (event.index) }
                td.wide { (change(event)) }
                td.whole { @if let Some(ms) = event.time_ms { (time(ms)) } }
                td.whole { @if let Some(by) = &event.by { (author(by)) } }
            }
        }
    };
    let body = html! {
        h1 { "History" }
        div { (warning) }
        form.row role="search" {
            label {
                "Kind"
                select name="kind" {
                    option value="" { "all" }
                    @for known in EVENT_KINDS { option selected[kind == Some(known)] { (known) } }
                }
            }
            label { "Topic" input name="topic" placeholder="whole name" value=[topic]; }
            label { "Broker" input name="broker" placeholder="whole name" value=[broker]; }
            button { "Filter" }
        }
        (table("History", &["#Index", "Change", "Time (UTC)", "By"], rows))
        (paged.links("change", request.path, fields, &["kind", "topic", "broker"]))
        p.dim {
            @if found.events.len() == EVENTS { "These are the last " (count(EVENTS)) ". A filter finds older ones. " }
            @if found.floor > 0 { "Changes up to index " (found.floor) " are forgotten. " }
            @if !found.names_callers {
                "The log does not say who has made a change until " code { "signpost cluster finish-upgrade" } " has run."
            }
        }
    };
    Ok(Page::live(Section::History, "History", body))
}

fn change(event: &Event) -> Html {
    html! {
        span.tag { (event.kind) } " "
        b { @if event.kind == "topic" { (topic_link(&event.subject)) } @else { (name(&event.subject)) } }
        " " (event.action)
        @if !event.detail.is_empty() { span.dim { ": " (sentence(&event.detail)) } }
    }
}

pub(super) fn author(by: &Author) -> Html {
    html! {
        (name(&by.who))
        @if let Some(host) = &by.host { " from " (host) }
        br; span.dim { (name(&by.call)) }
    }
}

pub(super) async fn explain(request: &PageRequest) -> PageResult {
    let (view, warning) = request.tables().await?;
    let topic = request.fields.given("topic");
    topic.map(|topic| names::registered("topic", topic)).transpose()?;
    let body = html! {
        h1 { "Explain a topic" }
        div { (warning) }
        p.dim { "Why a topic has no route, or why its route is as it is." }
        form.row role="search" {
            label { "Topic" input name="topic" placeholder="whole name" value=[topic] required; }
            button { "Explain" }
        }
        @if let Some(topic) = topic {
            h2 { (topic_link(topic)) }
            (explanation(request, &view.tables, topic).await)
        }
    };
    Ok(Page::live(Section::Explain, "Explain", body))
}

pub(super) async fn explanation(request: &PageRequest, tables: &RouteTables, topic: &str) -> Html {
    let found = request.api.service.explain(tables, topic, request.soon()).await;
    let brokers = |names: &[String]| {
        html! {
            @if names.is_empty() { b { "no broker" } } @else { (some_names(names.iter(), 5)) }
        }
    };
    let is_usable = !found.writable.is_empty() && !found.readable.is_empty();
    html! {
        p.note.good[is_usable].bad[!is_usable] {
            @if found.routed {
                "Producers send to " (brokers(&found.writable)) ". Consumers read from " (brokers(&found.readable)) "."
            } @else {
                "It has no route, so producers and consumers cannot use it."
            }
            @if found.findings.is_empty() { " Nothing unusual is known." }
        }
        ul.findings {
            @for finding in found.findings.iter().take(FINDINGS) {
                li {
                    span.tag.warn { (finding.cause) } " " (sentence(&finding.detail))
                    @if let Some(event) = &finding.event {
                        p.dim {
                            "At index " (event.index)
                            @if let Some(ms) = event.time_ms { ", " (time(ms)) " UTC" }
                            ": " (change(event))
                            @if let Some(by) = &event.by { ", by " (author(by)) }
                        }
                    }
                }
            }
        }
        @if found.findings.len() > FINDINGS { p.dim { code { "signpost explain" } " shows further findings." } }
    }
}
