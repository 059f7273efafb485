//! How far consumer groups are behind. Only brokers know that, so a page asks some of them.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use maud::html;

use super::super::layout::{Page, PageResult};
use super::super::page_request::PageRequest;
use super::super::parts::{
    Paged, bar, count, counted, is_found, name, search, sentence, some_names, table, topic_link,
};
use super::super::sections::Section;
use crate::topics::lag::{BROKERS_MAX, ROWS_MAX};

/// How many rows are shown: those that are furthest behind.
const SHOWN: usize = 100;

pub(super) async fn page(request: &PageRequest) -> PageResult {
    let (view, warning) = request.tables().await?;
    let (tables, fields, service) = (&view.tables, &request.fields, &request.api.service);
    let topic = fields.given("topic");
    let has_topic = |broker: &&str| topic.is_none_or(|topic| tables.queue(topic, broker).is_some());
    let brokers = tables.brokers().map(|(name, _)| &**name).filter(has_topic);
    let brokers = Paged::of(brokers, BROKERS_MAX, fields)?;
    let answers = service.lags(tables, &brokers.rows, service.deadline()).await?;

    let mut sums: BTreeMap<(&str, &str), (u64, Vec<&str>)> = BTreeMap::new();
    let mut gaps = Vec::new();
    let incomplete = format!("only its {} largest lags are counted", count(ROWS_MAX));
    for (broker, answer) in brokers.rows.iter().zip(&answers) {
        match &**answer {
            Err(why) => gaps.push((*broker, why.clone())),
            Ok(lags) if lags.len() == ROWS_MAX => gaps.push((*broker, incomplete.clone())),
            Ok(_) => {}
        }
        let found = answer.iter().flatten().filter(|lag| is_found(&lag.group, fields.text("q")));
        for lag in found.filter(|lag| topic.is_none_or(|topic| lag.topic == topic)) {
            let (sum, on) = sums.entry((&lag.group, &lag.topic)).or_default();
            *sum = sum.saturating_add(lag.messages);
            on.push(broker);
        }
    }
    let mut sums: Vec<_> = sums.into_iter().collect();
    sums.sort_by_key(|(_, (sum, _))| Reverse(*sum));
    let most = sums.first().map_or(0, |(_, (sum, _))| *sum);
    let rows = html! {
        @for ((group, topic), (sum, on)) in sums.iter().take(SHOWN) {
            tr {
                th scope="row" { (name(group)) }
                td.whole { (bar(*sum, most, "warn")) (count(sum)) }
                td { (topic_link(topic)) }
                td { (some_names(on.iter(), 2)) }
            }
        }
    };
    let of_topic = html! { label { "Topic" input name="topic" placeholder="whole name" value=(fields.text("topic")); } };
    let body = html! {
        h1 { "Consumer groups" }
        div { (warning) }
        (search("Group", fields, of_topic))
        (table("Consumer groups", &["Group", "Messages behind", "Topic", "Brokers"], rows))
        p.dim {
            @if sums.is_empty() { "No broker that this page has asked reports such a group. " }
            @if sums.len() > SHOWN { "These are the " (SHOWN) " largest of " (counted(sums.len(), "lag")) ". " }
            @if brokers.total > BROKERS_MAX {
                "The sums are those of " (counted(brokers.rows.len(), "broker")) " only: "
                (some_names(brokers.rows.iter(), 3)) ". The other pages ask the others."
            }
        }
        @if brokers.total > BROKERS_MAX { (brokers.links("broker", request.path, fields, &["q", "topic"])) }
        @if !gaps.is_empty() {
            h2 { "Missing in these sums" }
            ul { @for (broker, why) in &gaps { li { b { (name(broker)) } ": " (sentence(why)) } } }
        }
    };
    Ok(Page::live(Section::Consumers, "Consumer groups", body))
}
