//! Errors as RFC 9457 problem details.
//!
//! [`crate::errors`] decides the status, code and reason of the name service's errors. Here are those of the errors
//! that only HTTP has.

use std::fmt::{self, Display, Formatter, Write};

use axum::Json;
use axum::http::{HeaderValue, StatusCode, header};
use axum::response::{IntoResponse, Response};
use signpost_api::Problem;
use signpost_api::headers::PROBLEM_JSON;
use signpost_remoting::response;

use crate::errors::{Missing, ServiceError, WireError};

/// `Retry-After` of an overloaded replica, in seconds.
const RETRY_AFTER_S: u64 = 1;

pub(super) type HttpResult<T = Response> = Result<T, HttpError>;

/// Why a request failed. Its text is the problem's detail.
#[derive(Debug, thiserror::Error)]
pub(super) enum HttpError {
    /// The name service refused the call, or a handler did.
    #[error(transparent)]
    Service(#[from] ServiceError),
    #[error("there is nothing at this path")]
    NoSuchPath,
    #[error("this path has other methods; the Allow header lists them")]
    Method,
    #[error(
        "this port needs TLS, and the request came in plain text, so that nothing was done: use https://"
    )]
    PlainText,
    #[error("content-type: expected application/json")]
    MediaType,
    #[error("the body did not arrive in time")]
    SlowBody,
    /// The body ended before its announced length, or its chunks were malformed.
    #[error("body: expected as many bytes as were announced, or well-formed chunks")]
    CutBody,
    #[error("expected a request of HTTP/1.1")]
    Unparsed,
    /// The limit is hyper's.
    #[error("the path and query have more than 65,534 bytes: ask for fewer topics in one call")]
    LongUri,
    #[error(
        "the request line and headers have more than 128 KiB, or there are more than 100 headers: leave out what \
         this call does not need"
    )]
    LargeHead,
}

impl HttpError {
    pub(super) fn problem(&self) -> Problem {
        let (status, reason, field) = match self {
            Self::Service(error) => return of_service(error),
            Self::NoSuchPath => (404, "no-such-path", None),
            Self::Method => (405, "method", None),
            Self::PlainText => (403, "plain-text", None),
            Self::MediaType => (415, "media-type", Some("content-type")),
            Self::SlowBody => (408, "slow-body", None),
            Self::CutBody => (400, "invalid", Some("body")),
            Self::Unparsed => (400, "invalid", None),
            Self::LongUri => (414, "too-large", None),
            Self::LargeHead => (431, "too-large", None),
        };
        let code = match self {
            Self::PlainText => response::NO_PERMISSION,
            _ => response::REQUEST_CODE_NOT_SUPPORTED,
        };
        problem_of(WireError { status, code, reason, field }, &self.to_string())
    }
}

impl IntoResponse for HttpError {
    fn into_response(self) -> Response {
        let problem = self.problem();
        let status =
            StatusCode::from_u16(problem.status).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
        let mut response = (status, Json(problem)).into_response();
        let headers = response.headers_mut();
        headers.insert(header::CONTENT_TYPE, HeaderValue::from_static(PROBLEM_JSON));
        if status == StatusCode::TOO_MANY_REQUESTS {
            headers.insert(header::RETRY_AFTER, HeaderValue::from(RETRY_AFTER_S));
        } else if status == StatusCode::UNAUTHORIZED {
            headers.insert(header::WWW_AUTHENTICATE, HeaderValue::from_static("Bearer"));
        }
        response
    }
}

fn problem_of(WireError { status, code, reason, field }: WireError<'_>, detail: &str) -> Problem {
    Problem {
        kind: format!("urn:signpost:problem:{reason}"),
        title: title(status).to_owned(),
        status,
        detail: format!("{:.DETAIL_BYTES_MAX$}", Excerpt(detail)),
        code: Some(code),
        field: field.map(|field| Excerpt(field).to_string()),
        reason: Some(reason.to_owned()),
        ..Problem::default()
    }
}

fn of_service(error: &ServiceError) -> Problem {
    let mut problem = problem_of(error.wire(), &error.to_string());
    match error {
        ServiceError::Superseded { highest } | ServiceError::Stale { highest } => {
            problem.highest_incarnation = Some(highest.incarnation);
            problem.highest_seq = Some(highest.seq);
        }
        ServiceError::LiveElsewhere { address } => problem.address = Some(address.clone()),
        ServiceError::Moved { epoch } => problem.epoch = Some(*epoch),
        ServiceError::IndexMismatch { modified } => problem.index = Some(*modified),
        ServiceError::NotFound(Missing::Topic { modified, .. }) => problem.index = Some(*modified),
        ServiceError::Removed { peers } => problem.peers.clone_from(peers),
        _ => {}
    }
    problem
}

/// One title for each status, as RFC 9457 asks.
fn title(status: u16) -> &'static str {
    match status {
        400 => "The request is invalid",
        401 => "It is not known who calls",
        403 => "This is not allowed",
        404 => "It does not exist",
        405 => "The path has no such method",
        408 => "The request took too long to arrive",
        409 => "It conflicts with what is known",
        410 => "The registration has expired",
        412 => "The precondition does not hold",
        413 => "The request is too large",
        414 | 431 => "The request's head is too large",
        415 => "The body's media type is not supported",
        421 => "This replica was removed from its cluster",
        429 => "This replica is overloaded",
        503 => "It was surely not done",
        504 => "The outcome is unknown",
        _ => "Internal error",
    }
}

/// The maximum number of bytes of a caller's string that are shown.
const EXCERPT_BYTES_MAX: usize = 256;

/// The maximum number of bytes of a problem's detail, which may quote a caller's strings. Some details name several
/// replicas before they say what to do.
const DETAIL_BYTES_MAX: usize = 1024;

/// Shows at most [`EXCERPT_BYTES_MAX`] bytes of a string. Everything but printable ASCII is escaped, so that nobody can
/// forge a log line or change a terminal's colours. A precision, as in `{:.1024}`, sets another limit.
pub(super) struct Excerpt<'a>(pub(super) &'a str);

impl Display for Excerpt<'_> {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let mut room = f.precision().unwrap_or(EXCERPT_BYTES_MAX);
        for character in self.0.chars() {
            let plain = character == ' ' || character.is_ascii_graphic();
            let bytes = if plain { 1 } else { character.escape_default().len() };
            if bytes > room {
                return f.write_char('~');
            }
            room -= bytes;
            if plain {
                f.write_char(character)?;
            } else {
                write!(f, "{}", character.escape_default())?;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_is_cut_and_escaped() {
        assert_eq!(Excerpt("/v1/routes/TopicA").to_string(), "/v1/routes/TopicA");
        assert_eq!(Excerpt("a\nINFO forged\x1b[31m").to_string(), r"a\nINFO forged\u{1b}[31m");
        assert_eq!(Excerpt("ü").to_string(), r"\u{fc}");
        let long = Excerpt(&"x".repeat(10_000)).to_string();
        assert_eq!(long.len(), EXCERPT_BYTES_MAX + 1);
        assert!(Excerpt(&"\u{1F980}".repeat(100)).to_string().len() <= EXCERPT_BYTES_MAX + 1);
    }
}
