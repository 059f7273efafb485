//! What an answer means for its call: by its status, history and index.

use std::time::Duration;

use hyper::{StatusCode, header};

use super::{QUORUM_AGE_MAX_MS, Request, RequestKind};
use crate::connection::RawAnswer;
use crate::outcome::{CallError, Cause, Freshness};
use crate::session::AnswerHistory;
use crate::types::{Conflict, Problem, headers};

/// The pause after a 429 without `Retry-After`.
const DEFAULT_RETRY_AFTER: Duration = Duration::from_millis(200);
/// The title of a replica's 503, if the call was a read.
const UNANSWERED: &str = "It cannot be answered now";
/// The detail of a 404 for a path that a replica does not know.
const OUTDATED: &str = "this replica runs a release without this call, and must be upgraded";
/// Words of the refusals of a membership change that waiting cannot help. Others may be temporary, as while a new member
/// catches up. All have the same `reason`, so replicas of all releases keep these words.
const FINAL_REFUSALS: [&str; 8] = [
    " is no member",
    " is a member, at ",
    " votes already",
    " does not vote: promote it first",
    " is the last one that votes",
    "a number is never given again",
    "a new replica must be empty",
    "their addresses too long",
];
/// This much is kept of the text of an error without problem details.
const MAX_EXCERPT_CHARS: usize = 256;

/// What follows from an attempt.
pub(super) enum Verdict {
    /// The call has its answer.
    Done(RawAnswer),
    /// The call has failed, and other attempts are useless.
    Stop(CallError),
    /// Another attempt may succeed.
    Retry {
        /// What went wrong.
        cause: Cause,
        /// The request is a write, and may have been executed.
        maybe_done: bool,
        /// How long the replica asked to wait before the next attempt.
        pause: Option<Duration>,
    },
}

impl Verdict {
    /// Another attempt may follow at once.
    pub(super) fn retry(cause: Cause, maybe_done: bool) -> Self {
        Self::Retry { cause, maybe_done, pause: None }
    }
}

/// Judges one answer. `floor` is the lowest index that it may have.
pub(super) fn judge(
    request: &Request,
    shows_proof: bool,
    raw: RawAnswer,
    history: AnswerHistory,
    floor: u64,
) -> Verdict {
    let reads = request.kind == RequestKind::Read;
    // A proxy may answer, too. It does not know whether the request was executed, nor whether a topic exists.
    let of_replica = raw.headers.contains_key(headers::INDEX);
    let also = Some(raw.status) == request.also_an_answer && of_replica;
    if raw.status.is_success() || also {
        // The replica has done what was asked. A read from another history can be repeated; a write has happened.
        let of_other_history = match history {
            AnswerHistory::Same => false,
            AnswerHistory::Changed => request.history_bound,
            AnswerHistory::Outdated => true,
        };
        if reads && of_other_history {
            let why = format!("{} answered from another history", raw.freshness.replica);
            return retry_or_stop(request, Cause::Malformed(why));
        }
        if reads && history == AnswerHistory::Same && raw.freshness.index < floor {
            let Freshness { replica, index, .. } = raw.freshness;
            let why = format!("{replica} answered at index {index}, below {floor} seen before");
            return Verdict::retry(Cause::Malformed(why), false);
        }
        return Verdict::Done(raw);
    }
    let retry_after = (raw.status == StatusCode::TOO_MANY_REQUESTS).then(|| retry_after(&raw));
    let status = raw.status;
    let mut problem = Box::new(problem(&raw));
    if reads && of_replica && status == StatusCode::SERVICE_UNAVAILABLE {
        // The replica's title says that nothing was done, which makes no sense for a read.
        UNANSWERED.clone_into(&mut problem.title);
    }
    // A path with an empty segment is unknown to every release, so it does not show that the replica is outdated.
    let is_outdated = problem.reason.as_deref() == Some("no-such-path")
        && !request.path.split('/').skip(1).any(str::is_empty);
    if is_outdated {
        OUTDATED.clone_into(&mut problem.detail);
    }
    let may_lag = raw.freshness.quorum_age_ms.is_none_or(|age_ms| age_ms > QUORUM_AGE_MAX_MS);
    if may_lag && problem.reason.as_deref() == Some("denied") {
        problem.reason = Some("behind".to_owned());
        problem
            .detail
            .push_str("; but this replica has no quorum, and may not know of a new right");
    }
    let other_history = problem.conflict() == Some(Conflict::OtherHistory);
    let for_good = matches!(problem.reason.as_deref(), Some("refused" | "cluster-version"))
        && (request.refused_for_good
            || FINAL_REFUSALS.iter().any(|words| problem.detail.contains(words)));
    let cause = Cause::Refused { problem, retry_after, replica: raw.freshness.replica };
    match status {
        StatusCode::CONFLICT if other_history => retry_or_stop(request, cause),
        StatusCode::NOT_FOUND if is_outdated => Verdict::retry(cause, false),
        // This may be the admin token of another replica. And a replica that lags behind does not know new credentials
        // and rights.
        StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN if shows_proof && of_replica => {
            Verdict::retry(cause, false)
        }
        StatusCode::SERVICE_UNAVAILABLE if for_good && of_replica => {
            Verdict::Stop(CallError::Failed(cause))
        }
        StatusCode::TOO_MANY_REQUESTS
        | StatusCode::MISDIRECTED_REQUEST
        | StatusCode::SERVICE_UNAVAILABLE => {
            Verdict::Retry { cause, maybe_done: !reads && !of_replica, pause: retry_after }
        }
        status if status.is_server_error() => Verdict::retry(cause, !reads),
        status if status.is_client_error() || reads => Verdict::Stop(CallError::Failed(cause)),
        _ => Verdict::Stop(CallError::Unknown(cause)),
    }
}

/// A request that names an epoch or index is meaningless in another history. Others can be repeated.
fn retry_or_stop(request: &Request, cause: Cause) -> Verdict {
    if request.history_bound {
        Verdict::Stop(CallError::Failed(cause))
    } else {
        Verdict::retry(cause, false)
    }
}

/// The answer's problem details, or the text of an answer that has none.
fn problem(raw: &RawAnswer) -> Problem {
    let mut problem = serde_json::from_slice::<Problem>(&raw.body).unwrap_or_else(|_| {
        let text = String::from_utf8_lossy(&raw.body[..raw.body.len().min(4 * MAX_EXCERPT_CHARS)]);
        let title = raw.status.canonical_reason().unwrap_or("unexpected status").to_owned();
        let target = raw.headers.get(header::LOCATION).filter(|_| raw.status.is_redirection());
        let text = target.map_or(text, |to| format!("a redirect to {to:?} is not followed").into());
        let detail = text.trim().chars().take(MAX_EXCERPT_CHARS).collect();
        Problem { title, detail, ..Problem::default() }
    });
    // The HTTP status takes precedence over the status in the body.
    problem.status = raw.status.as_u16();
    problem
}

fn retry_after(raw: &RawAnswer) -> Duration {
    let text = raw.headers.get(header::RETRY_AFTER).and_then(|value| value.to_str().ok());
    let seconds: u32 = text.and_then(|text| text.trim().parse().ok()).unwrap_or(0);
    Duration::from_secs(seconds.into()).max(DEFAULT_RETRY_AFTER)
}
