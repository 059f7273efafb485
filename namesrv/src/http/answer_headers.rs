//! The `Signpost-*` headers of every answer.
//!
//! An answer to a read has up to nine of them, and most have the same values as in the answer before. So each thread
//! keeps the headers of its last answer, and changes those that differ.

use std::cell::RefCell;

use axum::Json;
use axum::body::Body;
use axum::http::{HeaderMap, HeaderName, HeaderValue, header};
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use serde::Serialize;
use signpost_api::headers;
use signpost_raft::machine::Index;
use uuid::Uuid;

use crate::answers::milliseconds;
use crate::log::Freshness;
use crate::reads::Consistency;

const NUMBERS_COUNT: usize = 7;
/// The headers whose values are numbers.
static NUMBERS: [HeaderName; NUMBERS_COUNT] = [
    HeaderName::from_static(headers::INDEX),
    HeaderName::from_static(headers::TERM),
    HeaderName::from_static(headers::NODE),
    HeaderName::from_static(headers::LEADER),
    HeaderName::from_static(headers::MODIFIED),
    HeaderName::from_static(headers::QUORUM_AGE_MS),
    HeaderName::from_static(headers::MEMBERS),
];
static CLUSTER: HeaderName = HeaderName::from_static(headers::CLUSTER);
static CONSISTENCY: HeaderName = HeaderName::from_static(headers::CONSISTENCY);

/// Room for the headers of the API, and for those that hyper adds.
const HEADERS_MAX: usize = 12;

#[derive(Debug, Clone)]
pub(super) struct AnswerHeaders {
    pub(super) freshness: Freshness,
    pub(super) consistency: Consistency,
    /// Log index of the last change. Given for routes only.
    pub(super) modified: Option<Index>,
}

impl AnswerHeaders {
    pub(super) fn json(&self, body: impl Serialize) -> Response {
        self.added_to(Json(body))
    }

    /// Like [`Self::json`], but for a body that is encoded already.
    pub(super) fn encoded_json(&self, json: Bytes) -> Response {
        let mut response = Response::new(Body::from(json));
        *response.headers_mut() = self.to_map();
        response
    }

    pub(super) fn added_to(&self, answer: impl IntoResponse) -> Response {
        let mut response = answer.into_response();
        let headers = response.headers_mut();
        headers.reserve(HEADERS_MAX);
        for (name, value) in &self.to_map() {
            // The answer may have another content type.
            if name != header::CONTENT_TYPE {
                headers.insert(name, value.clone());
            }
        }
        response
    }

    /// The headers of a JSON answer.
    fn to_map(&self) -> HeaderMap {
        LAST.with_borrow_mut(|last| {
            last.update(self);
            last.headers.clone()
        })
    }
}

thread_local! {
    static LAST: RefCell<LastHeaders> = RefCell::default();
}

/// The headers of the last answer, and the values that they were made from.
struct LastHeaders {
    numbers: [Option<u64>; NUMBERS_COUNT],
    cluster: Option<Uuid>,
    consistency: Option<Consistency>,
    headers: HeaderMap,
}

impl Default for LastHeaders {
    fn default() -> Self {
        let mut headers = HeaderMap::with_capacity(HEADERS_MAX);
        headers.insert(header::CONTENT_TYPE, HeaderValue::from_static("application/json"));
        Self { numbers: [None; NUMBERS_COUNT], cluster: None, consistency: None, headers }
    }
}

impl LastHeaders {
    fn update(&mut self, AnswerHeaders { freshness, consistency, modified }: &AnswerHeaders) {
        let numbers = [
            Some(freshness.index),
            Some(freshness.term),
            Some(freshness.node),
            freshness.leader,
            *modified,
            freshness.quorum_age.map(milliseconds),
            freshness.membership_index,
        ];
        for ((name, last), number) in NUMBERS.iter().zip(&mut self.numbers).zip(numbers) {
            if *last != number {
                set(&mut self.headers, name, number.map(HeaderValue::from));
                *last = number;
            }
        }
        if self.cluster != freshness.cluster {
            let value_of = |id: Uuid| id.to_string().parse().expect("hex digits and hyphens");
            set(&mut self.headers, &CLUSTER, freshness.cluster.map(value_of));
            self.cluster = freshness.cluster;
        }
        if self.consistency != Some(*consistency) {
            self.headers.insert(&CONSISTENCY, HeaderValue::from_static(consistency.into()));
            self.consistency = Some(*consistency);
        }
    }
}

fn set(headers: &mut HeaderMap, name: &HeaderName, value: Option<HeaderValue>) {
    match value {
        Some(value) => drop(headers.insert(name, value)),
        None => drop(headers.remove(name)),
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn headers_follow_whatever_changes() {
        let at = |seed: u64| AnswerHeaders {
            freshness: Freshness {
                index: seed / 2,
                leader: (!seed.is_multiple_of(3)).then_some(seed % 4),
                term: seed / 5,
                node: 1,
                cluster: (!seed.is_multiple_of(7)).then(|| Uuid::from_u128(u128::from(seed / 4))),
                membership_index: (seed / 8).checked_sub(1),
                quorum_age: (!seed.is_multiple_of(5)).then(|| Duration::from_millis(seed % 3)),
            },
            consistency: match seed % 2 {
                0 => Consistency::Local,
                _ => Consistency::Linearizable,
            },
            modified: (!seed.is_multiple_of(4)).then_some(seed % 6),
        };
        let mut last = LastHeaders::default();
        for seed in (0..60).chain([7, 59, 0]) {
            let (answer, mut fresh) = (at(seed), LastHeaders::default());
            last.update(&answer);
            fresh.update(&answer);
            assert_eq!(last.headers, fresh.headers, "{answer:?}");
            let problem = answer.added_to([(header::CONTENT_TYPE, "text/plain")]);
            let problem = problem.headers();
            assert_eq!(problem[header::CONTENT_TYPE], "text/plain");
            assert_eq!(problem.len(), fresh.headers.len(), "{answer:?}");
        }
    }
}
