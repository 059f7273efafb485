//! The form and the plan of each action. The functions are pure.

use std::collections::BTreeSet;

use maud::{Html, html};
use signpost_api::{ChangeTopic, DRAIN_MS, TopicSettings};
use signpost_options::parse_duration;
use signpost_raft::blocking::run_blocking;

use super::super::fields::Fields;
use super::super::parts::{
    ROWS, count, counted, duration, name, permission, sentence, some_names, table,
};
use crate::alarms::{MASS_EXPIRY, NAME_IN_TWO_CLUSTERS, check_releasable};
use crate::answers::{Alarm, TopicChange, milliseconds};
use crate::errors::{Missing, ServiceError, Unavailable};
use crate::http::names::{self, Checked, require};
use crate::http::topics::queue_changes;
use crate::log::Status;
use crate::routes::RouteTables;
use crate::routes::command::QueueConfig;
use crate::service::NameService;
use crate::topics::{changed_queues, pending, system, told_of_deletion};

/// What an action would do in the current state.
pub(super) struct Plan {
    pub(super) call: ServiceCall,
    /// What will change. It must not have times in it, because it is compared when the visitor confirms it.
    pub(super) preview: Html,
    /// Text below the preview. It is not compared, because it may change all the time.
    pub(super) background: Option<String>,
}

/// A call of the name service, with its arguments.
#[derive(Debug)]
pub(super) enum ServiceCall {
    ChangeTopic { topic: String, change: TopicChange },
    SetDrain { broker: String, begin: Option<(u64, String)>, force: bool },
    ReleaseAlarm { kind: String },
    Transfer { to: u64 },
}

pub(super) const TOPIC_FIELDS: &[&str] =
    &["topic", "cluster", "brokers", "read", "write", "perm", "order"];

pub(super) fn topic_form(fields: &Fields, tables: &RouteTables) -> Html {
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
            p.dim { "What is empty stays as it is, but queues to read rise to those to write. A new topic has 16 queues." }
            div.row { (queues("Queues to write", "write")) (queues("Queues to read", "read")) }
            div.row {
                (choice("Permission", "perm", &[("6", permission(6)), ("4", permission(4)), ("2", permission(2))]))
                (choice("Ordered", "order", &[("no", "no"), ("yes", "yes")]))
            }
        }
    }
}

pub(super) fn put_topic(fields: &Fields, tables: &RouteTables) -> Checked<Plan> {
    let topic = fields.text("topic").trim();
    names::topic("topic", topic)?;
    system::refuse(tables, topic)?;
    // The API's own check refuses what is too large.
    let capped = |number: u64| u32::try_from(number).unwrap_or(u32::MAX);
    let number = |field| fields.number(field).map(|given| given.map(capped));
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

    let (row, after) = (tables.topic(topic), changed_queues(tables, topic, &changes)?);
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
        @if tables.order_conf(topic).any(|(broker, count)| after.get(broker).is_some_and(|new| new.write_queues < count)) {
            p.note.warn { "The topic's ORDER_TOPIC_CONFIG has more queues. With --order-messages, sends to them can fail." }
        }
    };
    let call =
        ServiceCall::ChangeTopic { topic: topic.to_owned(), change: TopicChange::Put(changes) };
    Ok(Plan { call, preview, background: None })
}

/// The brokers that the form selects: by cluster or by name. Otherwise the topic's own brokers, or all for a new topic.
fn brokers<'a>(
    fields: &'a Fields,
    tables: &'a RouteTables,
    topic: &str,
) -> Checked<BTreeSet<&'a str>> {
    let named = fields.text("brokers").lines().map(str::trim).filter(|name| !name.is_empty());
    let named: BTreeSet<&str> = named.collect();
    if let Some(unknown) = named.iter().find(|name| tables.broker(name).is_none()) {
        return Err(ServiceError::NotFound(Missing::Broker((*unknown).to_owned())));
    }
    let all = tables.brokers().map(|(name, _)| &**name);
    let (brokers, field) = match (fields.given("cluster").map(str::trim), tables.topic(topic)) {
        (Some(cluster), _) => {
            require(named.is_empty(), "cluster", "empty, because brokers are named")?;
            (all.filter(|name| tables.is_in_cluster(cluster, name)).collect(), "cluster")
        }
        (None, _) if !named.is_empty() => (named, "brokers"),
        (None, Some(row)) => (row.queues.iter().map(|(name, _)| &**name).collect(), "brokers"),
        (None, None) => (all.collect(), "brokers"),
    };
    require(!brokers.is_empty(), field, "at least one registered broker, but there is none")?;
    Ok(brokers)
}

fn described(queues: &QueueConfig) -> String {
    let QueueConfig { read_queues, write_queues, perm, order, .. } = *queues;
    let order = if order { ", ordered" } else { "" };
    format!("{write_queues} to write, {read_queues} to read; {}{order}", permission(perm))
}

pub(super) fn delete_topic(fields: &Fields, tables: &RouteTables) -> Checked<Plan> {
    let topic = fields.text("topic").to_owned();
    names::to_delete("topic", &topic)?;
    // A browser changes these characters when it sends the form, so another topic would be deleted.
    let sendable =
        "no line break and no NUL; delete such a topic with `signpost topic delete`, or over HTTP";
    require(!topic.contains(['\r', '\n', '\0']), "topic", sendable)?;
    system::refuse(tables, &topic)?;
    let (brokers, away) = told_of_deletion(tables, &topic, &pending::of_topic(tables, &topic));
    let preview = html! {
        @if brokers.is_empty() {
            p { "No registered broker has " b { bdi { (topic) } } ", so no message will be deleted." }
        } @else {
            p {
                b { bdi { (topic) } } " will lose its route, and will be deleted on " (counted(brokers.len(), "broker"))
                ": " (some_names(brokers.iter(), ROWS)) "."
            }
            @if !away.is_empty() { p { "Absent brokers delete it when they return: " (some_names(away.iter(), ROWS)) "." } }
            p.note.bad { "Its messages are deleted with it. This cannot be undone." }
        }
    };
    let call = ServiceCall::ChangeTopic { topic, change: TopicChange::Delete };
    Ok(Plan { call, preview, background: None })
}

pub(super) const DRAIN_FIELDS: &[&str] = &["broker", "for", "reason", "force"];

pub(super) fn drain_form(fields: &Fields) -> Html {
    html! {
        label { "Broker" input name="broker" value=(fields.text("broker")) required; }
        label { "For how long, such as 30m or 2h" input name="for" value=(fields.given("for").unwrap_or("1h")) required; }
        label { "Reason" input name="reason" value=(fields.text("reason")) required maxlength="512"; }
        label.check {
            input type="checkbox" name="force" checked[fields.given("force").is_some()];
            "Force it, even if a topic has no other broker to write to, or is ordered or static"
        }
    }
}

/// `missing` are the brokers that only the brake keeps in the routes.
pub(super) fn drain(
    fields: &Fields,
    tables: &RouteTables,
    service: &NameService,
    missing: &BTreeSet<String>,
) -> Checked<Plan> {
    let (broker, reason) = (fields.text("broker"), fields.text("reason").trim());
    let broker = if tables.broker(broker).is_some() { broker } else { broker.trim() };
    names::registered("broker", broker)?;
    names::registered("reason", reason)?;
    let for_ms = parse_duration(fields.text("for")).ok().map(milliseconds);
    let for_ms = for_ms.filter(|ms| DRAIN_MS.contains(ms));
    let for_ms =
        for_ms.ok_or_else(|| ServiceError::invalid("for", "1s to 720h, such as 30m or 2h"))?;
    if tables.broker(broker).is_none() && tables.drain(broker).is_none() {
        return Err(ServiceError::NotFound(Missing::Broker(broker.to_owned())));
    }
    tables.require_finished_upgrade()?;
    let force = fields.given("force").is_some();
    let refusal =
        run_blocking(|| service.refuse_unsafe_drain(tables, broker, for_ms, missing)).err();
    let preview = html! {
        p {
            "For " b { (duration(for_ms)) } " producers will send nothing to " b { (name(broker)) } "."
            " Consumers go on reading there. The drain ends by itself."
        }
        p { "Reason: " bdi { (reason) } }
        @if tables.drain(broker).is_some() { p { "This replaces the drain that it has now." } }
        @if let Some(why) = refusal {
            p.note.bad {
                @if force { "It is forced, although " } @else { "It will be refused: " } (sentence(&why.to_string()))
            }
        }
    };
    let background = topics_of(tables, broker);
    let (broker, begin) = (broker.to_owned(), Some((for_ms, reason.to_owned())));
    Ok(Plan { call: ServiceCall::SetDrain { broker, begin, force }, preview, background })
}

pub(super) fn end_drain(fields: &Fields, tables: &RouteTables) -> Checked<Plan> {
    let broker = fields.text("broker");
    let drain = tables.drain(broker);
    let drain = drain.ok_or_else(|| ServiceError::invalid("broker", "a broker that is drained"))?;
    let preview = html! {
        p { "Producers will send to " b { (name(broker)) } " again." }
        p { "It was drained at index " (drain.since) ", for this reason: " bdi { (drain.reason) } }
    };
    let call = ServiceCall::SetDrain { broker: broker.to_owned(), begin: None, force: false };
    Ok(Plan { call, preview, background: topics_of(tables, broker) })
}

fn topics_of(tables: &RouteTables, broker: &str) -> Option<String> {
    let topics = tables.topics_of_len(broker);
    (topics > 0).then(|| format!("This concerns the routes of {}.", counted(topics, "topic")))
}

pub(super) fn release(fields: &Fields, alarms: &[Alarm]) -> Checked<Plan> {
    let kind = fields.text("kind").to_owned();
    let Some(alarm) = alarms.iter().find(|alarm| alarm.kind == kind) else {
        return Err(ServiceError::NotFound(Missing::Alarm(kind)));
    };
    check_releasable(&kind)?;
    let preview = html! {
        p { "The alarm " b { (kind) } " will end. It says: " (sentence(&alarm.detail)) }
        @match &*kind {
            MASS_EXPIRY => {
                p.note.bad {
                    "This also releases the brake: all brokers whose leases have ended will leave the routes. Do it \
                     only if they are really gone."
                }
            },
            NAME_IN_TWO_CLUSTERS => { p { "Nothing else changes. It is raised again if that happens again." } },
            _ => { p { "This does not remove its cause." } },
        }
    };
    Ok(Plan { call: ServiceCall::ReleaseAlarm { kind }, preview, background: None })
}

pub(super) fn transfer(fields: &Fields, status: &Status) -> Checked<Plan> {
    let to = fields.number("replica")?.filter(|id| status.includes(*id));
    let to = to.ok_or_else(|| ServiceError::invalid("replica", "the number of a member"))?;
    let leader = status.leader.ok_or(Unavailable::NoLeader)?;
    let preview = html! {
        @if leader == to {
            p { "Replica " (to) " leads already, so nothing will change." }
        } @else {
            p { b { "Replica " (to) } " will lead instead of replica " (leader) "." }
            p { "Writes pause for a moment, and each broker's lease begins again with its full time." }
        }
    };
    Ok(Plan { call: ServiceCall::Transfer { to }, preview, background: None })
}
