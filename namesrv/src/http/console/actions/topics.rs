//! The plans to create, change and delete a topic. The functions are pure.

use std::collections::BTreeSet;

use maud::{Markup, html};
use signpost_api::{ChangeTopic, TopicSettings};

use super::super::fields::Fields;
use super::super::parts::{ROWS, count, counted, name, permission, some_names, table};
use super::{Plan, ServiceCall};
use crate::answers::TopicChange;
use crate::errors::{Missing, ServiceError};
use crate::http::names;
use crate::http::topics::queue_changes;
use crate::routes::RouteTables;
use crate::routes::command::QueueConfig;
use crate::topics::{changed_queues, holders, system};

pub(super) const FIELDS: &[&str] =
    &["topic", "cluster", "brokers", "read", "write", "perm", "order"];

pub(super) fn form(fields: &Fields, tables: &RouteTables) -> Markup {
    let choice = |label: &str, field: &str, options: &[(&str, &str)]| {
        html! {
            label {
                (label)
                select name=(field) {
                    option value="" { "as before, or " (options[0].1) }
                    @for (value, text) in options {
                        option value=(value) selected[fields.text(field) == *value] { (text) }
                    }
                }
            }
        }
    };
    let queues = |label: &str, field: &str| {
        html! {
            label { (label) input type="number" name=(field) min="0" max="65535" value=(fields.text(field)); }
        }
    };
    html! {
        label { "Topic" input name="topic" value=(fields.text("topic")) required maxlength="255"; }
        fieldset {
            legend { "Where" }
            p.dim { "If both stay empty, a topic stays on its brokers, and a new one gets all brokers." }
            label {
                "All brokers of the cluster"
                input name="cluster" list="clusters" value=(fields.text("cluster"));
            }
            datalist #clusters { @for (cluster, _) in tables.clusters().take(20) { option value=(cluster) {} } }
            label { "Or these brokers, one a line" textarea name="brokers" rows="2" { (fields.text("brokers")) } }
        }
        fieldset {
            legend { "On each broker" }
            p.dim { "What is empty stays as it is. A new topic has 16 queues." }
            div.row { (queues("Queues to write", "write")) (queues("Queues to read", "read")) }
            div.row {
                (choice("Permission", "perm", &[("6", permission(6)), ("4", permission(4)), ("2", permission(2))]))
                (choice("Ordered", "order", &[("no", "no"), ("yes", "yes")]))
            }
        }
    }
}

pub(super) fn put(fields: &Fields, tables: &RouteTables) -> Result<Plan, ServiceError> {
    let topic = fields.text("topic").trim();
    names::topic("topic", topic)?;
    system::refuse(tables, topic)?;
    // The API's own check refuses what is too large.
    let number = |field| {
        fields.number(field).map(|given| given.map(|it| u32::try_from(it).unwrap_or(u32::MAX)))
    };
    let (read_queue_nums, write_queue_nums, perm) =
        (number("read")?, number("write")?, number("perm")?);
    let order = match fields.text("order") {
        "" => None,
        given @ ("yes" | "no") => Some(given == "yes"),
        _ => return Err(ServiceError::invalid("order", "yes or no")),
    };
    let settings =
        TopicSettings { read_queue_nums, write_queue_nums, perm, topic_sys_flag: None, order };
    let brokers =
        brokers(fields, tables, topic)?.into_iter().map(|name| (name.to_owned(), settings));
    let changes = queue_changes(ChangeTopic { brokers: brokers.collect() })?;

    let (row, after) = (tables.topic(topic), changed_queues(tables, topic, &changes));
    let before = |broker: &str| row.and_then(|row| row.queue(broker)).map(|row| &row.queues);
    let hides_messages = |(broker, new): (&String, &QueueConfig)| {
        new.read_queues < new.write_queues
            || before(broker)
                .is_some_and(|old| new.read_queues < old.read_queues.min(old.write_queues))
    };
    let rows = html! {
        @for (broker, queues) in after.iter().take(ROWS) {
            tr {
                th scope="row" { (name(broker)) }
                td.dim { @match before(broker) { Some(old) => { (described(old)) }, None => { "not there" }, } }
                td { @if before(broker) == Some(queues) { span.dim { "the same" } } @else { b { (described(queues)) } } }
            }
        }
    };
    let preview = html! {
        p {
            b { (topic) } @if row.is_some() { " will be changed on " } @else { " will be created on " }
            (counted(after.len(), "broker")) ", and in the routes."
        }
        (table("Queues before and after", &["Broker", "Now", "Afterwards"], rows))
        @if after.len() > ROWS { p.dim { "The table leaves out " (count(after.len() - ROWS)) " of them." } }
        @if after.iter().any(hides_messages) {
            p.note.warn { "Consumers will not read all queues that producers write, or have written: messages there stay unread." }
        }
    };
    let call =
        ServiceCall::ChangeTopic { topic: topic.to_owned(), change: TopicChange::Put(changes) };
    Ok(Plan { call, preview, background: None })
}

/// The broker names that the form means.
fn brokers<'a>(
    fields: &'a Fields,
    tables: &'a RouteTables,
    topic: &str,
) -> Result<BTreeSet<&'a str>, ServiceError> {
    let named = fields.text("brokers").lines().map(str::trim).filter(|name| !name.is_empty());
    let named: BTreeSet<&str> = named.collect();
    if let Some(unknown) = named.iter().find(|name| tables.broker(name).is_none()) {
        return Err(ServiceError::NotFound(Missing::Broker((*unknown).to_owned())));
    }
    let all = tables.brokers().map(|(name, _)| &**name);
    let (brokers, field): (BTreeSet<&str>, _) = match (fields.given("cluster"), tables.topic(topic))
    {
        (Some(_), _) if !named.is_empty() => {
            return Err(ServiceError::invalid("cluster", "empty, because brokers are named"));
        }
        (Some(cluster), _) => {
            (all.filter(|name| tables.is_in_cluster(cluster, name)).collect(), "cluster")
        }
        (None, _) if !named.is_empty() => return Ok(named),
        (None, Some(row)) => (row.queues.iter().map(|(name, _)| &**name).collect(), "brokers"),
        (None, None) => (all.collect(), "brokers"),
    };
    if brokers.is_empty() {
        return Err(ServiceError::invalid(
            field,
            "at least one registered broker, but there is none",
        ));
    }
    Ok(brokers)
}

fn described(queues: &QueueConfig) -> String {
    let QueueConfig { read_queues, write_queues, perm, order, .. } = *queues;
    let order = if order { ", ordered" } else { "" };
    format!("{write_queues} to write, {read_queues} to read; {}{order}", permission(perm))
}

pub(super) fn delete(fields: &Fields, tables: &RouteTables) -> Result<Plan, ServiceError> {
    let topic = fields.text("topic").to_owned();
    names::registered("topic", &topic)?;
    system::refuse(tables, &topic)?;
    let brokers = holders(tables, &topic);
    let preview = html! {
        @if brokers.is_empty() {
            p { "No registered broker has " b { bdi { (topic) } } ", so no route will change." }
        } @else {
            p {
                b { bdi { (topic) } } " will lose its route, and will be deleted on " (counted(brokers.len(), "broker"))
                ": " (some_names(brokers.iter(), ROWS)) "."
            }
            p.note.bad { "Its messages are deleted with it. This cannot be undone." }
        }
    };
    let call = ServiceCall::ChangeTopic { topic, change: TopicChange::Delete };
    Ok(Plan { call, preview, background: None })
}
