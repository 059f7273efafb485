//! One call: attempts at replicas until one answers, within one deadline.
//!
//! | what came back | read | idempotent write | other write |
//! | --- | --- | --- | --- |
//! | never sent; 503, 421 of a replica | next replica | next replica | next replica |
//! | 429 of a replica | next replica, then Retry-After | Retry-After | Retry-After |
//! | sent, no answer; 504 and other 5xx | next replica | next replica | **unknown** |
//! | 503, 421, 429 of a proxy | next replica | next replica | **unknown** |
//! | 401, 403 of a replica to a token or certificate | each replica once | each replica once | each replica once |
//! | 403 of a replica without a quorum | next replica | next replica | next replica |
//! | 404 of a replica whose release lacks the call | each replica once | each replica once | each replica once |
//! | 503 `refused` about access control, an upgrade, a drain, a group, or an impossible change of members | failed | failed | failed |
//! | other 4xx | failed | failed | failed |
//!
//! Answers of replicas have the header `Signpost-Index`. A proxy (Envoy) also answers 503 when the connection to the
//! replica ended after the request was sent, so that a write may have been executed.
//!
//! If an attempt of a write may have been executed, the call is never reported as failed, also when a later attempt is
//! refused. A slow read is also sent to a second replica (hedged). A write never is.

use std::mem::DropGuard;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use http_body_util::Full;
use hyper::Request as HttpRequest;
use hyper::header::{self, HeaderValue};
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until};

use self::failures::Failures;
pub(crate) use self::request::{Floor, Request, RequestKind};
use self::verdict::Verdict;
use crate::connection::{Endpoint, RawAnswer};
use crate::jitter::Jitter;
use crate::options::Options;
use crate::outcome::{CallError, Cause, Freshness};
use crate::replicas::Replicas;
use crate::session::{AnswerHistory, History, Session};
use crate::token::CallToken;
use crate::transport::Dial;
use crate::types::headers;

mod failures;
mod request;
mod verdict;

/// The first pause after all replicas have failed. Later pauses double.
const MIN_PAUSE: Duration = Duration::from_millis(10);
/// A pause is at most a tenth of the time that the call has taken, within these limits. Most outages are elections, after
/// which a call should continue at once. In a long outage the replicas must not be flooded with calls.
const MAX_PAUSE: (Duration, Duration) = (Duration::from_millis(50), Duration::from_secs(1));

/// A write is not repeated within this time before its deadline, or in the last tenth of its timeout if that is shorter.
/// The deadline might end that attempt, and the caller would get an unknown outcome instead of the reason for the refusal.
const REPEATED_WRITE_MIN: Duration = Duration::from_millis(250);

/// A replica that has had no quorum for longer is probably cut off, because elections take less time.
const QUORUM_AGE_MAX_MS: u64 = 5_000;

/// See [`Shared::attempt_deadline`].
const BODY_BYTES_PER_ATTEMPT_TIMEOUT: usize = 128 << 10;

/// What all clones of a client share.
pub(crate) struct Shared {
    pub(crate) options: Options,
    pub(crate) token: Arc<CallToken>,
    pub(crate) dialer: Arc<dyn Dial>,
    pub(crate) replicas: Mutex<Replicas>,
    pub(crate) session: Mutex<Session>,
    pub(crate) history: watch::Sender<History>,
    pub(crate) jitter: Jitter,
    /// In a client of one replica, the history of the client that it was made from. All its requests name that cluster.
    pub(crate) parent_history: Option<watch::Receiver<History>>,
}

impl Shared {
    /// The state of a client that has made no call yet.
    pub(crate) fn new(
        authorities: Vec<String>,
        options: Options,
        dialer: Arc<dyn Dial>,
        token: Arc<CallToken>,
    ) -> Self {
        let jitter = Jitter::new(options.seed);
        let replicas = Mutex::new(Replicas::new(authorities, jitter.next()));
        let (session, history) = Default::default();
        Self { options, token, dialer, replicas, session, history, jitter, parent_history: None }
    }

    /// Makes attempts until there is an answer, a final refusal, or the deadline has passed.
    pub(crate) async fn call(
        &self,
        request: &Request,
        timeout: Duration,
    ) -> Result<RawAnswer, CallError> {
        let begun = Instant::now();
        let deadline = begun + timeout + request.wait;
        let launch_before = match request.kind {
            RequestKind::Read => deadline,
            RequestKind::Idempotent | RequestKind::Once => {
                deadline - REPEATED_WRITE_MIN.min(timeout / 10)
            }
        };
        let never = deadline + Duration::from_secs(1);
        let mut in_flight = FuturesUnordered::new();
        let mut tried: Vec<usize> = Vec::new();
        let (mut rounds, mut silent_rounds) = (0, 0);
        let (mut was_silent, mut was_refused) = (false, false);
        let mut launch_at = begun;
        let mut pause: Option<Duration> = None;
        let mut failures = Failures::new();
        loop {
            let now = Instant::now();
            if now >= launch_at && now < launch_before {
                let next = self.replicas.lock().next(now, &tried);
                if let Some(endpoint) = next {
                    tried.push(endpoint.number);
                    let until = self.attempt_deadline(request, silent_rounds, now, deadline);
                    let (number, attempt) =
                        (endpoint.number, self.attempt(request, endpoint, until));
                    in_flight.push(attempt.map(move |verdict| (number, verdict)));
                    let hedge = request.kind == RequestKind::Read && request.wait.is_zero();
                    launch_at = if hedge { now + self.options.hedge_after } else { never };
                } else if in_flight.is_empty() {
                    if failures.is_final() {
                        return Err(failures.given_up());
                    }
                    tried.clear();
                    let cap = (begun.elapsed() / 10).clamp(MAX_PAUSE.0, MAX_PAUSE.1);
                    let backoff = self.jitter.backoff(rounds, MIN_PAUSE, cap);
                    launch_at = now + backoff.max(pause.take().unwrap_or_default());
                    rounds += 1;
                    silent_rounds += u32::from(was_silent && !was_refused);
                    (was_silent, was_refused) = (false, false);
                } else {
                    launch_at = never;
                }
            }
            // A timer that was due in time may fire too late.
            if in_flight.is_empty() && launch_at.max(now) >= launch_before {
                return Err(failures.given_up());
            }
            tokio::select! {
                biased;
                Some((number, verdict)) = in_flight.next(), if !in_flight.is_empty() => match verdict {
                    Verdict::Done(raw) => return Ok(raw),
                    Verdict::Stop(error) => return Err(failures.stopped(error)),
                    Verdict::Retry { cause, maybe_done, pause: asked } => {
                        was_silent |= matches!(cause, Cause::NoAnswer(_));
                        was_refused |= matches!(cause, Cause::Refused { .. });
                        match Instant::now() < deadline {
                            true => failures.add(number, cause, maybe_done),
                            false => failures.add_cut_short(number, cause, maybe_done),
                        }
                        if maybe_done && request.kind == RequestKind::Once {
                            self.replicas.lock().prefer_untried(Instant::now(), &tried);
                            return Err(failures.given_up());
                        }
                        launch_at = Instant::now();
                        match asked {
                            Some(asked) if request.kind == RequestKind::Read => {
                                pause = Some(pause.unwrap_or_default().max(asked));
                            }
                            Some(asked) => launch_at += self.jitter.between(asked, asked * 5 / 4),
                            None => {}
                        }
                    }
                },
                () = sleep_until(launch_at), if launch_at < launch_before => {}
            }
        }
    }

    /// An attempt at a write that must not be repeated may use all the remaining time. Other attempts get the
    /// attempt timeout, and as much again for each [`BODY_BYTES_PER_ATTEMPT_TIMEOUT`], because a large body takes longer to
    /// be sent and logged. A read's time doubles with each round in which no replica answered, because its answer
    /// may be large.
    fn attempt_deadline(
        &self,
        request: &Request,
        silent_rounds: u32,
        now: Instant,
        deadline: Instant,
    ) -> Instant {
        let times = match request.kind {
            RequestKind::Once => return deadline,
            RequestKind::Read => 1 << silent_rounds.min(6),
            RequestKind::Idempotent => 1 + request.body.len() / BODY_BYTES_PER_ATTEMPT_TIMEOUT,
        };
        let times = u32::try_from(times).unwrap_or(u32::MAX);
        deadline.min(now + request.wait + self.options.attempt_timeout.saturating_mul(times))
    }

    /// Sends the request to this replica once, and judges the answer.
    async fn attempt(
        &self,
        request: &Request,
        endpoint: Arc<Endpoint>,
        deadline: Instant,
    ) -> Verdict {
        let (history, seen) = {
            let session = self.session.lock();
            (session.history.clone(), session.highest_index)
        };
        let floor = match request.floor {
            Floor::None | Floor::NotIndexed => 0,
            Floor::Seen => seen,
            Floor::Sent(least) => seen.max(least),
        };
        let required = self.required_cluster(&endpoint);
        let cluster = required.as_deref().or(history.cluster.as_deref());
        let built = self.build(request, &endpoint.authority, cluster, floor, deadline);
        let outgoing = match built {
            Ok(outgoing) => outgoing,
            Err(error) => {
                let why = format!("the request could not be formed: {error}");
                return Verdict::Stop(CallError::Failed(Cause::Malformed(why)));
            }
        };
        // On an encrypted connection, a client certificate may identify the caller.
        let shows_proof =
            self.dialer.is_encrypted() || outgoing.headers().contains_key(header::AUTHORIZATION);
        // A caller may give up before the deadline. Its next write must not wait for the same hung replica.
        let slow_at = Instant::now() + request.wait + self.options.hedge_after;
        let abandoned = DropGuard::new((), |()| {
            if request.kind != RequestKind::Read && Instant::now() >= slow_at {
                self.replicas.lock().prefer_untried(Instant::now(), &[endpoint.number]);
            }
        });
        let attempt = endpoint.attempt(&self.dialer, &self.options, outgoing, deadline).await;
        DropGuard::dismiss(abandoned);
        // Another cluster has not executed the request, because the request names the required one. A client of one
        // replica has no other address to try, so its caller gets the refusal.
        let attempt = attempt.and_then(|raw| match (&required, &raw.freshness.cluster) {
            (Some(required), Some(other)) if required != other && self.parent_history.is_none() => {
                Err(Cause::Unreachable(format!("{} is in another cluster", endpoint.authority)))
            }
            _ => Ok(raw),
        });
        let raw = match attempt {
            Ok(raw) => raw,
            Err(cause) => {
                self.replicas.lock().failed(endpoint.number, Instant::now());
                let was_sent = matches!(cause, Cause::NoAnswer(_));
                return Verdict::retry(cause, was_sent && request.kind != RequestKind::Read);
            }
        };
        let seen = self.observe(history.generation, &raw.freshness);
        // A replica that has had no quorum since its start reports no quorum age.
        let age_ms = raw.freshness.quorum_age_ms;
        let is_unavailable = raw.status == 503 && raw.headers.contains_key(headers::INDEX);
        let lacks_quorum = age_ms.map_or(is_unavailable, |age_ms| age_ms > QUORUM_AGE_MAX_MS);
        let verdict = verdict::judge(request, shows_proof, raw, seen, floor);
        self.note(request, endpoint.number, &verdict);
        if lacks_quorum {
            self.replicas.lock().lacks_quorum(endpoint.number);
        }
        verdict
    }

    /// The cluster that must answer at this address, unless the user has given the address. From this machine, a member's
    /// address may lead to another cluster, for example a loopback address that was learnt through a tunnel.
    fn required_cluster(&self, endpoint: &Endpoint) -> Option<String> {
        if let Some(parent) = &self.parent_history {
            return parent.borrow().cluster.clone();
        }
        let present = self.history.borrow().cluster.clone();
        let replicas = self.replicas.lock();
        present.or(replicas.former_cluster.clone()).filter(|_| !replicas.is_given(endpoint.number))
    }

    /// Makes a single attempt at this replica. Its time limit is the attempt timeout plus the request's `wait`.
    pub(crate) async fn attempt_once(
        &self,
        request: &Request,
        endpoint: Arc<Endpoint>,
    ) -> Result<RawAnswer, Cause> {
        let deadline = Instant::now() + request.wait + self.options.attempt_timeout;
        match self.attempt(request, endpoint, deadline).await {
            Verdict::Done(raw) => Ok(raw),
            Verdict::Retry { cause, .. } => Err(cause),
            Verdict::Stop(CallError::Failed(cause) | CallError::Unknown(cause)) => Err(cause),
        }
    }

    fn build(
        &self,
        request: &Request,
        authority: &str,
        cluster: Option<&str>,
        floor: u64,
        deadline: Instant,
    ) -> Result<HttpRequest<Full<Bytes>>, hyper::http::Error> {
        let mut target = request.path.clone();
        let is_sent = matches!(request.floor, Floor::Sent(_)) && floor > 0;
        let min_index = is_sent.then(|| format!("min_index={floor}"));
        for (n, pair) in request.query.iter().chain(min_index.as_ref()).enumerate() {
            target.push(if n == 0 { '?' } else { '&' });
            target.push_str(pair);
        }
        // The replica gets a little less time than is left, so that its answer arrives in time.
        let left = deadline.saturating_duration_since(Instant::now());
        let left = left.saturating_sub((left / 10).min(Duration::from_millis(50)));
        let mut builder = HttpRequest::builder()
            .method(request.method.clone())
            .uri(target)
            .header(header::HOST, authority)
            .header(headers::DEADLINE_MS, left.as_millis().max(1).to_string());
        if let Some(cluster) = cluster {
            builder = builder.header(headers::CLUSTER, cluster);
        }
        if !request.body.is_empty() {
            builder = builder.header(header::CONTENT_TYPE, "application/json");
        }
        let admin_token = self.options.admin_token.clone().filter(|_| request.admin);
        if let Some(token) = admin_token.or_else(|| self.token.present.lock().clone()) {
            if !self.dialer.is_encrypted() {
                self.token.goes_in_plain_text(authority);
            }
            let mut value = HeaderValue::try_from(format!("Bearer {}", token.reveal()))?;
            value.set_sensitive(true);
            builder = builder.header(header::AUTHORIZATION, value);
        }
        builder.body(Full::new(request.body.clone()))
    }

    /// Records which history an answer comes from, and notifies subscribers of [`Client::history`](crate::Client::history).
    fn observe(&self, generation: u64, freshness: &Freshness) -> AnswerHistory {
        let mut session = self.session.lock();
        let seen = session.observe(generation, freshness.cluster.as_deref());
        let history = session.history.clone();
        if seen == AnswerHistory::Changed && self.parent_history.is_none() {
            tracing::warn!(cluster = ?history.cluster, replica = %freshness.replica,
                "the name cluster is another than before: indices, epochs and caches are dropped");
        }
        self.history.send_if_modified(|told| std::mem::replace(told, history) != *told);
        seen
    }

    /// Notes what an attempt has shown about its replica.
    fn note(&self, request: &Request, at: usize, verdict: &Verdict) {
        match verdict {
            Verdict::Done(RawAnswer { freshness, .. }) => {
                if request.chooses_replica {
                    self.replicas.lock().succeeded(at);
                }
                if request.floor != Floor::NotIndexed {
                    self.session.lock().raise(freshness.index, freshness.cluster.as_deref());
                }
            }
            // A 421 without a reason comes from a proxy.
            Verdict::Retry { cause: Cause::Refused { problem, .. }, .. }
                if problem.status == 421 && problem.reason.is_some() =>
            {
                self.replicas.lock().removed(at, problem.peers.clone());
            }
            Verdict::Retry { .. } | Verdict::Stop(_) => {}
        }
    }
}
