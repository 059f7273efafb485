//! How long failovers took, and how much memory the replicas had.

use std::collections::BTreeMap;
use std::time::Duration;

use super::{grid_line, svg};
use crate::coverage::Failover;
use crate::resources::Growth;
use crate::run::Run;
use crate::summary::{by_time, millis, quantile};

/// Both charts' width, and their bars' or lines' height.
const WIDTH: f64 = 1_100.0;
const HEIGHT: f64 = 110.0;
/// The histogram's columns, the last one for all that took longer.
const STEP_MS: u128 = 100;
const COLUMNS: usize = 25;
/// A shorter run says nothing of memory.
const MEMORY_MIN: Duration = Duration::from_secs(100);

/// Draws a histogram of the failover times.
pub(super) fn failovers(page: &mut String, failovers: &[Failover]) {
    if failovers.is_empty() {
        return;
    }
    let counts: [u32; COLUMNS] = by_time(failovers, STEP_MS);
    let most = f64::from(counts.iter().copied().max().unwrap_or(1).max(1));
    let [middle, high, longest] = [50, 99, 100].map(|percent| millis(quantile(failovers, percent)));
    let (times, mut bars) = (failovers.len(), String::new());
    *page += &format!(
        "<h2>Failovers</h2><p>The leader was taken away {times} times. Until the first write that began \
         after it went through: median {middle}, 99 % {high}, longest {longest}.</p>"
    );
    let step = WIDTH / COLUMNS as f64;
    for (column, count) in counts.iter().enumerate() {
        let (x, height) = (column as f64 * step, f64::from(*count) / most * HEIGHT);
        let (y, middle) = (HEIGHT + 18.0 - height, x + step / 2.0);
        let from = column as u128 * STEP_MS;
        let more = if column + 1 == COLUMNS { "+" } else { "" };
        let place = format!("x={:.1} y={y:.1} width={:.1} height={height:.1}", x + 1.0, step - 3.0);
        bars += &format!("<rect {place} rx=2 fill=\"var(--ok)\"/>");
        bars += &format!("<text x={x:.0} y={:.0}>{from}{more}</text>", HEIGHT + 34.0);
        if *count > 0 {
            let place = format!("x={middle:.0} y={:.0}", y - 4.0);
            bars += &format!("<text class=name {place} text-anchor=middle>{count}</text>");
        }
    }
    *page += &svg(WIDTH, HEIGHT + 40.0, &bars);
}

/// Draws the memory of each process, from its first sample to its last.
pub(super) fn memory(page: &mut String, run: &Run, growth: Option<&Growth>) {
    if run.struck.1.saturating_sub(run.struck.0) < MEMORY_MIN || run.used.is_empty() {
        return;
    }
    let most = run.used.iter().map(|one| one.resident_bytes).max().unwrap_or(1).max(1);
    let span = run.struck.1.as_secs_f64().max(0.001);
    let point = |at: Duration, bytes: u64| {
        let x = at.as_secs_f64() / span * (WIDTH - 80.0) + 70.0;
        (x, 10.0 + HEIGHT * (1.0 - bytes as f64 / most as f64))
    };
    let mut lines = String::new();
    for bytes in [0, 1, 2].map(|halves| most / 2 * halves) {
        let (_, y) = point(Duration::ZERO, bytes);
        lines += &grid_line(&format!("{} MiB", bytes >> 20), 10.0, 70.0, y, WIDTH - 80.0);
    }
    let processes: BTreeMap<_, _> = run.used.iter().map(|one| (one.pid, one.node)).collect();
    let colors = ["--ok", "--lead", "--members", "--brokers", "--unknown"];
    for (pid, node) in processes {
        let own = run.used.iter().filter(|one| one.pid == pid);
        let points = own.map(|one| point(one.at, one.resident_bytes));
        let line: String = points.map(|(x, y)| format!("{x:.1},{y:.1} ")).collect();
        let color = colors[node as usize % colors.len()];
        lines += &format!(
            "<polyline points=\"{line}\" fill=none stroke=\"var({color})\" \
             stroke-width=2><title>replica {node}, process {pid}</title></polyline>"
        );
    }
    *page += &format!("<h2>Memory of the replicas</h2>{}", svg(WIDTH, HEIGHT + 30.0, &lines));
    if let Some(growth @ Growth { node, judged_s, mebibytes_per_minute, .. }) = growth {
        let (early, late) = (growth.resident_bytes.0 >> 20, growth.resident_bytes.1 >> 20);
        let (opened, open) = growth.descriptors;
        *page += &format!(
            "<p>Replica {node} gained most: from {early} to {late} MiB over {judged_s:.0} s \
             ({mebibytes_per_minute:+.2} MiB a minute), and from {opened} to {open} descriptors.</p>"
        );
    }
}
