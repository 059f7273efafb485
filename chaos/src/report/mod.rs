//! The report: one self-contained HTML page. Its charts are SVG written by this code, because they consist only of simple
//! shapes. Whatever comes from outside is escaped.
//!
//! | module | holds |
//! | --- | --- |
//! | [`style`] | colours, for light and for dark screens |
//! | [`timeline`] | who led, which faults happened, when nothing went through, how long calls took |
//! | [`charts`] | how long failovers took; memory over time |
//! | this file | the pages, and their tables: claims, counts, faults, runs |

mod charts;
mod style;
pub(crate) mod timeline;

use chrono::DateTime;
use itertools::Itertools as _;

use crate::claims::Claim;
use crate::faults::kind::FaultKind;
use crate::judge::Judgement;
use crate::messages::MessageRun;
use crate::run::Run;
use crate::series::FinishedRun;
use crate::summary::{Summary, figures, line, millis, quantile};
use crate::verdict::{Counters, Verdict};

/// The page of one run. `command` is how to run it again.
pub fn page(run: &Run, judgement: &Judgement, command: &str) -> String {
    let mut page = head(judgement.verdict, &run.scenario.name);
    let count = |what| judgement.coverage.get(what);
    let lasted = run.struck.1.saturating_sub(run.struck.0);
    let access =
        if run.scenario.enforces_access(run.seed) { ", access control enforced" } else { "" };
    let Run { scenario, seed, .. } = run;
    let [name, about, network] = [&*scenario.name, &scenario.about, &run.network].map(escaped);
    let (replicas, begun) = (scenario.replicas, civil(run.started.as_secs()));
    page += &format!("<p class=dim>Scenario <b>{name}</b>: {about}. ");
    page += &format!("{replicas} replicas, {network}{access}; seed {seed}, begun {begun} UTC.</p>");
    let gaps = timeline::gaps(run, |one| one.write().is_some());
    let gap = gaps.into_iter().map(|(from, to)| to - from).max();
    let tiles = [
        (count("faults").to_string(), format!("faults in {} s", lasted.as_secs())),
        (count("operations").to_string(), "calls, every answer checked".to_owned()),
        (count("unknown outcomes").to_string(), "calls with unknown outcome".to_owned()),
        (millis(quantile(&judgement.failovers, 50)), "median failover".to_owned()),
        (millis(gap), "longest time without a write".to_owned()),
    ];
    overview(&mut page, &tiles, command);
    findings(&mut page, judgement);
    page += "<h2>What happened</h2>";
    timeline::draw(&mut page, run);
    charts::failovers(&mut page, &judgement.failovers);
    charts::memory(&mut page, run, judgement.growth.as_ref());
    claims(&mut page, &judgement.claims);
    counts(&mut page, &judgement.coverage, &run.left_out);
    faults(&mut page, run);
    let text = escaped(&serde_json::to_string_pretty(scenario).unwrap_or_default());
    page +=
        &format!("<details><summary>The scenario, in full</summary><pre>{text}</pre></details>");
    page + "</main></html>"
}

/// The page of a run that judges messages.
pub fn messages(run: &MessageRun, judgement: &Judgement, command: &str) -> String {
    let mut page = head(judgement.verdict, &run.kind.to_string());
    let (replicas, network) = (run.scenario.replicas, escaped(&run.network));
    page += &format!("<p class=dim>Faults <b>{}</b>. ", run.kind);
    page += &format!("{replicas} replicas, {network}; seed {}.</p>", run.seed);
    let tiles = ["faults", "sends acknowledged", "unknown outcomes", "deliveries, repeated"];
    let count = |what| judgement.coverage.get(what);
    overview(&mut page, &tiles.map(|what| (count(what).to_string(), what.to_owned())), command);
    findings(&mut page, judgement);
    claims(&mut page, &judgement.claims);
    counts(&mut page, &judgement.coverage, &[]);
    page += &format!("<h2>What happened</h2><pre>{}</pre>", escaped(&run.faults.iter().join("\n")));
    page + "</main></html>"
}

/// The page of many runs, which links to the page of each.
pub fn summary(summary: &Summary, command: &str) -> String {
    let mut page = head(summary.verdict, &format!("{} runs", summary.runs.len()));
    let count = |what: &str| summary.coverage.get(what);
    let at = |percent| millis(quantile(&summary.failovers, percent));
    let tiles = [
        (summary.runs.len().to_string(), "runs".to_owned()),
        (count("faults").to_string(), "faults".to_owned()),
        (count("operations").to_string(), "calls, every answer checked".to_owned()),
        (at(50), "median failover".to_owned()),
        (at(99), "99 % of the failovers".to_owned()),
    ];
    overview(&mut page, &tiles, command);
    for short in &summary.shortfalls {
        page += &format!("<pre class=unknown>{}</pre>", escaped(&short.to_string()));
    }
    runs(&mut page, &summary.runs);
    for run in &summary.runs {
        findings(&mut page, &run.judgement);
    }
    charts::failovers(&mut page, &summary.failovers);
    claims(&mut page, &summary.claims);
    counts(&mut page, &summary.coverage, &[]);
    page + "</main></html>"
}

fn head(verdict: Verdict, of: &str) -> String {
    let (of, says) = (escaped(of), verdict.meaning());
    format!(
        "<!doctype html><html lang=en><meta charset=utf-8><meta name=viewport \
         content=\"width=device-width,initial-scale=1\"><title>signpost chaos: {of}: {says}</title>\
         <style>{}</style><main><header class={verdict}><h1>{verdict}</h1><p>{says}</p></header>",
        style::STYLE
    )
}

/// The most important figures, and the command.
fn overview(page: &mut String, tiles: &[(String, String)], command: &str) {
    *page += "<div class=tiles>";
    for (figure, of) in tiles {
        *page += &format!("<div><b>{}</b><span>{}</span></div>", escaped(figure), escaped(of));
    }
    *page += &format!("</div><h2>Run it again</h2><pre>{}</pre>", escaped(command));
}

fn findings(page: &mut String, Judgement { violations, doubts, .. }: &Judgement) {
    for (class, found) in [("violation", violations), ("unknown", doubts)] {
        for one in found {
            let (check, text) = (escaped(&one.check), escaped(&one.text));
            *page += &format!("<pre><b class={class}>{class}: {check}</b> {text}</pre>");
        }
    }
}

/// The claims, and how often each was put to the test.
fn claims(page: &mut String, claims: &[Claim]) {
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

/// Adds the counters of events and of faults, and the kinds of faults that were left out.
fn counts(page: &mut String, coverage: &Counters, left_out: &[(FaultKind, String)]) {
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

fn faults(page: &mut String, run: &Run) {
    if run.faults.is_empty() {
        return;
    }
    *page += &format!("<details><summary>All {} faults</summary>", run.faults.len());
    *page += "<table><tr><th class=n>at<th class=n>for<th>what<th>replicas<th>";
    for record in &run.faults {
        let lasted = record.ended.unwrap_or(run.ended).saturating_sub(record.began);
        let failed = if record.failed { "could not be made: " } else { "" };
        let (began, lasted) = (record.began.as_secs_f64(), lasted.as_secs_f64());
        let (kind, nodes, note) =
            (record.kind, record.nodes.iter().join(", "), escaped(&record.note));
        *page += &format!("<tr><td class=n>{began:.1} s<td class=n>{lasted:.1} s");
        *page += &format!("<td>{kind}<td>{nodes}<td class=dim>{failed}{note}");
    }
    *page += "</table></details>";
}

fn runs(page: &mut String, runs: &[FinishedRun]) {
    *page += "<h2>Runs</h2><table><tr><th>scenario<th class=n>seed<th>verdict<th class=n>faults<th \
        class=n>calls<th class=n>unknown<th class=n>median failover<th class=n>longest";
    for run in runs {
        let verdict = run.judgement.verdict;
        // The run's page is in a directory beside the summary, so the link is relative.
        let link = run.report.iter().tail(2).map(|part| part.display()).join("/");
        let (link, name) = (escaped(&link), escaped(&run.name));
        let figures = figures(&run.judgement).join("<td class=n>");
        *page += &format!("<tr><td><a href=\"{link}\">{name}</a><td class=n>{}", run.seed);
        *page += &format!("<td class={verdict}>{verdict}<td class=n>{figures}");
    }
    *page += "</table>";
}

/// Date and time of a moment, in UTC.
fn civil(unix_s: u64) -> String {
    let moment = DateTime::from_timestamp(unix_s.cast_signed(), 0).unwrap_or_default();
    moment.format("%Y-%m-%d %H:%M").to_string()
}

fn svg(width: f64, height: f64, content: &str) -> String {
    format!("<svg viewBox=\"0 0 {width} {height:.0}\" role=img>{content}</svg>")
}

/// A horizontal line from `left` on, with a label that ends `space` before it.
fn grid_line(label: &str, space: f64, left: f64, y: f64, width: f64) -> String {
    let label = format!("<text x={} y={:.0} text-anchor=end>{label}</text>", left - space, y + 4.0);
    format!("{label}<path d=\"M{left} {y:.1}h{width}\" stroke=\"var(--line)\"/>")
}

fn escaped(text: &str) -> String {
    let text = text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;");
    text.replace('"', "&quot;").replace('\'', "&#39;")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn moments_are_told_as_dates() {
        assert_eq!(civil(1_798_761_599), "2026-12-31 23:59");
    }

    #[test]
    fn nothing_from_outside_becomes_markup() {
        assert_eq!(escaped("<b a=\"'\">&"), "&lt;b a=&quot;&#39;&quot;&gt;&amp;");
    }
}
