//! What differs between name servers, and whether clients that move would notice it. Pure.
//!
//! Clients leave one side, the *source*, for the other, the *destination*. They may move when each server of the
//! destination has all that any server of the source has, with the same value.

use std::collections::BTreeSet;

use serde::Serialize;

use super::facts::Facts;
use super::shortened;

/// Whose name server it is.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, derive_more::Display)]
#[serde(rename_all = "camelCase")]
pub(super) enum Side {
    #[default]
    #[display("stock")]
    Stock,
    Signpost,
}

/// What is compared, in the order in which differences should be fixed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, derive_more::Display)]
#[serde(rename_all = "camelCase")]
#[display(rename_all = "lowercase")]
pub(super) enum Kind {
    Setting,
    #[display("KV")]
    Kv,
    Broker,
    Route,
}

/// How something differs, the worst first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, derive_more::Display)]
#[serde(rename_all = "camelCase")]
#[display(rename_all = "lowercase")]
pub(super) enum Finding {
    /// The source has it, and a server of the destination does not.
    Missing,
    /// The two sides have different values.
    Different,
    /// The destination has it as the source does, but some servers of the source lack it.
    #[display("incomplete: not on all servers that clients leave (harmless)")]
    Incomplete,
    /// Only the destination has it.
    #[display("extra: only where clients go (harmless)")]
    Extra,
}

impl Finding {
    /// Whether clients must not move until the difference is fixed.
    pub(super) fn blocks(self) -> bool {
        matches!(self, Self::Missing | Self::Different)
    }
}

/// What one name server has answered.
#[derive(Debug)]
pub(super) struct Answer<'a> {
    pub(super) server: &'a str,
    pub(super) side: Side,
    pub(super) facts: Facts,
}

/// One thing on which the name servers do not agree.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Difference {
    pub(super) kind: Kind,
    pub(super) name: String,
    pub(super) part: String,
    pub(super) finding: Finding,
    /// Whether the stock name servers disagree on it among themselves.
    pub(super) stock_disagrees: bool,
    pub(super) seen: Vec<Seen>,
}

/// The servers of one side that have the same value.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub(super) struct Seen {
    pub(super) side: Side,
    pub(super) servers: Vec<String>,
    /// `None` means that they do not have it.
    pub(super) value: Option<String>,
}

/// All differences between these answers. There are none unless both sides have answered.
pub(super) fn compare(kind: Kind, source: Side, answers: &[Answer]) -> Vec<Difference> {
    if answers.iter().all(|answer| answer.side == answers[0].side) {
        return Vec::new();
    }
    let keys: BTreeSet<_> = answers.iter().flat_map(|answer| answer.facts.keys()).collect();
    keys.into_iter().filter_map(|key| difference(kind, source, key, answers)).collect()
}

/// The worst difference between the routes of one topic.
pub(super) fn compare_route(source: Side, answers: &[Answer]) -> Option<Difference> {
    let mut differences = compare(Kind::Route, source, answers);
    let stock_disagrees = differences.iter().any(|difference| difference.stock_disagrees);
    // Producers that have moved would send to queues which the other consumers do not read.
    if answers.iter().any(|answer| answer.side == source && !answer.facts.is_empty()) {
        let extra = differences.iter_mut().filter(|one| one.finding == Finding::Extra);
        extra.for_each(|one| one.finding = Finding::Different);
    }
    let worst = differences.into_iter().min_by_key(|one| (one.finding, !one.stock_disagrees))?;
    Some(Difference { stock_disagrees, ..worst })
}

fn difference(
    kind: Kind,
    source: Side,
    key: &(String, String),
    answers: &[Answer],
) -> Option<Difference> {
    let values = |is_meant: &dyn Fn(Side) -> bool| -> BTreeSet<Option<&String>> {
        let meant = answers.iter().filter(|answer| is_meant(answer.side));
        meant.map(|answer| answer.facts.get(key)).collect()
    };
    let all = values(&|_| true);
    let finding = if all.len() == 1 {
        return None;
    } else if values(&|side| side == source).iter().all(Option::is_none) {
        Finding::Extra
    } else if values(&|side| side != source).contains(&None) {
        Finding::Missing
    } else if all.iter().flatten().count() > 1 {
        Finding::Different
    } else {
        Finding::Incomplete
    };
    let mut seen = Vec::new();
    for side in [Side::Stock, Side::Signpost] {
        for value in values(&|other| other == side) {
            let has_it = |answer: &&Answer| answer.side == side && answer.facts.get(key) == value;
            let servers = answers.iter().filter(has_it).map(|answer| answer.server.to_owned());
            let value = value.map(|value| shortened(value));
            seen.push(Seen { side, servers: servers.collect(), value });
        }
    }
    let stock_disagrees = seen.iter().filter(|seen| seen.side == Side::Stock).count() > 1;
    let (name, part) = (shortened(&key.0), shortened(&key.1));
    Some(Difference { kind, name, part, finding, stock_disagrees, seen })
}

#[cfg(test)]
pub(super) mod tests;
