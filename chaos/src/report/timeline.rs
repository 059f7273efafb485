//! The picture of a run. From the top: who led, which faults happened, when nothing went through, and how long each call
//! took. All share one time axis.

use std::time::Duration;

use itertools::Itertools as _;

use super::{escaped, grid_line, svg};
use crate::faults::kind::Lane;
use crate::history::{GONE, Operation, Outcome};
use crate::run::Run;

/// The picture's width, without the names on its left, and one row's height.
const WIDTH: f64 = 1000.0;
const LEFT: f64 = 110.0;
const ROW: f64 = 22.0;
const SPACE: f64 = 14.0;
/// The height of the latency chart, and the highest and the lowest latency that it shows.
const LATENCY: f64 = 170.0;
const LATENCY_MAX_MS: f64 = 3_000.0;
const LATENCY_MIN_MS: f64 = 0.3;
/// More dots than this show nothing more.
const DOTS_MAX: usize = 4_000;
/// A gap is a time of this length in which no call of a kind went through.
const GAP: Duration = Duration::from_millis(400);
/// A letter's width, on a bar.
const LETTER: f64 = 5.6;

/// A drawing that grows downwards.
struct Picture {
    svg: String,
    span: f64,
    y: f64,
}

impl Picture {
    fn x(&self, at: Duration) -> f64 {
        LEFT + at.as_secs_f64().min(self.span) / self.span * WIDTH
    }

    fn name(&mut self, name: &str) {
        let y = self.y + ROW - 8.0;
        self.svg += &format!("<text class=name x=0 y={y:.0}>{}</text>", escaped(name));
    }

    /// Draws a bar in the current row, with `title` as its tooltip.
    fn bar(&mut self, from: Duration, to: Duration, color: &str, title: &str) {
        let (x, end) = (self.x(from), self.x(to));
        let (y, width, height) = (self.y, (end - x).max(1.5), ROW - 4.0);
        self.svg += &format!(
            "<rect x={x:.1} y={y:.1} width={width:.1} height={height} rx=2 \
             fill=\"var({color})\"><title>{}</title></rect>",
            escaped(title)
        );
    }

    /// Draws a bar's label on the bar if it fits, else after the bar if there is room until `free`.
    fn label(&mut self, from: Duration, to: Duration, free: Duration, label: &str) {
        let room = label.chars().count() as f64 * LETTER + 6.0;
        let (x, end) = (self.x(from), self.x(to));
        let (class, x) = if room < end - x {
            ("on", x + 4.0)
        } else if room < self.x(free) - end {
            ("beside", end + 4.0)
        } else {
            return;
        };
        let (y, label) = (self.y + ROW - 9.0, escaped(label));
        self.svg += &format!("<text class={class} x={x:.1} y={y:.1}>{label}</text>");
    }

    /// Draws a vertical line through all rows, with a word at its lower end.
    fn mark(&mut self, at: Duration, word: &str) {
        let (x, y) = (self.x(at), self.y);
        self.svg += &format!(
            "<path d=\"M{x:.1} 0v{y:.0}\" stroke=\"var(--dim)\" stroke-dasharray=\"3 3\"/><text \
             x={:.1} y={:.0} text-anchor=end>{word}</text>",
            x - 4.0,
            y - 4.0
        );
    }
}

pub(super) fn draw(page: &mut String, run: &Run) {
    let span = run.ended.as_secs_f64().max(0.001);
    let mut picture = Picture { svg: String::new(), span, y: 0.0 };
    replicas(&mut picture, run);
    picture.y += SPACE;
    let faults_from = picture.y;
    faults(&mut picture, run);
    picture.y += SPACE;
    for (name, gaps) in [
        ("no write", gaps(run, |one| one.write().is_some())),
        ("no read", gaps(run, Operation::is_linearizable_read)),
    ] {
        picture.name(name);
        for (at, (from, to)) in gaps.iter().enumerate() {
            let label = format!("{} ms", (*to - *from).as_millis());
            picture.bar(*from, *to, "--unknown", &format!("nothing for {label}"));
            let free = gaps.get(at + 1).map_or(run.ended, |next| next.0);
            picture.label(*from, *to, free, &label);
        }
        picture.y += ROW;
    }
    picture.y += SPACE;
    latencies(&mut picture, run);
    bands(&mut picture, run, faults_from);
    picture.mark(run.struck.1, "faults end");
    axis(&mut picture);
    *page += &svg(LEFT + WIDTH + 10.0, picture.y, &picture.svg);
    *page += "<div class=legend>";
    for (color, name) in [
        ("--lead", "leads"),
        ("--follow", "follows"),
        ("--candidate", "stands for election, or learns"),
        ("--silent", "does not answer"),
        ("--fault", "fault"),
        ("--unknown", "nothing went through for 400 ms or more; a call of unknown outcome"),
        ("--ok", "a call that was answered"),
        ("--refused", "a call that surely did nothing"),
    ] {
        *page += &format!("<span><i style=\"background:var({color})\"></i>{name}</span>");
    }
    *page += "</div><p class=dim>Point at a bar to read what it was.</p>";
}

fn replicas(picture: &mut Picture, run: &Run) {
    let of_nodes = run.seen.role_changes.iter().into_group_map_by(|change| change.node);
    for (node, own) in of_nodes.into_iter().sorted_by_key(|(node, _)| *node) {
        picture.name(&format!("replica {node}"));
        for (at, change) in own.iter().enumerate().filter(|(_, change)| change.role != GONE) {
            let until = own.get(at + 1).map_or(run.ended, |next| next.at);
            let (color, label) = match change.role.as_str() {
                "leader" => ("--lead", format!("leads, term {}", change.term)),
                "follower" => ("--follow", String::new()),
                "silent" | "removed" => ("--silent", String::new()),
                _ => ("--candidate", String::new()),
            };
            let title = format!("replica {node}: {} in term {}", change.role, change.term);
            picture.bar(change.at, until, color, &title);
            picture.label(change.at, until, until, &label);
        }
        picture.y += ROW;
    }
}

fn faults(picture: &mut Picture, run: &Run) {
    for (lane, name, color) in [
        (Lane::Cluster, "faults", "--fault"),
        (Lane::Members, "members", "--members"),
        (Lane::Brokers, "brokers", "--brokers"),
        (Lane::Access, "access", "--candidate"),
    ] {
        let records = run.faults.iter().filter(|record| record.kind.lane() == lane).collect_vec();
        if records.is_empty() {
            continue;
        }
        picture.name(name);
        for (at, record) in records.iter().enumerate() {
            let until = record.ended.unwrap_or(run.ended);
            let failed = if record.failed { " (could not be made)" } else { "" };
            let nodes = record.nodes.iter().join(", ");
            let title = format!("{}{failed}: replicas {nodes} {}", record.kind, record.note);
            picture.bar(record.began, until, color, &title);
            let free = records.get(at + 1).map_or(run.ended, |next| next.began);
            picture.label(record.began, until, free, &record.kind.to_string());
        }
        picture.y += ROW;
    }
}

/// Draws the faults of the replicas again as faint bands, behind the rows that show their effects.
fn bands(picture: &mut Picture, run: &Run, from: f64) {
    let mut bands = String::new();
    for record in run.faults.iter().filter(|record| record.kind.lane() == Lane::Cluster) {
        let x = picture.x(record.began);
        let width = (picture.x(record.ended.unwrap_or(run.ended)) - x).max(1.0);
        let height = picture.y - from;
        bands += &format!(
            "<rect x={x:.1} y={from:.1} width={width:.1} height={height:.1} fill=\"var(--band)\"/>"
        );
    }
    picture.svg.insert_str(0, &bands);
}

fn latencies(picture: &mut Picture, run: &Run) {
    let top = picture.y;
    let height_of = |took: Duration| {
        let millis = (took.as_secs_f64() * 1_000.0).clamp(LATENCY_MIN_MS, LATENCY_MAX_MS);
        let share = (millis / LATENCY_MIN_MS).ln() / (LATENCY_MAX_MS / LATENCY_MIN_MS).ln();
        top + LATENCY * (1.0 - share)
    };
    picture.name("each call took");
    for millis in [1, 10, 100, 1_000] {
        let y = height_of(Duration::from_millis(millis));
        picture.svg += &grid_line(&format!("{millis} ms"), 8.0, LEFT, y, WIDTH);
    }
    let calls = run.evidence.operations.iter().filter(|one| !one.is_send()).collect_vec();
    let every = calls.len().div_ceil(DOTS_MAX).max(1);
    let unknown = calls.iter().filter(|one| matches!(one.outcome, Outcome::Unknown(_))).count();
    let every_unknown = unknown.div_ceil(DOTS_MAX).max(1);
    let mut unknown = 0;
    for (at, one) in calls.into_iter().enumerate() {
        let (color, radius, is_shown) = match one.outcome {
            Outcome::Answered(_) => ("--ok", 1.2, at % every == 0),
            Outcome::Refused(_) => ("--refused", 1.2, at % every == 0),
            Outcome::Unknown(_) => {
                unknown += 1;
                ("--unknown", 2.2, unknown % every_unknown == 0)
            }
        };
        if is_shown {
            let (x, y) = (picture.x(one.began), height_of(one.ended.saturating_sub(one.began)));
            picture.svg +=
                &format!("<circle cx={x:.1} cy={y:.1} r={radius} fill=\"var({color})\"/>");
        }
    }
    picture.y += LATENCY;
}

fn axis(picture: &mut Picture) {
    // These steps between ticks are easy to count by.
    let mut steps_s = [1, 2, 5, 10, 20, 30, 60, 120, 300, 600, 1_800].into_iter();
    let least_s = (picture.span / 12.0).ceil() as usize;
    let step_s = steps_s.find(|step| *step >= least_s).unwrap_or(least_s);
    for second in (0..=picture.span as u64).step_by(step_s) {
        let (x, y) = (picture.x(Duration::from_secs(second)), picture.y + 18.0);
        picture.svg += &format!("<text x={x:.0} y={y:.0} text-anchor=middle>{second} s</text>");
    }
    picture.y += 26.0;
}

/// Times in which calls of a kind were made, and none was answered.
pub(crate) fn gaps(run: &Run, is_of_kind: fn(&Operation) -> bool) -> Vec<(Duration, Duration)> {
    let (operations, struck) = (&run.evidence.operations, run.struck);
    let calls = operations.iter().filter(|one| is_of_kind(one) && one.ended >= struck.0);
    let answered = calls.clone().filter(|one| one.answer().is_some()).map(|one| one.ended);
    // An outage may begin before the first answer, or never end.
    let first = calls.clone().map(|one| one.began.max(struck.0)).min();
    let moments = answered.chain(first).chain(calls.map(|one| one.ended).max());
    let pairs = moments.sorted().tuple_windows::<(_, _)>();
    pairs.filter(|(from, to)| *to - *from >= GAP && *from < struck.1).collect()
}
