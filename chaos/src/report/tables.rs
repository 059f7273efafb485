//! What can be counted and listed.

use super::escaped;
use crate::claims::Claim;
use crate::faults::kind::FaultKind;
use crate::run::Run;
use crate::series::FinishedRun;
use crate::summary::{figures, line};
use crate::verdict::Counters;

/// The claims, and how often each was put to the test.
pub(super) fn claims(page: &mut String, claims: &[Claim]) {
    if claims.is_empty() {
        return;
    }
    *page += "<h2>What was checked</h2><p class=dim>Numbers are those of the claims in \
        docs/GUARANTEES.md.</p><table><tr><th>claim<th>says<th>judged<th>";
    for claim in claims {
        let count: u64 = claim.judged.values().sum();
        let (class, found) = match (claim.violations, &claim.not_made) {
            (1.., _) => ("violation", format!("broken ({})", claim.violations)),
            (0, Some(_)) => ("dim", "not judged".to_owned()),
            (0, None) if count == 0 => ("dim", "nothing to judge".to_owned()),
            (0, None) => ("pass", "held".to_owned()),
        };
        let cells = [&*claim.number, &claim.says, &line(claim)].map(escaped).join("<td>");
        *page += &format!("<tr><td>{cells}<td class={class}>{found}");
    }
    *page += "</table>";
}

/// How often what happened.
pub(super) fn counts(page: &mut String, coverage: &Counters, left_out: &[(FaultKind, String)]) {
    let (mut all, mut kinds) = (String::new(), String::new());
    for (what, count) in &coverage.0 {
        match what.strip_prefix("fault: ") {
            Some(kind) => kinds += &format!("<div><b>{count}</b>{}</div>", escaped(kind)),
            None => all += &format!("<div><b>{count}</b>{}</div>", escaped(what)),
        }
    }
    *page += &format!("<h2>How often what happened</h2><div class=columns>{all}</div>");
    if !kinds.is_empty() {
        *page += &format!("<h2>Faults by kind</h2><div class=columns>{kinds}</div>");
    }
    for (kind, why) in left_out {
        *page += &format!("<p class=dim>{kind} was left out: {}</p>", escaped(why));
    }
}

pub(super) fn faults(page: &mut String, run: &Run) {
    if run.faults.is_empty() {
        return;
    }
    *page += &format!("<details><summary>All {} faults</summary>", run.faults.len());
    *page += "<table><tr><th class=n>at<th class=n>for<th>what<th>replicas<th>";
    for record in &run.faults {
        let lasted = record.ended.unwrap_or(run.ended).saturating_sub(record.began);
        let failed = if record.failed { "could not be made: " } else { "" };
        let (began, lasted) = (record.began.as_secs_f64(), lasted.as_secs_f64());
        let (kind, nodes, note) = (record.kind, record.listed_nodes(), escaped(&record.note));
        *page += &format!("<tr><td class=n>{began:.1} s<td class=n>{lasted:.1} s");
        *page += &format!("<td>{kind}<td>{nodes}<td class=dim>{failed}{note}");
    }
    *page += "</table></details>";
}

pub(super) fn runs(page: &mut String, runs: &[FinishedRun]) {
    *page += "<h2>Runs</h2><table><tr><th>scenario<th class=n>seed<th>verdict<th class=n>faults<th \
        class=n>calls<th class=n>unknown<th class=n>median failover<th class=n>longest";
    for run in runs {
        let verdict = run.judgement.verdict;
        // Beside the summary, in a directory of its own.
        let parts: Vec<_> = run.report.components().rev().take(2).collect();
        let names = parts.iter().rev().map(|part| part.as_os_str().to_string_lossy());
        let (link, name) = (escaped(&names.collect::<Vec<_>>().join("/")), escaped(&run.name));
        let figures = figures(&run.judgement).join("<td class=n>");
        *page += &format!("<tr><td><a href=\"{link}\">{name}</a><td class=n>{}", run.seed);
        *page += &format!("<td class={verdict}>{verdict}<td class=n>{figures}");
    }
    *page += "</table>";
}
