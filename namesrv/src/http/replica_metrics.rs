//! The metrics of a replica that are collected from the name service at each scrape.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeLabelSet, EncodeMetric};
use prometheus_client::metrics::TypedMetric;
use prometheus_client::metrics::counter::ConstCounter;
use prometheus_client::metrics::gauge::ConstGauge;
use signpost_raft::replica::LogCounters;

use crate::alarms::KINDS;
use crate::open_files::OpenFiles;
use crate::service::NameService;
use crate::tally::Tally;

/// Figures of the log and its disk.
#[derive(Debug, Clone, Copy)]
pub struct Storage {
    /// What the log has done since it was opened.
    pub log: LogCounters,
    /// Bytes in use on the disk.
    pub disk_bytes: u64,
}

#[derive(derive_more::Debug)]
#[debug("ReplicaMetrics")]
pub(super) struct ReplicaMetrics {
    pub(super) service: Arc<NameService>,
    /// Returns the storage's figures; None where there is no storage.
    pub(super) storage: Box<dyn Fn() -> Option<Storage> + Send + Sync>,
}

impl Collector for ReplicaMetrics {
    fn encode(&self, encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let mut out = MetricsWriter(encoder);
        self.cluster(&mut out)?;
        self.tables(&mut out)?;
        self.connections(&mut out)?;
        self.calls(&mut out)?;
        (self.storage)().map_or(Ok(()), |storage| stored(&mut out, &storage))
    }
}

impl ReplicaMetrics {
    /// The replica, its cluster and its alarms.
    fn cluster(&self, out: &mut MetricsWriter<'_>) -> fmt::Result {
        let status = self.service.status();
        let leads = status.leader == Some(status.node_id);
        out.gauges([
            ("node_id", "Number of this replica", status.node_id),
            ("raft_term", "Raft term", status.term),
            ("raft_leader", "Number of the leader; 0: none is known", status.leader.unwrap_or(0)),
            ("is_leader", "1 if this replica believes that it is the leader", leads.into()),
            ("members", "Replicas in the membership", status.members.len() as u64),
            ("fed", "Whether this replica has ever had data", status.initialized.into()),
            ("caught_up", "1 once this process caught up with a leader", status.caught_up.into()),
            ("removed", "1 if this replica was removed from its cluster", status.removed.into()),
            ("disk_ok", "1 if this replica's disk can be written", status.disk_ok.into()),
        ])?;
        let help = "1 while an alarm of this kind is raised on this replica";
        let stands = |kind| ConstGauge::new(i64::from(self.service.alarms.stands(kind)));
        out.family("alarm", help, KINDS.map(|kind| ([("kind", kind)], stands(kind))))?;
        let help = "Round-trip time to another replica; -1: it does not answer";
        let round_trips = self.service.log.round_trips().into_iter().map(|(peer, time)| {
            ([("peer", peer)], ConstGauge::new(time.map_or(-1.0, |time| time.as_secs_f64())))
        });
        out.family("peer_round_trip_seconds", help, round_trips)
    }

    /// The sizes of the tables, and the state of leases, reads and writes.
    fn tables(&self, out: &mut MetricsWriter<'_>) -> fmt::Result {
        let view = self.service.reads().view_unchecked();
        let freshness = self.service.rounds.freshness(view.applied);
        let quorum_age = freshness.quorum_age.map_or(-1.0, |age| age.as_secs_f64());
        let help = "Age of the latest read-index round applied here; -1: none yet";
        out.one("quorum_age_seconds", help, ConstGauge::new(quorum_age))?;
        let (tables, reads) = (&view.tables, self.service.reads());
        let (leases, brake_holds) = self.service.lessor.gauges();
        let registrations = tables.registrations().len() as u64;
        let groups = tables.groups().count() as u64;
        let proposals = self.service.proposals.in_flight.taken() as u64;
        let cached = reads.answer_cache_bytes() as u64;
        out.gauges([
            ("applied_index", "Log index that readers see here", view.applied),
            ("topics", "Topics in the tables", tables.topics_len() as u64),
            ("registrations", "Live registrations in the tables", registrations),
            ("fences", "Remembered identities of removed brokers", tables.fences_len() as u64),
            ("drains", "Broker names that are drained", tables.drains().count() as u64),
            ("groups", "Broker groups whose masters are elected here", groups),
            ("leases", "Leases kept here; only the leader renews them", leases as u64),
            ("brake_holds", "1 while the mass-expiry brake holds", brake_holds.into()),
            ("waiters", "Topics that reads are waiting for", reads.waiters() as u64),
            ("proposals_in_flight", "Writes in flight", proposals),
            ("answer_cache_bytes", "Bytes of encoded answers in the cache", cached),
        ])
    }

    fn connections(&self, out: &mut MetricsWriter<'_>) -> fmt::Result {
        let open = self.service.tally.connections.load(Ordering::Relaxed);
        let max = self.service.config.remoting.connections as u64;
        out.gauges([
            ("remoting_connections", "Open connections on 9876", open),
            ("remoting_connections_max", "Limit of open connections on 9876", max),
        ])?;
        let Some(OpenFiles { open, max }) = OpenFiles::now() else { return Ok(()) };
        out.gauges([
            ("open_files", "Open files of this process, connections included", open),
            ("open_files_max", "Limit of open files of this process", max),
        ])
    }

    /// What the name service has done since it started.
    fn calls(&self, out: &mut MetricsWriter<'_>) -> fmt::Result {
        let NameService { counters, lessor, access, controller, rounds, .. } = &*self.service;
        let lessor = &lessor.counters;
        let read = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
        let (confirmed, failed) = rounds.counts();
        let elected = "Masters that this replica has elected";
        let renewed_at_once = "Times that leases were extended after a period without quorum";
        out.counters([
            ("leases_renewed", "Leases renewed here", read(&lessor.renewed)),
            ("scans", "Scans for expired leases on this replica", read(&lessor.scans)),
            ("expiries_proposed", "Expiries proposed here", read(&lessor.proposed_expiries)),
            ("rounds_missed", renewed_at_once, read(&lessor.long_gaps)),
            ("registrations_begun", "Registrations that began", read(&counters.registered)),
            ("rounds_confirmed", "Calls that got a confirmed read-index round", confirmed),
            ("rounds_failed", "Calls whose read-index round was not confirmed", failed),
            ("masters_elected", elected, read(&controller.elections)),
            ("forwards", "Calls forwarded to a leader", read(&counters.forwards)),
            ("forwards_failed", "Forwarded calls without answer", read(&counters.forwards_failed)),
            ("forwarded", "Calls answered for other replicas", read(&counters.forwarded)),
            ("access_denied", "Calls refused by access control", read(&access.denied)),
            ("access_observed", "Calls that enforced mode would refuse", read(&access.observed)),
        ])?;
        let ended = [
            ("silent", read(&counters.expired_silent)),
            ("closed", read(&counters.expired_closed)),
            ("unregistered", read(&counters.unregistered)),
            ("superseded", read(&counters.superseded)),
        ];
        let ended = ended.map(|(cause, count)| ([("cause", cause)], ConstCounter::new(count)));
        out.family("registrations_ended", "Registrations that ended, by cause", ended)?;
        requests(out, &self.service.tally)
    }
}

/// Requests of RocketMQ's protocol.
fn requests(out: &mut MetricsWriter<'_>, tally: &Tally) -> fmt::Result {
    let help = "Requests on 9876 by their names and the codes of their answers";
    let counts = tally.counts().into_iter().map(|(request, code, count)| {
        ([("request", request.to_owned()), ("code", code)], ConstCounter::new(count))
    });
    out.family("remoting_requests", help, counts)?;
    let help = "Response time of requests on 9876 that could not be answered at once";
    let times = tally.times().map(|(request, times)| ([("request", request)], times));
    out.family("remoting_wait_seconds", help, times)
}

fn stored(out: &mut MetricsWriter<'_>, storage: &Storage) -> fmt::Result {
    let log = &storage.log;
    let purged = "Index up to which snapshots have replaced the log";
    out.gauges([
        ("log_last_index", "Index of the log's last entry", log.last_index),
        ("log_purged_index", purged, log.purged_index),
        ("disk_bytes", "Bytes in use on the disk", storage.disk_bytes),
    ])?;
    out.counters([
        ("log_appended_entries", "Entries appended to the log", log.appended_entries),
        ("log_appended_bytes", "Encoded bytes appended to the log", log.appended_bytes),
        ("log_syncs", "Syncs of the disk; entries per sync is the group commit size", log.syncs),
    ])
}

/// Writes one metric after another.
struct MetricsWriter<'e>(DescriptorEncoder<'e>);

impl MetricsWriter<'_> {
    fn one(&mut self, name: &str, help: &str, metric: impl EncodeMetric) -> fmt::Result {
        metric.encode(self.0.encode_descriptor(name, help, None, metric.metric_type())?)
    }

    /// Name, help and value of each.
    fn gauges<const N: usize>(&mut self, all: [(&str, &str, u64); N]) -> fmt::Result {
        all.iter().try_for_each(|&(name, help, value)| self.one(name, help, ConstGauge::new(value)))
    }

    /// Name, help and value of each.
    fn counters<const N: usize>(&mut self, all: [(&str, &str, u64); N]) -> fmt::Result {
        all.iter().try_for_each(|&(name, help, sum)| self.one(name, help, ConstCounter::new(sum)))
    }

    /// One metric for each set of labels.
    fn family<L: EncodeLabelSet, M: EncodeMetric + TypedMetric>(
        &mut self,
        name: &str,
        help: &str,
        all: impl IntoIterator<Item = (L, M)>,
    ) -> fmt::Result {
        let mut out = self.0.encode_descriptor(name, help, None, M::TYPE)?;
        all.into_iter().try_for_each(|(labels, metric)| metric.encode(out.encode_family(&labels)?))
    }
}
