//! What benchmarks print: rounds, medians, ratios, goals.

use std::fs;

/// Prints the machine and its load, so that figures always come with that context. Keep the result until the run ends.
#[must_use]
pub fn machine() -> StolenTime {
    let cpuinfo = fs::read_to_string("/proc/cpuinfo").unwrap_or_default();
    let model =
        cpuinfo.lines().find_map(|line| line.strip_prefix("model name")?.split(": ").nth(1));
    let cores = std::thread::available_parallelism().map_or(0, usize::from);
    let kernel = fs::read_to_string("/proc/sys/kernel/osrelease").unwrap_or_default();
    let load = fs::read_to_string("/proc/loadavg").unwrap_or_default();
    let load = load.split(' ').next().unwrap_or_default();
    let (model, kernel) = (model.unwrap_or("unknown CPU"), kernel.trim());
    println!("machine: {cores} × {model}, Linux {kernel}, load before {load}");
    StolenTime(stolen_and_all_ticks())
}

/// Prints, when it is dropped, how much processor time the host of a virtual machine has given to others. Stolen time
/// slows a call more if it involves several processes, so it changes the ratios.
pub struct StolenTime(Option<(f64, f64)>);

impl Drop for StolenTime {
    fn drop(&mut self) {
        if let Some((before, now)) = self.0.zip(stolen_and_all_ticks()) {
            let percent = 100.0 * (now.0 - before.0) / (now.1 - before.1).max(1.0);
            figure("processor time that the host has stolen", format!("{percent:.1} %"));
        }
    }
}

fn stolen_and_all_ticks() -> Option<(f64, f64)> {
    let stat = fs::read_to_string("/proc/stat").ok()?;
    // proc_stat(5): `steal` is the eighth number, and the two after it are contained in earlier ones.
    let numbers = stat.lines().next()?.split_whitespace().skip(1).take(8);
    let ticks: Vec<f64> = numbers.filter_map(|ticks| ticks.parse().ok()).collect();
    Some((*ticks.get(7)?, ticks.iter().sum()))
}

pub fn title(text: &str) {
    println!("\n{text}");
}

/// The figures of each round, with one column for each *lane*: one of the variants that a benchmark compares.
#[derive(Debug, Default)]
pub struct Rounds {
    rows: Vec<Vec<f64>>,
}

impl Rounds {
    /// Prints the header of an empty table with these lanes.
    pub fn new(lanes: &[impl std::fmt::Display]) -> Self {
        let cells: Vec<String> = lanes.iter().map(|lane| format!("{lane:>26}")).collect();
        println!("  round {}", cells.join(""));
        Self::default()
    }

    /// Records and prints a round, which has one figure for each lane.
    pub fn add(&mut self, row: Vec<f64>) {
        println!("  {:>5} {}", self.rows.len() + 1, cells(&row));
        self.keep(row);
    }

    /// Records a round without printing it.
    pub fn keep(&mut self, row: Vec<f64>) {
        self.rows.push(row);
    }

    pub fn show_medians(&self) {
        let lanes = 0..self.rows.first().map_or(0, Vec::len);
        let medians: Vec<f64> = lanes.map(|lane| self.median(lane)).collect();
        println!(" median {}", cells(&medians));
    }

    pub fn median(&self, lane: usize) -> f64 {
        median(self.rows.iter().map(|row| row[lane]))
    }

    /// The median of the rounds' differences of two lanes.
    pub fn difference(&self, lane: usize, of: usize) -> f64 {
        median(self.rows.iter().map(|row| row[lane] - row[of]))
    }

    /// The median of the rounds' ratios of two lanes.
    pub fn ratio(&self, lane: usize, of: usize) -> f64 {
        median(self.rows.iter().map(|row| row[lane] / row[of]))
    }

    /// Prints the `ratio` of two lanes as a figure without a goal.
    pub fn show_ratio(&self, what: &str, lane: usize, of: usize) {
        figure(what, format!("{:.2}", self.ratio(lane, of)));
    }
}

fn cells(row: &[f64]) -> String {
    row.iter().map(|figure| format!("{:>26}", number(*figure))).collect()
}

/// Formats a figure. The larger it is, the fewer decimals it gets.
fn number(figure: f64) -> String {
    match figure.abs() {
        _ if figure.is_nan() => "-".to_owned(),
        1000.0.. => format!("{figure:.0}"),
        10.0.. => format!("{figure:.1}"),
        _ => format!("{figure:.3}"),
    }
}

/// A figure without a goal.
pub fn figure(what: &str, figure: impl std::fmt::Display) {
    println!("  {what}: {figure}");
}

pub fn at_least(what: &str, figure: f64, goal: f64) {
    judged(what, figure, "≥", goal, figure >= goal);
}

pub fn at_most(what: &str, figure: f64, goal: f64) {
    judged(what, figure, "≤", goal, figure <= goal);
}

fn judged(what: &str, figure: f64, sign: &str, goal: f64, met: bool) {
    let verdict = if met { "met" } else { "MISSED" };
    println!("  {what}: {} (goal {sign} {}: {verdict})", number(figure), number(goal));
}

pub fn median(values: impl IntoIterator<Item = f64>) -> f64 {
    percentile(values, 0.5)
}

/// The nearest-rank percentile for a `share` from 0 to 1. Without values it is NaN, which meets no goal.
pub fn percentile(values: impl IntoIterator<Item = f64>, share: f64) -> f64 {
    let mut values: Vec<f64> = values.into_iter().collect();
    values.sort_by(f64::total_cmp);
    let rank = (values.len() as f64 * share).ceil() as usize;
    values.get(rank.max(1) - 1).copied().unwrap_or(f64::NAN)
}
