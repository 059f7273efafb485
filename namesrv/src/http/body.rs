//! Request bodies. They are JSON objects of a limited size, and every refusal names the field that was wrong.

use std::time::Duration;

use axum::body::Body;
use axum::http::{HeaderMap, HeaderName, header};
use bytes::{Bytes, BytesMut};
use http_body_util::BodyExt;
use serde::de::DeserializeOwned;
use signpost_raft::blocking::{LARGE_BYTES, run_blocking_if};
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::Instant;

use super::names::require;
use super::problem::{Excerpt, HttpError, HttpResult};
use crate::concurrency_limit::ConcurrencyLimit;
use crate::errors::ServiceError;

/// Bodies up to this size are limited only by the number of connections.
const SMALL_BYTES_MAX: usize = 64 * 1024;
/// A growing body takes memory from the budget in steps of this size.
const UNIT_BYTES: usize = 64 * 1024;
/// No field is this long. serde's errors quote a misplaced string in full, which takes many times its size.
const STRING_BYTES_MAX: usize = 2 * 1024 * 1024;
/// Some programs write this before their JSON. A parser may ignore it (RFC 8259, section 8.1).
const BYTE_ORDER_MARK: &[u8] = b"\xef\xbb\xbf";

/// The memory that all large bodies may take together. Without this limit a few hundred connections could fill the
/// machine's memory, although each keeps to its own limit.
pub(super) fn budget(total_bytes: usize) -> ConcurrencyLimit {
    ConcurrencyLimit::new(total_bytes / UNIT_BYTES, "large request bodies at once")
}

/// A body that has not been read yet, and its limits.
pub(super) struct LimitedBody<'a> {
    pub(super) headers: &'a HeaderMap,
    pub(super) body: Body,
    pub(super) bytes_max: usize,
    /// When the whole body must have arrived.
    pub(super) deadline: Instant,
    pub(super) budget: &'a ConcurrencyLimit,
}

/// Says what is wrong with a body: [`explain`], or [`locate`] if it may hold a secret.
type Describe = fn(&[u8], &serde_json::Error) -> ServiceError;

/// A body's share of the budget. It is given back when this is dropped.
#[derive(Default)]
pub(super) struct BudgetShare(Option<OwnedSemaphorePermit>);

impl BudgetShare {
    pub(super) fn is_large(&self) -> bool {
        self.0.is_some()
    }

    /// Grows the share to cover the `bytes` that have arrived. `Content-Length` does not count, so a body that never
    /// arrives takes no memory from other bodies.
    fn grow(&mut self, budget: &ConcurrencyLimit, bytes: usize) -> HttpResult<()> {
        let held = self.0.as_ref().map_or(0, OwnedSemaphorePermit::num_permits);
        let missing = bytes.div_ceil(UNIT_BYTES).saturating_sub(held);
        if bytes <= SMALL_BYTES_MAX || missing == 0 {
            return Ok(());
        }
        let more = budget.acquire_many(missing)?;
        match &mut self.0 {
            Some(held) => held.merge(more),
            held => *held = Some(more),
        }
        Ok(())
    }
}

impl LimitedBody<'_> {
    /// Reads a JSON object. The share must be kept for as long as the object is.
    pub(super) async fn json<T: DeserializeOwned>(
        self,
        describe: Describe,
    ) -> HttpResult<(T, BudgetShare)> {
        let content_type = header_text(self.headers, header::CONTENT_TYPE).unwrap_or_default();
        let media_type = content_type.split(';').next().unwrap_or_default();
        if !media_type.trim().eq_ignore_ascii_case("application/json") {
            return Err(HttpError::MediaType);
        }
        let (bytes, share) = self.read().await?;
        let value = run_blocking_if(bytes.len() >= LARGE_BYTES, || parse(&bytes, describe))?;
        Ok((value, share))
    }

    /// Reads the body of a call that takes none. It may be an empty JSON object.
    pub(super) async fn nothing(self) -> HttpResult<()> {
        let (bytes, _) = self.read().await?;
        let text = bytes.trim_prefix(BYTE_ORDER_MARK).trim_ascii();
        let is_empty = matches!(text, [b'{', inner @ .., b'}'] if inner.trim_ascii().is_empty());
        Ok(require(text.is_empty() || is_empty, "body", "none for this call")?)
    }

    /// Reads the bytes of a body without parsing them.
    pub(super) async fn read(mut self) -> HttpResult<(Bytes, BudgetShare)> {
        let too_large = || {
            let (what, limit) = ("the body, in bytes,".to_owned(), self.bytes_max as u64);
            HttpError::from(ServiceError::TooLarge { what, limit })
        };
        let declared = header_text(self.headers, header::CONTENT_LENGTH);
        let declared = declared.and_then(|text| text.parse::<u64>().ok());
        if declared.is_some_and(|declared| declared > self.bytes_max as u64) {
            return Err(too_large());
        }
        let collect = async {
            let (mut bytes, mut share) = (BytesMut::new(), BudgetShare::default());
            while let Some(frame) = self.body.frame().await {
                let frame = frame.map_err(|_| HttpError::CutBody)?;
                let Ok(data) = frame.into_data() else { continue };
                if bytes.len() + data.len() > self.bytes_max {
                    return Err(too_large());
                }
                share.grow(self.budget, bytes.len() + data.len())?;
                bytes.extend_from_slice(&data);
            }
            Ok((bytes.freeze(), share))
        };
        tokio::time::timeout_at(self.deadline, collect).await.unwrap_or(Err(HttpError::SlowBody))
    }
}

pub(super) fn header_text(headers: &HeaderMap, name: HeaderName) -> Option<&str> {
    headers.get(name)?.to_str().ok()
}

/// Reads the body of a request that is refused, and keeps nothing of it. If the connection was closed while its peer
/// still sends, it would be reset, and the answer might be lost.
pub(super) async fn ignore(headers: &HeaderMap, mut body: Body, deadline: Instant) {
    // Such a peer sends its body only when it is told to.
    if headers.contains_key(header::EXPECT) {
        return;
    }
    let reading = async { while let Some(Ok(_)) = body.frame().await {} };
    // A client that still sends at the deadline may miss the answer.
    let _ = tokio::time::timeout_at(deadline, reading).await;
}

/// How long a body of at most this size may take to arrive: 5 s, and 1 s more for each 64 KiB, up to 65 s in all.
pub(super) fn timeout(bytes_max: usize) -> Duration {
    Duration::from_secs(5 + bytes_max.div_ceil(64 * 1024).min(60) as u64)
}

fn parse<T: DeserializeOwned>(bytes: &[u8], describe: Describe) -> HttpResult<T> {
    let bytes = bytes.trim_prefix(BYTE_ORDER_MARK);
    // A byte-order mark, or the zero byte that goes with the first character.
    let is_utf_16 =
        matches!(bytes, [0xFF, 0xFE, ..] | [0xFE, 0xFF, ..] | [b'{', 0, ..] | [0, b'{', ..]);
    let expected = match bytes.trim_ascii_start().first() {
        _ if is_utf_16 => "JSON in UTF-8; this is UTF-16",
        _ if has_overlong_string(bytes) => "JSON whose strings have at most 2 MiB each",
        // Following the path to each field costs as much as parsing. So this is done only for a refusal.
        Some(b'{') => {
            return Ok(serde_json::from_slice(bytes).map_err(|why| describe(bytes, &why))?);
        }
        // serde would also accept an array that holds the fields in their order.
        Some(_) => "a JSON object",
        None => "a JSON object; the body is empty",
    };
    Err(ServiceError::invalid("body", expected).into())
}

fn has_overlong_string(json: &[u8]) -> bool {
    let mut is_escaped = false;
    let is_quote = |byte: &u8| {
        let was_escaped = is_escaped;
        is_escaped = !was_escaped && *byte == b'\\';
        !was_escaped && *byte == b'"'
    };
    let mut strings = json.split(is_quote).skip(1).step_by(2);
    json.len() > STRING_BYTES_MAX && strings.any(|string| string.len() > STRING_BYTES_MAX)
}

/// Where a body that may hold a secret is wrong. serde's messages, and the names of unknown fields, would repeat parts
/// of the body.
pub(super) fn locate(_: &[u8], error: &serde_json::Error) -> ServiceError {
    // This name comes from the expected type, not from the body, so it is safe to show.
    if let Some(name) = absent_or_doubled(&error.to_string()) {
        return ServiceError::invalid(name, "exactly one value");
    }
    let place = format!("line {} is wrong at or before column {}", error.line(), error.column());
    ServiceError::invalid("body", format!("the fields of this call; {place}"))
}

/// Which field was wrong, and what serde expected there.
pub(super) fn explain<T: DeserializeOwned>(
    bytes: &[u8],
    error: &serde_json::Error,
) -> ServiceError {
    let mut json = serde_json::Deserializer::from_slice(bytes);
    let Err(traced) = serde_path_to_error::deserialize::<_, T>(&mut json) else {
        // The object is right, and something follows it.
        return ServiceError::invalid("body", format!("one JSON object: {error}"));
    };
    let message = traced.inner().to_string();
    let expected = format!("a valid value: {}", Excerpt(&message));
    // serde reports an absent or doubled field for the object that should hold it.
    let path = match (traced.path().to_string(), absent_or_doubled(&message)) {
        (root, name) if root == "." => name.unwrap_or_default().to_owned(),
        (path, Some(name)) => format!("{path}.{name}"),
        (path, None) => path,
    };
    if path.is_empty() || !traced.inner().is_data() {
        return ServiceError::invalid("body", expected);
    }
    ServiceError::invalid(Excerpt(&path).to_string(), expected)
}

/// The name of the field in serde's ``missing field `x` `` and ``duplicate field `x` ``.
fn absent_or_doubled(message: &str) -> Option<&str> {
    let rest =
        message.strip_prefix("missing field `").or(message.strip_prefix("duplicate field `"))?;
    rest.split_once('`').map(|(name, _)| name)
}

#[cfg(test)]
mod tests {
    use futures_util::StreamExt as _;
    use signpost_api::PutKv;

    use super::*;

    const MIB: usize = 1024 * 1024;

    /// The share of a body that was read, or the status of its refusal.
    type Uploaded = Result<BudgetShare, u16>;

    async fn read(budget: &ConcurrencyLimit, declared: Option<u64>, body: Body) -> Uploaded {
        let mut headers = HeaderMap::new();
        headers.insert(header::CONTENT_TYPE, "application/json".parse().expect("a value"));
        headers.extend(declared.map(|length| (header::CONTENT_LENGTH, length.into())));
        let deadline = Instant::now() + Duration::from_secs(60);
        let body = LimitedBody { headers: &headers, body, bytes_max: 2 * MIB, deadline, budget };
        Ok(body.json::<PutKv>(locate).await.map_err(|error| error.problem().status)?.1)
    }

    /// Uploads a body of `sent` bytes. `declared` is its `Content-Length`, if it has one.
    async fn upload(budget: &ConcurrencyLimit, declared: Option<u64>, sent: usize) -> Uploaded {
        let filled = format!(r#"{{"value":"{}"}}"#, "v".repeat(sent.saturating_sub(12)));
        let chunks = filled.as_bytes().chunks(16 * 1024).map(Bytes::copy_from_slice);
        let chunks: Vec<std::io::Result<_>> = chunks.map(Ok).collect();
        read(budget, declared, Body::from_stream(futures_util::stream::iter(chunks))).await
    }

    #[test]
    fn an_overlong_string_is_refused_but_not_white_space() {
        let is_read = |json: String| parse::<PutKv>(json.as_bytes(), locate).is_ok();
        assert!(!is_read(format!(r#"{{"value":"{}"}}"#, r#"x\""#.repeat(MIB))));
        assert!(is_read(format!(r#"{{"value":"\\"{}}}"#, " ".repeat(3 * MIB))));
    }

    #[tokio::test]
    async fn large_bodies_share_a_budget_and_give_it_back() {
        let budget = budget(2 * MIB);
        let held = upload(&budget, Some(MIB as u64), MIB).await.expect("there is room");
        let second = upload(&budget, None, MIB).await.expect("exactly as much is left");
        assert_eq!(upload(&budget, None, 2 * SMALL_BYTES_MAX).await.err(), Some(429));
        upload(&budget, None, SMALL_BYTES_MAX).await.expect("small ones need no room");
        drop((held, second));
        upload(&budget, None, 2 * MIB).await.expect("there is room again");
        assert_eq!(budget.taken(), 0);
    }

    #[tokio::test(start_paused = true)]
    async fn a_body_that_is_announced_and_does_not_come_keeps_nobody_out() {
        let budget = budget(2 * MIB);
        let slow = || async {
            let bytes = futures_util::stream::iter([std::io::Result::Ok("{")]);
            let body = Body::from_stream(bytes.chain(futures_util::stream::pending()));
            read(&budget, Some(2 * MIB as u64), body).await.err()
        };
        let honest = async {
            tokio::time::sleep(Duration::from_secs(30)).await;
            upload(&budget, Some(2 * MIB as u64), 2 * MIB).await.is_ok()
        };
        let (first, second, honest) = tokio::join!(slow(), slow(), honest);
        assert!(honest, "it was shut out by bodies of one byte");
        assert_eq!((first, second), (Some(408), Some(408)));
    }
}
