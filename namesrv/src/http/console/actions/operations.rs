//! The plans for drains, alarms and the leadership. The functions are pure.

use maud::{Markup, html};
use signpost_api::DRAIN_MS;
use signpost_options::parse_duration;
use signpost_raft::blocking::run_blocking;

use super::super::fields::Fields;
use super::super::parts::{counted, duration, name, sentence};
use super::{Plan, ServiceCall};
use crate::access::ACCESS_VERSION;
use crate::alarms::{MASS_EXPIRY, NAME_IN_TWO_CLUSTERS};
use crate::answers::Alarm;
use crate::errors::{Missing, ServiceError, Unavailable};
use crate::http::names;
use crate::log::Status;
use crate::routes::RouteTables;
use crate::service::refuse_last_writable;

pub(super) fn drain_form(fields: &Fields) -> Markup {
    html! {
        label { "Broker" input name="broker" value=(fields.text("broker")) required; }
        label { "For how long, such as 30m or 2h" input name="for" value=(fields.given("for").unwrap_or("1h")) required; }
        label { "Reason" input name="reason" value=(fields.text("reason")) required maxlength="512"; }
        label.check {
            input type="checkbox" name="force" checked[fields.given("force").is_some()];
            "Force it, even if a topic has no other broker to write to"
        }
    }
}

pub(super) fn drain(fields: &Fields, tables: &RouteTables) -> Result<Plan, ServiceError> {
    let (broker, reason) = (fields.text("broker"), fields.text("reason").trim());
    names::registered("broker", broker)?;
    names::registered("reason", reason)?;
    let time = parse_duration(fields.text("for")).ok();
    let for_ms = time.and_then(|time| u64::try_from(time.as_millis()).ok());
    let for_ms = for_ms.filter(|ms| DRAIN_MS.contains(ms));
    let for_ms =
        for_ms.ok_or_else(|| ServiceError::invalid("for", "1s to 720h, such as 30m or 2h"))?;
    if tables.broker(broker).is_none() && tables.drain(broker).is_none() {
        return Err(ServiceError::NotFound(Missing::Broker(broker.to_owned())));
    }
    let (force, current) = (fields.given("force").is_some(), tables.cluster_version());
    if current < ACCESS_VERSION {
        return Err(Unavailable::ClusterVersion { current }.into());
    }
    let last_writable = run_blocking(|| refuse_last_writable(tables, broker)).err();
    let preview = html! {
        p {
            "For " b { (duration(for_ms)) } " producers will send nothing to " b { (name(broker)) } "."
            " Consumers go on reading there. The drain ends by itself."
        }
        p { "Reason: " bdi { (reason) } }
        @if tables.drain(broker).is_some() { p { "This replaces the drain that it has now." } }
        @if let Some(why) = last_writable {
            p.note.bad {
                @if force { "It is forced, although " } @else { "It will be refused: " } (sentence(&why.to_string()))
            }
        }
    };
    let background = topics_of(tables, broker);
    let (broker, begin) = (broker.to_owned(), Some((for_ms, reason.to_owned())));
    Ok(Plan { call: ServiceCall::SetDrain { broker, begin, force }, preview, background })
}

pub(super) fn end_drain(fields: &Fields, tables: &RouteTables) -> Result<Plan, ServiceError> {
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

pub(super) fn release(fields: &Fields, alarms: &[Alarm]) -> Result<Plan, ServiceError> {
    let kind = fields.text("kind").to_owned();
    let Some(alarm) = alarms.iter().find(|alarm| alarm.kind == kind) else {
        return Err(ServiceError::NotFound(Missing::Alarm(kind)));
    };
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

pub(super) fn transfer(fields: &Fields, status: &Status) -> Result<Plan, ServiceError> {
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
