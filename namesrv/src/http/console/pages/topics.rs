//! The list of topics, and the route of one.

use maud::{Html, html};
use signpost_raft::blocking::run_blocking_if;

use super::super::actions::ConsoleAction;
use super::super::layout::{Page, PageResult};
use super::super::page_request::PageRequest;
use super::super::parts::{
    Paged, ROWS, bar, count, is_found, name, permission, search, some_names, table, topic_link, url,
};
use super::super::sections::Section;
use crate::http::names;
use crate::routes::{Name, RouteTables, RouteView};

/// A search among more topics than this runs as blocking work, so that it does not delay other tasks.
const MANY_TOPICS: usize = 5_000;

pub(super) async fn list(request: &PageRequest) -> PageResult {
    let (view, warning) = request.tables().await?;
    let (tables, fields) = (&view.tables, &request.fields);
    let paged = run_blocking_if(tables.topics_len() > MANY_TOPICS, || {
        let topics: Box<dyn Iterator<Item = &Name>> = match fields.given("broker") {
            Some(broker) => Box::new(tables.topics_of(broker)),
            None => Box::new(tables.topics().map(|(topic, _)| topic)),
        };
        let wanted = fields.text("q");
        Paged::of(topics.filter(|topic| is_found(topic, wanted)), ROWS, fields)
    })?;
    let rows = html! { @for topic in &paged.rows { (row(request, tables, topic)) } };
    let of_broker = html! { label { "On broker" input name="broker" placeholder="whole name" value=(fields.text("broker")); } };
    let headings = ["Topic", "Brokers", "#Queues to read", "#Queues to write", "#Changed at index"];
    let body = html! {
        div.heading { h1 { "Topics" } a.button.primary href=(ConsoleAction::PutTopic.path()) { "Create a topic" } }
        div { (warning) }
        (search("Part of the name", fields, of_broker))
        (table("Topics", &headings, rows))
        (paged.links("topic", request.path, fields, &["q", "broker"]))
    };
    Ok(Page::live(Section::Topics, "Topics", body))
}

/// The counts are those of the queues that clients can use.
fn row(request: &PageRequest, tables: &RouteTables, topic: &str) -> Html {
    let brokers = tables.topic(topic).map_or(&[][..], |row| &row.queues);
    let (mut read, mut write) = (0_u64, 0_u64);
    for (broker, row) in brokers {
        let queues = &row.queues;
        read += if queues.perm & 4 == 0 { 0 } else { queues.read_queues.into() };
        write += if tables.takes_messages(broker, queues) { queues.write_queues.into() } else { 0 };
    }
    html! {
        tr {
            th scope="row" { (topic_link(topic)) }
            td { (some_names(brokers.iter().map(|(broker, _)| broker), 3)) }
            td.n { (count(read)) }
            td.n.warn[write == 0] { (count(write)) }
            td.n { (tables.route_modified(topic, request.api.service.config.order_message_enable)) }
        }
    }
}

pub(super) async fn one(request: &PageRequest) -> PageResult {
    let topic = request.fields.text("topic");
    // This page has the button that deletes a topic, so it accepts every name that can be deleted.
    names::to_delete("topic", topic)?;
    let (view, warning) = request.tables().await?;
    let route = view.tables.route(topic, request.api.service.config.order_message_enable);
    let queues = route.as_ref().map(|route| queues(request, route)).transpose()?;
    let of_topic = |path| url(path, &[("topic", topic)]);
    let body = html! {
        div.heading {
            h1 { span.dim { "Topic " } bdi { (topic) } }
            div.row {
                a.button href=(of_topic(Section::Consumers.path())) { "Its consumers" }
                a.button href=(of_topic(Section::History.path())) { "Its history" }
                a.button href=(of_topic(ConsoleAction::PutTopic.path())) { @if route.is_some() { "Change" } @else { "Create" } }
                @if route.is_some() { a.button.bad href=(of_topic(ConsoleAction::DeleteTopic.path())) { "Delete" } }
            }
        }
        div { (warning) }
        h2 { "Route" }
        @match queues {
            Some(queues) => { (queues) },
            None => { p.note.warn { "This topic has no route." } },
        }
        @if request.may("GET /v1/explain/{topic}") {
            h2 { "Explanation" }
            (super::history::explanation(request, &view.tables, topic).await)
        }
    };
    Ok(Page::live(Section::Topics, format!("Topic {topic}"), body))
}

fn queues(request: &PageRequest, route: &RouteView) -> PageResult<Html> {
    let paged = Paged::of(route.queue_datas.iter(), ROWS, &request.fields)?;
    let most = route.queue_datas.iter().map(|queues| queues.write_queue_nums).max().unwrap_or(0);
    let rows = html! {
        @for queues in &paged.rows {
            @let broker = route.broker_datas.iter().find(|broker| broker.broker_name == queues.broker_name);
            @let addresses = || broker.into_iter().flat_map(|broker| &broker.broker_addrs);
            tr {
                th scope="row" {
                    a href=(url(Section::Brokers.path(), &[("q", &queues.broker_name)])) { (name(&queues.broker_name)) }
                }
                td { (name(broker.map_or("", |broker| &broker.cluster))) }
                td {
                    @match addresses().find(|(id, _)| **id == 0) {
                        Some((_, address)) => { (name(address)) },
                        None => { span.tag.warn { "none" } },
                    }
                }
                td { (some_names(addresses().filter(|(id, _)| **id != 0).map(|(_, address)| address), 2)) }
                td.whole.warn[queues.perm & 6 != 6] { (permission(queues.perm)) }
                td.n { (count(queues.read_queue_nums)) }
                td.n { (bar(queues.write_queue_nums.into(), most.into(), "info")) (count(queues.write_queue_nums)) }
            }
        }
    };
    let headings = [
        "Broker",
        "Cluster",
        "Master",
        "Slaves",
        "Permission",
        "#Queues to read",
        "#Queues to write",
    ];
    Ok(html! {
        (table("Route", &headings, rows))
        (paged.links("broker", request.path, &request.fields, &["topic"]))
        @if let Some(order) = &route.order_topic_conf { p { "Order configuration: " code { (name(order)) } } }
    })
}
