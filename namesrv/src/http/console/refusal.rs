//! A refusal says why a request was not served. `layout` makes a page of it.

use axum::http::StatusCode;

use super::super::problem::HttpError;
use crate::errors::ServiceError;

/// Why a request was not served.
#[derive(Debug)]
pub(super) struct PageError {
    pub(super) status: StatusCode,
    pub(super) title: String,
    pub(super) detail: String,
}

impl PageError {
    pub(super) fn forbidden(why: &str) -> Self {
        let title = "This is not allowed".to_owned();
        Self { status: StatusCode::FORBIDDEN, title, detail: why.to_owned() }
    }

    pub(super) fn no_login() -> Self {
        let title = "You are not logged in".to_owned();
        let detail = "Nothing was done. Log in, and try again.".to_owned();
        Self { status: StatusCode::UNAUTHORIZED, title, detail }
    }
}

impl From<HttpError> for PageError {
    fn from(error: HttpError) -> Self {
        let problem = error.problem();
        let status = StatusCode::from_u16(problem.status).unwrap_or(StatusCode::BAD_REQUEST);
        // The problem's own detail has letters beyond ASCII escaped, for terminals.
        let detail = match error {
            HttpError::Service(error) => error.to_string(),
            _ => problem.detail,
        };
        Self { status, title: problem.title, detail }
    }
}

impl From<ServiceError> for PageError {
    fn from(error: ServiceError) -> Self {
        HttpError::from(error).into()
    }
}
