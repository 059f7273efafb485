//! [`Request`]: what a call asks for, and how it may be repeated.

use std::fmt::Display;
use std::time::Duration;

use bytes::Bytes;
use hyper::{Method, StatusCode};
use serde::Serialize;

use crate::types::headers::encode_name;

/// Whether a request may be sent again when its first attempt may have been executed.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum RequestKind {
    /// Yes, and to several replicas at once, because it changes nothing.
    #[default]
    Read,
    /// Yes, because the name service recognises a repetition by its incarnation and seq.
    Idempotent,
    /// No.
    Once,
}

/// The lowest index that an answer may have.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum Floor {
    /// Any index.
    #[default]
    None,
    /// Any index, and the session does not note it, because the answer does not come from the tables.
    NotIndexed,
    /// The highest index seen when the attempt began.
    Seen,
    /// The highest index seen, or this index if it is higher. The replica is told to wait for it (`min_index`).
    Sent(u64),
}

/// A request, independent of the replica that it goes to.
#[derive(Debug, Clone, Default)]
pub(crate) struct Request {
    pub(crate) method: Method,
    pub(crate) path: String,
    /// Encoded `name=value` pairs.
    pub(crate) query: Vec<String>,
    /// JSON, or empty.
    pub(crate) body: Bytes,
    pub(crate) kind: RequestKind,
    pub(crate) floor: Floor,
    /// How long the replica is asked to wait before it answers.
    pub(crate) wait: Duration,
    /// Whether the request names an epoch or index, which is meaningless in another history.
    pub(crate) history_bound: bool,
    /// A status that counts as an answer although it reports a failure, for example 404 for a missing topic.
    pub(crate) also_an_answer: Option<StatusCode>,
    /// Needs an administrator: it carries the admin token, if there is one.
    pub(crate) admin: bool,
    /// Whether a replica's refusal is final. Other refusals may be temporary, as while a new member catches up.
    pub(crate) refused_for_good: bool,
    /// Whether the replica that answers is asked first from then on. It is false for the presence request.
    pub(crate) chooses_replica: bool,
}

impl Request {
    pub(crate) fn read(path: impl Into<String>, floor: Floor) -> Self {
        Self { path: path.into(), floor, chooses_replica: true, ..Self::default() }
    }

    /// A write that is not repeated when it may have been executed.
    pub(crate) fn write(method: Method, path: impl Into<String>) -> Self {
        Self { method, kind: RequestKind::Once, ..Self::read(path, Floor::None) }
    }

    /// A write that only administrators may make, and whose refusal is final.
    pub(crate) fn admin_change(method: Method, path: impl Into<String>) -> Self {
        Self { refused_for_good: true, ..Self::write(method, path).by_admin() }
    }

    /// The request needs an administrator.
    pub(crate) fn by_admin(self) -> Self {
        Self { admin: true, ..self }
    }

    /// The write may be repeated, if this condition holds.
    pub(crate) fn idempotent_if(self, holds: bool) -> Self {
        if holds { Self { kind: RequestKind::Idempotent, ..self } } else { self }
    }

    pub(crate) fn body<T: Serialize>(self, body: &T) -> Self {
        let bytes = serde_json::to_vec(body).expect("every body of the API can be written as JSON");
        Self { body: bytes.into(), ..self }
    }

    /// Adds a query parameter.
    pub(crate) fn query(mut self, name: &str, value: impl Display) -> Self {
        self.query.push(format!("{name}={}", encode_name(&value.to_string())));
        self
    }

    /// Adds a query parameter, if it has a value.
    pub(crate) fn optional(self, name: &str, value: Option<impl Display>) -> Self {
        match value {
            Some(value) => self.query(name, value),
            None => self,
        }
    }
}
