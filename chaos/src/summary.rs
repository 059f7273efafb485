//! The summary of many runs, and the lines that describe a claim or a set of failovers.

use std::time::Duration;

use itertools::Itertools as _;
use serde::Serialize;

use crate::checks::findings::Violation;
use crate::claims::{self, Claim};
use crate::coverage::Failover;
use crate::judge::Judgement;
use crate::resources::at_most;
use crate::series::FinishedRun;
use crate::verdict::{Counters, Required, Shortfall, Verdict, verdict};

/// The summary of all runs.
#[derive(Debug, Clone, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Summary {
    /// The verdict on all runs together.
    pub verdict: Verdict,
    /// The counters that stayed below what was required.
    pub shortfalls: Vec<Shortfall>,
    /// How often each kind of event happened, in total.
    pub coverage: Counters,
    /// The claims, and how often each was put to the test, in total.
    pub claims: Vec<Claim>,
    /// Every time that the leader was taken away.
    pub failovers: Vec<Failover>,
    /// How long killed stock brokers stayed in the routes.
    pub removal_times: Vec<Duration>,
    /// The runs.
    pub runs: Vec<FinishedRun>,
}

impl Summary {
    /// Summarizes these runs, which together must reach the `required` counts.
    pub fn new(runs: Vec<FinishedRun>, required: &[Required]) -> Summary {
        let judgements = || runs.iter().map(|run| &run.judgement);
        let mut coverage = Counters::total(judgements().map(|one| &one.coverage));
        coverage.add("runs", runs.len() as u64);
        let shortfalls = coverage.shortfalls(required);
        let violations: Vec<_> = judgements().flat_map(|one| one.violations.clone()).collect();
        let mut doubts: Vec<_> = judgements().flat_map(|one| one.doubts.clone()).collect();
        if runs.is_empty() {
            doubts.push(Violation::new("run", "there were no runs"));
        }
        Summary {
            verdict: verdict(&violations, &doubts, &shortfalls),
            shortfalls,
            claims: claims::total(judgements().flat_map(|one| &one.claims)),
            failovers: judgements().flat_map(|one| one.failovers.clone()).collect(),
            removal_times: judgements().flat_map(|one| one.removal_times.clone()).collect(),
            coverage,
            runs,
        }
    }

    /// The summary as text for a terminal.
    pub fn text(&self) -> String {
        let mut text = format!(
            "{:<15} {:>6} {:<9} {:>6} {:>7} {:>10} {:>8} {:>7}\n",
            "scenario", "seed", "verdict", "took", "faults", "operations", "unknown", "median"
        );
        for FinishedRun { name, seed, took, judgement, .. } in &self.runs {
            let (verdict, took) = (judgement.verdict.to_string(), took.as_secs());
            let [faults, operations, unknown, median, _] = figures(judgement);
            text += &format!("{name:<15} {seed:>6} {verdict:<9} {took:>4} s ");
            text += &format!("{faults:>7} {operations:>10} {unknown:>8} {median:>7}\n");
        }
        text += "\n";
        for (what, count) in &self.coverage.0 {
            text += &format!("{count:>9}  {what}\n");
        }
        text += "\nclaim  judged\n";
        for claim in &self.claims {
            text += &format!("{:>5}  {}\n", claim.number, line(claim));
        }
        text += &histogram(&self.failovers);
        text += &removal_times(&self.removal_times);
        for short in &self.shortfalls {
            text += &format!("{short}\n");
        }
        for run in &self.runs {
            let Judgement { violations, doubts, .. } = &run.judgement;
            let violations = violations.iter().map(|one| ("VIOLATION", one));
            let doubts = doubts.iter().map(|one| ("not enough is known", one));
            for (word, one) in violations.chain(doubts) {
                text += &format!("{word} in {} ({}): {}\n", run.name, one.check, one.text);
            }
            if run.judgement.verdict != Verdict::Pass {
                text += &format!("again:  {}\nreport: {}\n", run.command, run.report.display());
            }
        }
        text
    }
}

/// What tables show of a run: faults, operations, unknown outcomes, and the median and the longest failover.
pub(crate) fn figures(judgement: &Judgement) -> [String; 5] {
    let count = |what| judgement.coverage.get(what).to_string();
    let took = |percent| millis(quantile(&judgement.failovers, percent));
    [count("faults"), count("operations"), count("unknown outcomes"), took(50), took(100)]
}

/// The result for a claim, in one line.
pub fn line(claim: &Claim) -> String {
    let mut counts = claim.judged.iter().map(|(check, count)| format!("{check} {count}"));
    let judged = match &claim.not_made {
        Some(why) => format!("not judged: {why}"),
        None => format!("{} ({})", counts.join(", "), claim.of),
    };
    match claim.violations {
        0 => judged,
        count => format!("{judged}: {count} VIOLATIONS"),
    }
}

/// The time within which `percent` of the failovers were over; `None` when there are none.
pub fn quantile(failovers: &[Failover], percent: usize) -> Option<Duration> {
    at_most(failovers.iter().map(|one| one.took).collect(), percent)
}

/// A time in milliseconds, or a dash if there is none.
pub(crate) fn millis(took: Option<Duration>) -> String {
    took.map_or("–".to_owned(), |took| format!("{} ms", took.as_millis()))
}

/// Counts the failovers by duration, in buckets of `step_ms`. The last bucket also counts all that took longer.
pub(crate) fn by_time<const STEPS: usize>(failovers: &[Failover], step_ms: u128) -> [u32; STEPS] {
    let mut counts = [0; STEPS];
    for failover in failovers {
        let step = usize::try_from(failover.took.as_millis() / step_ms).unwrap_or(STEPS);
        counts[step.min(STEPS - 1)] += 1;
    }
    counts
}

/// How long killed stock brokers stayed in the routes, in one line; nothing if there were none.
pub fn removal_times(took: &[Duration]) -> String {
    if took.is_empty() {
        return String::new();
    }
    let [middle, longest] = [50, 100].map(|percent| millis(at_most(took.to_vec(), percent)));
    format!(
        "{} stock brokers were killed under a steady leader; their routes were gone after {middle} \
         (median), {longest} at most\n",
        took.len()
    )
}

/// A text histogram of the failover times.
fn histogram(failovers: &[Failover]) -> String {
    const STEP_MS: u128 = 250;
    const COLUMNS: usize = 13;
    const BAR: u32 = 50;
    if failovers.is_empty() {
        return String::new();
    }
    let [middle, most, longest] = [50, 99, 100].map(|percent| millis(quantile(failovers, percent)));
    let counts: [u32; COLUMNS] = by_time(failovers, STEP_MS);
    let highest = counts.iter().copied().max().unwrap_or(1).max(1);
    let mut text = format!(
        "\nthe leader was taken away {} times; until the next write went through: median {middle}, \
         99 % {most}, longest {longest}\n",
        failovers.len()
    );
    for (column, count) in counts.iter().enumerate() {
        let from = column as u128 * STEP_MS;
        let end = if column + 1 == COLUMNS { "+" } else { " " };
        let bar = "#".repeat((count * BAR).div_ceil(highest) as usize);
        text += &format!("{from:>6}{end} ms {count:>4} {bar}\n");
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::faults::kind::FaultKind;

    fn failover(millis: u64) -> Failover {
        let took = Duration::from_millis(millis);
        Failover { kind: FaultKind::KillLeader, at: Duration::ZERO, took }
    }

    fn came(verdict: Verdict, faults: u64) -> FinishedRun {
        let mut judgement = Judgement { verdict, ..Judgement::default() };
        judgement.coverage.add("faults", faults);
        match verdict {
            Verdict::Pass => {}
            Verdict::Unknown => judgement.doubts.push(Violation::new("run", "why")),
            Verdict::Violation => judgement.violations.push(Violation::new("order", "what")),
        }
        FinishedRun {
            name: "one".into(),
            seed: 7,
            command: "signpost chaos --seed 7".into(),
            report: "one.html".into(),
            took: Duration::ZERO,
            judgement,
        }
    }

    #[test]
    fn only_runs_that_all_pass_and_cover_enough_pass_together() {
        let required = [("faults", 10), ("runs", 2)];
        let verdict = |runs: Vec<FinishedRun>| Summary::new(runs, &required).verdict;
        let pass = || came(Verdict::Pass, 5);
        assert_eq!(verdict(vec![pass(), pass()]), Verdict::Pass);
        assert_eq!(verdict(vec![pass()]), Verdict::Unknown, "too little happened");
        assert_eq!(verdict(vec![pass(), came(Verdict::Unknown, 9)]), Verdict::Unknown);
        let both = vec![came(Verdict::Unknown, 1), came(Verdict::Violation, 5)];
        assert_eq!(verdict(both), Verdict::Violation, "it outweighs doubts and shortfalls");
        assert_eq!(Summary::new(vec![pass()], &[("never counted", 1)]).verdict, Verdict::Unknown);
        assert_eq!(Summary::new(Vec::new(), &[]).verdict, Verdict::Unknown);
        let text = Summary::new(vec![came(Verdict::Violation, 9)], &required).text();
        for said in
            ["too little: faults: 9", "runs: 1", "VIOLATION in one (order): what", "--seed 7"]
        {
            assert!(text.contains(said), "{text}");
        }
    }

    #[test]
    fn quantiles_are_of_what_was_counted() {
        let all: Vec<Failover> = (1..=200).map(failover).collect();
        let of = |percent| quantile(&all, percent).map(|took| took.as_millis());
        assert_eq!((of(50), of(99), of(100)), (Some(100), Some(198), Some(200)));
        assert_eq!(quantile(&[], 50), None);
        let text = histogram(&[failover(100), failover(300), failover(9_000)]);
        assert!(text.contains("3 times") && text.contains("3000+ ms    1"), "{text}");
    }
}
