//! Which of several failed attempts explains best why a call failed.
//!
//! This is seldom the last one: two replicas may be dead, while a third has answered that there is no quorum.

use hyper::StatusCode;

use crate::outcome::{CallError, Cause};
use crate::types::Conflict;

/// The failed attempts of one call.
pub(super) struct Failures {
    /// The best explanation so far.
    cause: Cause,
    /// The number of the replica that `cause` is about.
    replica: Option<usize>,
    /// Why that replica has not answered its latest attempt.
    later_silence: Option<String>,
    /// A replica that has said that it was removed from the cluster.
    removed: Option<String>,
    /// The last attempt after which the request may have been executed.
    unknown: Option<Cause>,
    /// The reason of the last attempt that got no answer.
    silence: Option<String>,
}

impl Failures {
    /// No attempt has been made yet.
    pub(super) fn new() -> Self {
        let cause = Cause::Unreachable("the call's deadline is zero".to_owned());
        Self {
            cause,
            replica: None,
            later_silence: None,
            removed: None,
            unknown: None,
            silence: None,
        }
    }

    /// Adds a failed attempt at this replica. `maybe_done` says whether it was a write that may have been executed.
    pub(super) fn add(&mut self, replica: usize, cause: Cause, maybe_done: bool) {
        if self.replica == Some(replica) {
            self.later_silence = silence_of(&cause);
        }
        self.weigh(replica, cause, maybe_done);
    }

    fn weigh(&mut self, replica: usize, cause: Cause, maybe_done: bool) {
        if maybe_done {
            self.unknown = Some(cause.clone());
        }
        self.silence = silence_of(&cause).or(self.silence.take());
        if let Cause::Refused { problem, replica, .. } = &cause
            && problem.reason.as_deref() == Some("removed")
        {
            self.removed = Some(replica.clone());
        }
        if weight(&cause) >= weight(&self.cause) {
            (self.cause, self.replica, self.later_silence) = (cause, Some(replica), None);
        }
    }

    /// Adds an attempt that the call's deadline has cut short. If it was not even sent, an earlier one explains more: its
    /// replica may have refused the connection, or shown a certificate that has expired.
    pub(super) fn add_cut_short(&mut self, replica: usize, cause: Cause, maybe_done: bool) {
        if self.silence.is_none() || !matches!(cause, Cause::Unreachable(_)) {
            self.weigh(replica, cause, maybe_done);
        }
    }

    /// Whether a retry is useless: a replica with a quorum denies the call, or each replica refuses the credential or
    /// lacks the call.
    pub(super) fn is_final(&self) -> bool {
        let Cause::Refused { problem, .. } = &self.cause else { return false };
        matches!(problem.status, 401 | 403 | 404) && problem.reason.as_deref() != Some("behind")
    }

    /// The error of a call that ends without an answer.
    pub(super) fn given_up(mut self) -> CallError {
        if let Cause::Refused { problem, .. } = &mut self.cause {
            let remark = match (problem.status, &self.removed, &self.silence, &self.later_silence) {
                (401, Some(removed), ..) => format!(
                    "; {removed} was removed from the cluster: if the token is that replica's, use a member's"
                ),
                (401, _, Some(why), _) => format!(
                    "; one replica did not answer ({why}): if the token is that replica's, start it, or use another one's"
                ),
                (404, _, Some(why), _) => {
                    format!("; one replica did not answer ({why}), and it may run a later release")
                }
                (.., Some(why)) => format!(
                    "; this may be out of date, because that replica has not answered since ({why})"
                ),
                _ => String::new(),
            };
            problem.detail.push_str(&remark);
        }
        self.unknown.map_or(CallError::Failed(self.cause), CallError::Unknown)
    }

    /// The error of a call that ends because of `error`. An earlier attempt may still have been executed.
    pub(super) fn stopped(self, error: CallError) -> CallError {
        match error {
            CallError::Failed(cause) if self.unknown.is_some() => CallError::Unknown(cause),
            error => error,
        }
    }
}

/// Why an attempt has got no answer, if it has got none.
fn silence_of(cause: &Cause) -> Option<String> {
    let (Cause::Unreachable(why) | Cause::NoAnswer(why)) = cause else { return None };
    Some(why.clone())
}

/// How much a cause explains. Of two equal ones the later one counts.
fn weight(cause: &Cause) -> u8 {
    match cause {
        Cause::Unreachable(_) => 0,
        Cause::NoAnswer(_) => 1,
        Cause::Malformed(_) => 2,
        // The session has switched to the other history. Later causes explain more.
        Cause::Refused { problem, .. } if problem.conflict() == Some(Conflict::OtherHistory) => 0,
        Cause::Refused { problem, .. } => match problem.reason.as_deref() {
            // It comes from a proxy, or from a replica that knows nothing of the cluster any more.
            None | Some("removed") => 2,
            // Another replica may have accepted the token, and explain more.
            Some(_) if problem.status == StatusCode::UNAUTHORIZED => 3,
            // The token may be valid only here. A replica that knows the call and accepts the token explains more.
            Some("no-such-path") => 4,
            // The refusal is final.
            Some("refused" | "cluster-version") => 7,
            // This replica has a quorum, so it knows all rights except the very newest. Waiting would delay every denial.
            Some("denied") => 6,
            Some(_) => 5,
        },
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::Problem;

    fn refused(status: u16, reason: &str) -> Cause {
        let problem = Problem { status, reason: Some(reason.to_owned()), ..Problem::default() };
        Cause::Refused { problem: Box::new(problem), retry_after: None, replica: "r:1".into() }
    }

    /// The error after these attempts, which go to three replicas in turn.
    fn given_up(attempts: &[&Cause]) -> CallError {
        let mut failures = Failures::new();
        (0..).zip(attempts).for_each(|(turn, &cause)| failures.add(turn % 3, cause.clone(), false));
        failures.given_up()
    }

    #[test]
    fn the_end_of_the_time_does_not_hide_why_earlier_attempts_failed() {
        let [expired, late] = ["expired", "not in time"].map(|why| Cause::Unreachable(why.into()));
        let (mut only, mut last) = (Failures::new(), Failures::new());
        last.add(0, expired.clone(), false);
        only.add_cut_short(0, late.clone(), false);
        last.add_cut_short(0, late.clone(), false);
        assert_eq!(only.given_up(), CallError::Failed(late));
        assert_eq!(last.given_up(), CallError::Failed(expired));
    }

    #[test]
    fn what_a_replica_says_explains_more_than_the_silence_of_others() {
        let (dead, mute) = (Cause::Unreachable("dead".into()), Cause::NoAnswer("mute".into()));
        let (quorum, leader) = (refused(503, "no-quorum"), refused(503, "no-leader"));
        let token = refused(401, "unauthorized");
        let last = refused(503, "refused");
        let other = refused(409, "other-history");
        for (attempts, told) in [
            (vec![&quorum, &dead, &mute], &quorum),
            (vec![&last, &leader, &dead], &last),
            (vec![&leader, &quorum], &quorum),
            (vec![&mute, &dead], &mute),
            (vec![&quorum, &token], &quorum),
            (vec![&other, &dead], &dead),
        ] {
            assert_eq!(given_up(&attempts), CallError::Failed(told.clone()));
        }
    }

    #[test]
    fn a_replica_that_is_silent_may_know_the_caller() {
        let (token, dead) = (refused(401, "unauthorized"), Cause::Unreachable("dead".into()));
        for attempts in [[&token, &dead], [&dead, &token]] {
            let error = given_up(&attempts);
            assert_eq!(error.status(), Some(401));
            assert!(error.to_string().contains("did not answer (dead)"), "{error}");
        }
        assert_eq!(given_up(&[&token]), CallError::Failed(token));
    }

    #[test]
    fn a_refusal_says_so_if_its_replica_has_become_silent() {
        let (early, token) = (refused(503, "refused"), refused(401, "unauthorized"));
        let (dead, back) = (Cause::Unreachable("dead".into()), refused(503, "no-leader"));
        let error = given_up(&[&early, &token, &token, &dead, &token]).to_string();
        assert!(error.contains("(refused)") && error.contains("answered since (dead)"), "{error}");
        let restarted = [&early, &token, &token, &dead, &token, &token, &back];
        assert_eq!(given_up(&restarted), CallError::Failed(early.clone()));

        let mut failures = Failures::new();
        failures.add(0, early.clone(), false);
        failures.add_cut_short(0, Cause::NoAnswer("the deadline has come".into()), false);
        assert_eq!(failures.given_up(), CallError::Failed(early));
    }
}
