//! Formats answers for people.

use std::time::Duration;

use signpost_client::types::{
    AccessMode, AccessStatus, CredentialEntry, MemberProblem, ProofEntry, Refusals, RefusedCalls,
};

use crate::output::{Table, cell};
use crate::units::readable_duration;

/// The mode, what is wrong, and what comes next.
pub(super) fn status(status: &AccessStatus) -> String {
    let AccessStatus { mode, anonymous_reads, broker_key, credentials, problems } = status;
    let meaning = match mode {
        AccessMode::Open => "everybody may read and change routes",
        AccessMode::Observe => {
            "everybody may read and change routes, and what is not allowed is listed"
        }
        AccessMode::Enforced => "what is not allowed is refused",
    };
    let reads = if *anonymous_reads { "may read" } else { "may not read in the mode enforced" };
    let signed = match broker_key {
        Some(access_key) => format!("are signed as {access_key}"),
        None => "are not signed".to_owned(),
    };
    let next = match mode {
        AccessMode::Open if credentials.is_empty() => "next: `signpost access add`\n",
        AccessMode::Open => "next: `signpost access mode observe`\n",
        AccessMode::Observe => "next: `signpost access refusals`, then `mode enforced`\n",
        AccessMode::Enforced => "",
    };
    let problems: String = problems.iter().map(|problem| format!("problem: {problem}\n")).collect();
    format!(
        "mode: {mode}: {meaning}\n\
         callers without a credential {reads}\n\
         credentials: {}\n\
         calls to brokers {signed}\n\
         {problems}{next}",
        credentials.len()
    )
}

/// A line for each proof; a credential without proofs has one, too.
pub(super) fn credentials(credentials: &[CredentialEntry]) -> String {
    let mut table = Table::new(["CREDENTIAL", "ROLE", "BROKERS", "PROOF", "ADDED_AT"]);
    for CredentialEntry { name, role, brokers, proofs } in credentials {
        let brokers = brokers.join(",");
        for ProofEntry { label, added } in proofs {
            table.row([name, role, &brokers, label, added]);
        }
        if proofs.is_empty() {
            table.row([name, role, &brokers, &"", &""]);
        }
    }
    table.to_string()
}

/// Calls that were or would be refused, and why.
pub(super) fn refusals(refusals: &Refusals) -> String {
    let mut table = Table::new(["CALLER", "HOST", "CALL", "COUNT", "FIRST", "LAST", "WHY"]);
    let ago = |ms| format!("{} ago", readable_duration(Duration::from_millis(ms)));
    for calls in &refusals.refusals {
        let RefusedCalls { credential, host, call, count, why, .. } = calls;
        let caller = credential.as_deref().unwrap_or("anonymous");
        let (first, last) = (ago(calls.first_age_ms), ago(calls.last_age_ms));
        table.row([&caller, &cell(host.as_ref()), call, count, &first, &last, why]);
    }
    let told = |what: &str, members: &[MemberProblem]| -> String {
        let line = |of: &MemberProblem| format!("replica {} {what}: {}\n", of.id, of.problem);
        members.iter().map(line).collect()
    };
    let missing = told("did not send its list", &refusals.missing_members);
    let misjudging = told("cannot judge every call", &refusals.misjudging_members);
    format!("{table}{missing}{misjudging}")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::access::tests::credential;

    #[test]
    fn each_proof_has_a_line_and_a_credential_without_any_is_seen() {
        let shown = credentials(&[
            credential("one", &["key:ak", "cert:b.example"]),
            credential("none", &[]),
        ]);
        let lines: Vec<Vec<&str>> =
            shown.lines().map(|line| line.split_whitespace().collect()).collect();
        assert_eq!(lines[1], ["one", "broker", "C/a,C/b", "key:ak", "7"]);
        assert_eq!(lines[2], ["one", "broker", "C/a,C/b", "cert:b.example", "8"]);
        assert_eq!(lines[3], ["none", "broker", "C/a,C/b", "-", "-"]);
    }

    #[test]
    fn the_way_to_a_closed_cluster_is_shown_step_by_step() {
        let mut now = AccessStatus { anonymous_reads: true, ..AccessStatus::default() };
        assert!(status(&now).ends_with("next: `signpost access add`\n"));
        now.credentials.push(credential("ops", &[]));
        assert!(status(&now).ends_with("mode observe`\n"));
        now.mode = AccessMode::Enforced;
        now.anonymous_reads = false;
        now.problems.push("no secrets key".to_owned());
        let shown = status(&now);
        assert!(shown.contains("may not read"), "{shown}");
        assert!(shown.ends_with("problem: no secrets key\n"), "{shown}");
    }

    #[test]
    fn who_was_refused_is_told_with_the_members_that_are_missing() {
        let calls = RefusedCalls {
            host: Some("10.0.0.7".to_owned()),
            call: "103 REGISTER_BROKER".to_owned(),
            why: "it needs the role broker".to_owned(),
            count: 12,
            first_age_ms: 125_000,
            last_age_ms: 4_510,
            ..RefusedCalls::default()
        };
        let problem = |id, problem: &str| vec![MemberProblem { id, problem: problem.to_owned() }];
        let shown = refusals(&Refusals {
            refusals: vec![calls],
            missing_members: problem(3, "timed out"),
            misjudging_members: problem(2, "no key"),
        });
        let parts = [
            "anonymous",
            "2 min 5 s ago",
            "4.51 s ago",
            "replica 3 did not send its list: timed out",
            "replica 2 cannot judge every call: no key",
        ];
        signpost_testkit::assert_contains(&shown, &parts);
    }
}
