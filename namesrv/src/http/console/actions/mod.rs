//! What the console can change.
//!
//! ```text
//! GET: form ──► GET: plan, shown as a preview ──► POST: the same plan once more ──► the name service ──► notice
//!                        ▲                                  │ it differs from the preview
//!                        └──────────────────────────────────┘
//! ```
//!
//! A preview only warns of problems: the name service decides whether a change is allowed. `plans` builds the plans.

mod plans;

use Section::{Alarms, Brokers, Cluster, Topics};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Redirect, Response};
use maud::{Html, html};
use xxhash_rust::xxh3::xxh3_128;

use self::plans::{Plan, ServiceCall};
use super::layout::{Page, PageError, PageResult};
use super::page_request::PageRequest;
use super::parts::{self, name, sentence};
use super::sections::Section;
use crate::answers::TopicChange;
use crate::errors::ServiceError;
use crate::routes::RouteTables;
use crate::service::AdmittedCaller;

/// A notice names at most this many of the brokers that a change has not reached.
const MISSING_SHOWN: usize = 20;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ConsoleAction {
    PutTopic,
    DeleteTopic,
    Drain,
    EndDrain,
    ReleaseAlarm,
    Transfer,
}

impl ConsoleAction {
    pub(super) const fn path(self) -> &'static str {
        match self {
            Self::PutTopic => "/console/change-topic",
            Self::DeleteTopic => "/console/delete-topic",
            Self::Drain => "/console/drain",
            Self::EndDrain => "/console/end-drain",
            Self::ReleaseAlarm => "/console/release-alarm",
            Self::Transfer => "/console/transfer",
        }
    }

    /// Its title, the label of its button, its fields, and the page that it belongs to.
    fn description(self) -> (&'static str, &'static str, &'static [&'static str], Section) {
        match self {
            Self::PutTopic => ("Create or change a topic", "Apply", plans::TOPIC_FIELDS, Topics),
            Self::DeleteTopic => ("Delete a topic", "Delete the topic", &["topic"], Topics),
            Self::Drain => ("Drain a broker", "Drain it", plans::DRAIN_FIELDS, Brokers),
            Self::EndDrain => ("End a drain", "End the drain", &["broker"], Brokers),
            Self::ReleaseAlarm => ("Release an alarm", "Release the alarm", &["kind"], Alarms),
            Self::Transfer => ("Transfer the leadership", "Transfer it", &["replica"], Cluster),
        }
    }

    async fn plan(
        self,
        request: &PageRequest,
        caller: &AdmittedCaller,
        tables: &RouteTables,
    ) -> Result<Plan, ServiceError> {
        let (fields, service) = (&request.fields, &request.api.service);
        match self {
            Self::PutTopic => plans::put_topic(fields, tables),
            Self::DeleteTopic => plans::delete_topic(fields, tables),
            Self::Drain => {
                plans::drain(fields, tables, service, &service.kept_by_brake(request.soon()).await)
            }
            Self::EndDrain => plans::end_drain(fields, tables),
            Self::ReleaseAlarm => plans::release(fields, &caller.alarms(service.deadline()).await?),
            Self::Transfer => plans::transfer(fields, &service.status()),
        }
    }

    /// Shows the form and the preview of this action, or carries the action out once it is confirmed.
    pub(super) async fn serve(
        self,
        request: &PageRequest,
        caller: &AdmittedCaller,
    ) -> PageResult<Response> {
        let login = request.login.as_ref().ok_or_else(PageError::no_login)?;
        let (title, button, field_names, section) = self.description();
        let service = &request.api.service;
        // Stale tables would confirm a preview that is no longer true. The other two actions do not plan from the tables.
        let (view, warning) =
            match request.is_post() && !matches!(self, Self::ReleaseAlarm | Self::Transfer) {
                true => (service.reads().latest(service.deadline()).await?, html! {}),
                false => request.tables().await?,
            };
        // The other actions have no form, because the link to them says everything.
        let form = match self {
            Self::PutTopic => Some(plans::topic_form(&request.fields, &view.tables)),
            Self::Drain => Some(plans::drain_form(&request.fields)),
            _ => None,
        };
        let is_filled_in =
            form.is_none() || request.is_post() || request.fields.given("preview").is_some();
        let (mut plan, mut problem) = (None, None);
        if is_filled_in {
            match self.plan(request, caller, &view.tables).await {
                Ok(made) => plan = Some((made.fingerprint(), made)),
                Err(error) => problem = Some(PageError::from(error)),
            }
        }
        let (mut status, seen) = (StatusCode::OK, request.fields.text("seen"));
        let is_current = plan.as_ref().is_some_and(|(fingerprint, _)| fingerprint == seen);
        let is_repeated = !is_current && login.confirmed.lock().as_deref() == Some(seen);
        if let Some((_, plan)) = plan.as_ref().filter(|_| request.is_post()) {
            if !is_current {
                status = StatusCode::CONFLICT;
            } else {
                *login.confirmed.lock() = Some(seen.to_owned());
                match plan.call.make(caller).await {
                    Ok((notice, next)) => {
                        login.replace_notice(Some(notice));
                        let next = next.as_deref().unwrap_or(section.path());
                        return Ok(Redirect::to(next).into_response());
                    }
                    Err(error) => problem = Some(error.into()),
                }
            }
        }
        let body = html! {
            h1 { (title) }
            (warning)
            @if let Some(problem) = &problem { p.note.bad role="alert" { (sentence(&problem.detail)) } }
            @if is_repeated {
                p.note.warn role="alert" { "You have sent this form before, so the change may be done already. This page shows the present state." }
            } @else if status == StatusCode::CONFLICT {
                p.note.warn role="alert" { "Nothing was done, because things have changed since the preview. This is the new one." }
            }
            @if let Some((fingerprint, plan)) = &plan {
                section.preview {
                    h2 { "What will change" }
                    (plan.preview)
                    @if let Some(background) = &plan.background { p.dim { (background) } }
                    form.row method="post" action=(self.path()) {
                        @for field in field_names { input type="hidden" name=(field) value=(request.fields.text(field)); }
                        input type="hidden" name="seen" value=(fingerprint);
                        input type="hidden" name="csrf" value=(login.csrf_token);
                        button.primary.bad[self == Self::DeleteTopic] { (button) }
                        a.button href=(section.path()) { "Cancel" }
                    }
                }
            }
            @if let Some(form) = form {
                @if plan.is_some() { h2 { "Preview other settings" } }
                form.stack action=(self.path()) {
                    (form)
                    div { button.primary[plan.is_none()] name="preview" value="1" { "Preview" } }
                }
            }
        };
        let status = problem.map_or(status, |problem| problem.status);
        Ok(Page::still(title, body).with_status(status).answer(request))
    }
}

impl Plan {
    /// A hash of the call and its preview.
    fn fingerprint(&self) -> String {
        format!("{:032x}", xxh3_128(format!("{:?}{:?}", self.call, self.preview).as_bytes()))
    }
}

impl ServiceCall {
    /// Makes the call. Returns the notice for the visitor and the page that shows it. `None` means the action's section.
    async fn make(&self, caller: &AdmittedCaller) -> Result<(Html, Option<String>), ServiceError> {
        let due = caller.service().deadline();
        let said = match self {
            Self::ChangeTopic { topic, change } => {
                let changed = caller.change_topic(topic.clone(), change.clone(), due).await?;
                let (is_deleted, missing) = (*change == TopicChange::Delete, &changed.missing);
                let notice = html! {
                    div.note.good[missing.is_empty()].warn[!missing.is_empty()] {
                        @if is_deleted && changed.changed == 0 && missing.is_empty() {
                            (name(topic)) " had no route. If a broker that is away has it, delete it again when that broker is back."
                        } @else {
                            (name(topic)) @if is_deleted { " is deleted" } @else { " is saved" } ", at index " (changed.index) "."
                        }
                        @for of in missing.iter().take(MISSING_SHOWN) {
                            p { "Not yet on " (name(&of.broker)) ": " (sentence(&of.reason)) }
                        }
                        @if missing.len() > MISSING_SHOWN {
                            p { "Not yet on " (parts::counted(missing.len() - MISSING_SHOWN, "further broker")) "." }
                        }
                    }
                };
                return Ok((notice, (!is_deleted).then(|| parts::topic_address(topic))));
            }
            Self::SetDrain { broker, begin, force } => {
                let index =
                    caller.set_drain(broker.clone(), begin.clone(), *force, due).await?.index;
                let state = if begin.is_some() { "is drained" } else { "is not drained any more" };
                html! { (name(broker)) " " (state) ", at index " (index) "." }
            }
            Self::ReleaseAlarm { kind } => {
                caller.release_alarm(kind.clone(), due).await?;
                html! { "The alarm " (name(kind)) " is released." }
            }
            Self::Transfer { to } => {
                caller.transfer_leadership(*to, due).await?;
                html! { "Replica " (to) " has taken over." }
            }
        };
        Ok((html! { p.note.good { (said) } }, None))
    }
}
