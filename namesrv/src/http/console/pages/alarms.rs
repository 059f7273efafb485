//! The leader's alarms.

use maud::html;

use super::super::actions::ConsoleAction;
use super::super::fields::url;
use super::super::layout::Page;
use super::super::page_request::PageRequest;
use super::super::parts::{duration, row_action, sentence, table};
use super::super::refusal::PageError;
use super::super::section::Section;
use crate::service::caller::AdmittedCaller;

pub(super) async fn page(
    request: &PageRequest,
    caller: &AdmittedCaller,
) -> Result<Page, PageError> {
    // The page stays live without an answer, so that it recovers by itself after an election.
    let alarms = caller.alarms(request.soon()).await;
    let rows = html! {
        @for alarm in alarms.iter().flatten() {
            tr {
                th scope="row" { span.tag.bad { (alarm.kind) } }
                td.wide { (sentence(&alarm.detail)) }
                td.whole { (duration(alarm.age_ms)) " ago" }
                td { (row_action(&url(ConsoleAction::ReleaseAlarm.path(), &[("kind", &alarm.kind)]), "Release", &alarm.kind)) }
            }
        }
    };
    let body = html! {
        h1 { "Alarms" }
        @match &alarms {
            Err(error) => { p.note.warn { "The alarms are not known: " (sentence(&error.to_string())) } },
            Ok(alarms) if alarms.is_empty() => { p.note.good { "No alarm is raised." } },
            Ok(_) => { (table("Alarms", &["Alarm", "What has happened", "Raised", "Action"], rows)) },
        }
    };
    Ok(Page::live(Section::Alarms, "Alarms", body))
}
