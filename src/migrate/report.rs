//! The verdict of a check, and what to do next. Pure.

use std::collections::BTreeMap;
use std::fmt;

use itertools::Itertools as _;
use serde::Serialize;

use super::compare::{Difference, Finding, Kind, Side};
use super::facts::SWITCHES;
use super::{excerpt, printable};
use crate::output::{Table, cell};

/// The most namespaces that the text names.
const NAMESPACES_SHOWN: usize = 10;

/// What the check found out about one name server.
#[derive(Debug, Clone, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct ServerState {
    pub(super) address: String,
    pub(super) side: Side,
    /// Why it could not be compared to the end.
    pub(super) problem: Option<String>,
    pub(super) brokers: usize,
    pub(super) topics: usize,
    pub(super) kv_values: usize,
    #[serde(skip)]
    pub(super) runs_controller: bool,
}

/// How many differences of one kind there are.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
struct KindCounts {
    blocking: usize,
    harmless: usize,
    /// The differences, blocking or harmless, on which the stock name servers disagree among themselves.
    among_stock: usize,
}

/// The result of a check.
#[derive(Debug, Default, Serialize)]
pub(super) struct Report {
    /// Whether clients may be moved.
    pub(super) ready: bool,
    /// The side that they leave.
    source: Side,
    servers: Vec<ServerState>,
    /// The KV namespaces that were compared.
    namespaces: Vec<String>,
    counts: BTreeMap<Kind, KindCounts>,
    /// The worst of each kind.
    differences: Vec<Difference>,
    pub(super) notes: Vec<String>,
    next: Vec<String>,
}

impl Report {
    /// Judges, and keeps `limit` differences of each kind.
    pub(super) fn new(
        source: Side,
        servers: Vec<ServerState>,
        namespaces: Vec<String>,
        mut differences: Vec<Difference>,
        limit: usize,
    ) -> Self {
        differences.sort_by(|a, b| {
            let rank = |one: &Difference| (one.kind, one.finding, !one.stock_disagrees);
            (rank(a), &a.name, &a.part).cmp(&(rank(b), &b.name, &b.part))
        });
        let mut report = Self { source, servers, namespaces, differences, ..Self::default() };
        (report.next, report.notes) = (report.obstacles(), report.remarks());
        let is_blocked = report.differences.iter().any(|one| one.finding.blocks());
        report.ready = report.next.is_empty() && !is_blocked;
        report.next.push(match report.ready {
            true => format!("Give the clients NAMESRV_ADDR='{}'.", report.list(|to| to != source)),
            false => "Run this check again.".to_owned(),
        });
        let kinds = [Kind::Setting, Kind::Kv, Kind::Broker, Kind::Route];
        report.counts = kinds.map(|kind| (kind, KindCounts::default())).into();
        report.differences.retain(|one| {
            let counts = report.counts.entry(one.kind).or_default();
            counts.blocking += usize::from(one.finding.blocks());
            counts.harmless += usize::from(!one.finding.blocks());
            counts.among_stock += usize::from(one.stock_disagrees);
            counts.blocking + counts.harmless <= limit
        });
        report
    }

    /// The servers of these sides, as stock programs take them.
    fn list(&self, is_meant: impl Fn(Side) -> bool) -> String {
        let meant = self.servers.iter().filter(|server| is_meant(server.side));
        meant.map(|server| &*server.address).join(";")
    }

    fn of(&self, side: Side) -> impl Iterator<Item = &ServerState> {
        self.servers.iter().filter(move |server| server.side == side)
    }

    fn blocking(&self, kind: Kind) -> impl Iterator<Item = &Difference> {
        self.differences.iter().filter(move |one| one.kind == kind && one.finding.blocks())
    }

    /// What must be done before clients are moved, in this order.
    fn obstacles(&self) -> Vec<String> {
        let mut steps = self.unanswered();
        let is_back = self.source == Side::Signpost;
        let (stock, all) = (self.list(|side| side == Side::Stock), self.list(|_| true));
        for setting in self.blocking(Kind::Setting) {
            let name = &setting.name;
            let option = SWITCHES.iter().find(|(of, _)| of == name).and_then(|(_, option)| *option);
            steps.push(match option {
                _ if is_back => format!("Set {name}=true on each stock name server."),
                Some(option) => format!("Restart the replicas one by one with {option}."),
                None => format!(
                    "Signpost has nothing like {name}: switch it off, if clients can do without."
                ),
            });
        }
        if self.blocking(Kind::Kv).next().is_some() {
            steps.push(match is_back {
                true => format!(
                    "Copy the KV configuration: `signpost migrate kv-back --to '{stock}'`, with the \
                     same namespaces."
                ),
                false => "Copy the KV configuration: `signpost migrate kv kvConfig.json`.".to_owned(),
            });
        }
        if self.blocking(Kind::Broker).next().is_some() {
            // Routes are left aside, because most of their differences follow from this.
            steps.push(format!(
                "Let each broker register with both sides, masters first: `mqadmin updateBrokerConfig -b \
                 HOST:PORT -k namesrvAddr -v '{all}'`, and wait three minutes. Or restart it with that."
            ));
        } else if self.blocking(Kind::Route).next().is_some() {
            steps.push(
                "Wait 30 s, in which all brokers register again. If routes still differ, repeat on both sides what was done on one only: \
                 `mqadmin deleteTopic`, `wipeWritePerm`, or `deleteKvConfig` for an order configuration. After an `addWritePerm`, restart \
                 that broker. If a topic was deleted on a single broker, do not delete it: stop that master and its slaves, then start them. \
                 End the drains that `signpost drain` lists. Stop Signpost's own brokers once their messages are consumed."
                    .to_owned(),
            );
        }
        let mut disputed = self.differences.iter().filter(|one| one.stock_disagrees);
        if disputed.any(|one| one.finding == Finding::Different) {
            steps.push(format!(
                "Where the stock name servers disagree, decide which is right, and tell them all: \
                 `mqadmin … -n '{stock}'`."
            ));
        }
        steps
    }

    /// Whether no replica has answered, or more than one has not. Clients would then depend on too few of them.
    fn lacks_replicas(&self) -> bool {
        let silent = self.of(Side::Signpost).filter(|server| server.problem.is_some()).count();
        silent > 1 || silent == self.of(Side::Signpost).count()
    }

    /// The steps that are needed before anything can be compared.
    fn unanswered(&self) -> Vec<String> {
        let failed = self.of(Side::Stock).filter(|server| server.problem.is_some());
        let advice = |ServerState { address, .. }: &ServerState| {
            format!(
                "Get an answer from {address} (--stock-tls, if it speaks TLS alone). If no client is to \
                 use it, leave it out."
            )
        };
        let mut steps: Vec<String> = failed.map(advice).collect();
        if self.lacks_replicas() {
            steps.push(
                "Get an answer from the replicas at their --remoting-advertise. If they refuse anonymous \
                 reads, give --signing-key-file or a certificate."
                    .to_owned(),
            );
        }
        if steps.is_empty() && self.of(self.source).all(|server| server.brokers == 0) {
            let source = self.list(|side| side == self.source);
            steps.push(format!("No broker is registered with {source}: check the addresses."));
        }
        steps
    }

    /// What does not keep clients from moving, but must be known.
    fn remarks(&self) -> Vec<String> {
        let mut notes = Vec::new();
        for server in &self.servers {
            let address = &server.address;
            if server.side == Side::Signpost && server.problem.is_some() && !self.lacks_replicas() {
                notes.push(format!(
                    "The replica {address} was not compared. The others have a quorum."
                ));
            }
            if server.runs_controller {
                notes.push(format!(
                    "{address} also runs the brokers' controller (enableControllerInNamesrv): do not \
                     stop it while brokers use that."
                ));
            }
        }
        notes
    }
}

impl fmt::Display for Difference {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (kind, name, part) = (self.kind, printable(&self.name), printable(&self.part));
        let comma = if part.is_empty() { "" } else { ", " };
        let among = if self.stock_disagrees { "; the stock name servers disagree" } else { "" };
        writeln!(f, "{kind} {name}{comma}{part}: {}{among}", self.finding)?;
        for seen in &self.seen {
            let who = match self.seen.iter().filter(|other| other.side == seen.side).count() {
                1 => seen.side.to_string(),
                _ => printable(&seen.servers.join(", ")),
            };
            let value = seen.value.as_deref().map_or("(none)".to_owned(), printable);
            writeln!(f, "    {who}: {value}")?;
        }
        Ok(())
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut servers = Table::new(["NAME SERVER", "SIDE", "BROKERS", "TOPICS", "KV", "PROBLEM"]);
        for server in &self.servers {
            let known = |count: usize| cell(server.problem.is_none().then_some(count));
            let [brokers, topics, kv] =
                [server.brokers, server.topics, server.kv_values].map(known);
            let problem = cell(server.problem.as_ref());
            servers.row([&server.address, &server.side, &brokers, &topics, &kv, &problem]);
        }
        writeln!(f, "{servers}")?;
        self.differences.iter().try_for_each(|difference| difference.fmt(f))?;
        let all: usize = self.counts.values().map(|counts| counts.blocking + counts.harmless).sum();
        if all > self.differences.len() {
            writeln!(f, "… and {} more (--limit)", all - self.differences.len())?;
        }
        if all > 0 {
            let mut table = Table::new(["DIFFERENCES", "BLOCKING", "HARMLESS", "AMONG STOCK"]);
            for (kind, KindCounts { blocking, harmless, among_stock }) in &self.counts {
                table.row([kind, blocking, harmless, among_stock]);
            }
            writeln!(f, "\n{table}")?;
        }
        let named = self.namespaces.iter().take(NAMESPACES_SHOWN).map(|n| excerpt(n)).join(", ");
        let more = if self.namespaces.len() > NAMESPACES_SHOWN { ", …" } else { "" };
        writeln!(
            f,
            "KV namespaces compared: {named}{more}. Name others by --namespace or --namespaces-of."
        )?;
        self.notes.iter().try_for_each(|note| writeln!(f, "{}", printable(note)))?;
        let may = if self.ready { "may" } else { "may NOT yet" };
        let direction = if self.source == Side::Stock { "to Signpost" } else { "back" };
        writeln!(f, "\nClients {may} be moved {direction}. Next:")?;
        let mut steps = self.next.iter().zip(1..);
        steps.try_for_each(|(step, number)| writeln!(f, "  {number}. {}", printable(step)))
    }
}

#[cfg(test)]
mod tests;
