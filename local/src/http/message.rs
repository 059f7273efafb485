//! Requests and what comes of them. Pure.

use std::str::FromStr;
use std::time::Duration;

use http_body_util::Full;
use hyper::body::Bytes;
use hyper::{HeaderMap, Method, header};
use serde_json::Value;
use signpost_client::Secret;
use signpost_client::types::headers;

/// A request.
#[derive(Debug, Clone, Default)]
pub struct Request {
    /// Its method.
    pub method: Method,
    /// Path and query.
    pub path: String,
    /// The JSON body, if there is one.
    pub body: Option<Value>,
    /// The admin token, if the request needs one.
    pub token: Option<String>,
}

impl Request {
    /// A `GET` of this path.
    #[must_use]
    pub fn get(path: impl Into<String>) -> Request {
        Request { path: path.into(), ..Request::default() }
    }

    /// A request with this method and body.
    #[must_use]
    pub fn new(method: Method, path: impl Into<String>, body: Option<Value>) -> Request {
        Request { method, path: path.into(), body, token: None }
    }

    pub(super) fn build(
        &self,
        address: &str,
        deadline: Option<Duration>,
        default_token: Option<&Secret>,
    ) -> Result<hyper::Request<Full<Bytes>>, String> {
        let mut request = hyper::Request::builder()
            .method(&self.method)
            .uri(&self.path)
            .header(header::HOST, address);
        if let Some(deadline) = deadline {
            request = request.header(headers::DEADLINE_MS, deadline.as_millis().to_string());
        }
        if let Some(token) = self.token.as_deref().or(default_token.map(Secret::reveal)) {
            request = request.header(header::AUTHORIZATION, format!("Bearer {token}"));
        }
        if self.body.is_some() {
            request = request.header(header::CONTENT_TYPE, "application/json");
        }
        let body = self.body.as_ref().map(Value::to_string).unwrap_or_default();
        request.body(Full::new(Bytes::from(body))).map_err(|error| error.to_string())
    }
}

/// An answer, byte for byte.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Answer {
    /// The HTTP status.
    pub status: u16,
    /// The headers.
    pub headers: HeaderMap,
    /// The body.
    pub body: Bytes,
}

impl Answer {
    /// A header that is text.
    #[must_use]
    pub fn header(&self, name: &str) -> Option<&str> {
        self.headers.get(name)?.to_str().ok()
    }

    /// A header that is a whole number.
    #[must_use]
    pub fn number(&self, name: &str) -> Option<u64> {
        self.header(name)?.parse().ok()
    }

    /// The log index at which the answer was read.
    #[must_use]
    pub fn index(&self) -> Option<u64> {
        self.number(headers::INDEX)
    }

    /// The log index at which what was read changed last.
    #[must_use]
    pub fn modified(&self) -> Option<u64> {
        self.number(headers::MODIFIED)
    }

    /// The value of a metric without labels, in an answer to `GET /metrics`.
    #[must_use]
    pub fn metric<T: FromStr>(&self, name: &str) -> Option<T> {
        let text = self.text();
        let mut lines = text.lines();
        lines.find_map(|line| line.strip_prefix(name)?.strip_prefix(' ')?.trim().parse().ok())
    }

    /// The body as text.
    #[must_use]
    pub fn text(&self) -> String {
        String::from_utf8_lossy(&self.body).into_owned()
    }

    /// The body as JSON; `null` if it is none.
    #[must_use]
    pub fn json(&self) -> Value {
        serde_json::from_slice(&self.body).unwrap_or_default()
    }
}

/// What came of a request.
#[derive(Debug)]
pub enum Reply {
    /// The replica answered.
    Answered(Answer),
    /// The request was never sent.
    NotSent(String),
    /// The request may have arrived; no answer came.
    Lost(String),
}

impl Reply {
    /// The answer, or why there is none.
    pub fn answer(self) -> Result<Answer, String> {
        match self {
            Reply::Answered(answer) => Ok(answer),
            Reply::NotSent(why) | Reply::Lost(why) => Err(why),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn metrics_are_found_by_their_whole_name() {
        let body = "# HELP signpost_term x\nsignpost_term_total 7\nsignpost_term 3\n".into();
        let answer = Answer { status: 200, headers: HeaderMap::new(), body };
        assert_eq!(answer.metric("signpost_term"), Some(3));
        assert_eq!(answer.metric::<u64>("signpost_ter"), None);
    }
}
