//! Counts what passes through the broker, for operators and for Prometheus.
//! The names are RocketMQ 5's (`BrokerMetricsConstant`, `DefaultStoreMetricsConstant`).

use std::collections::HashMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Instant;

use bytes::Bytes;
use parking_lot::{Mutex, RwLock};
use prometheus_client::encoding::text;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::{ConstGauge, Gauge};
use prometheus_client::registry::Registry;
use signpost_remoting::body::stats::RecentThroughput;
use signpost_remoting::message::{RETRY_PREFIX, StoredMessage};
use smart_default::SmartDefault;

use crate::clock;
use crate::names;
use crate::refused::Refused;
use crate::service::Service;
use crate::statistics::{Counted, Rates, Statistics, Times, Unit};

/// Names and values that tell the series of a metric apart.
type Labels<const N: usize> = [(&'static str, String); N];

/// The size of the messages of one append. Prometheus gets the bytes of their bodies, as the first release defined that
/// metric. RocketMQ's tools get those of whole records.
#[derive(Debug, Clone, Copy)]
pub(crate) struct AppendSize {
    messages: usize,
    body_bytes: usize,
    record_bytes: usize,
}

impl AppendSize {
    pub(crate) fn of(messages: &[StoredMessage]) -> Self {
        Self {
            messages: messages.len(),
            body_bytes: messages.iter().map(|message| message.body.len()).sum(),
            record_bytes: messages.iter().map(StoredMessage::encoded_bytes).sum(),
        }
    }
}

/// Counts messages and their bytes by labels. A [`Family`] cannot list its series, so it cannot find the obsolete ones.
#[derive(Debug, Default)]
struct TrafficCounters<const N: usize>(RwLock<HashMap<Labels<N>, [Counter; 2]>>);

impl<const N: usize> TrafficCounters<N> {
    fn add(&self, labels: Labels<N>, messages: usize, bytes: usize) {
        let known = self.0.read().get(&labels).cloned();
        let counters = known.unwrap_or_else(|| self.0.write().entry(labels).or_default().clone());
        counters[0].inc_by(messages as u64);
        counters[1].inc_by(bytes as u64);
    }

    fn retain(&self, exists: impl Fn(&Labels<N>) -> bool) {
        // The write lock stops sends and pulls, so it is taken only if there is something to remove.
        if !self.0.read().keys().all(&exists) {
            self.0.write().retain(|labels, _| exists(labels));
        }
    }

    fn family(&self, unit: Unit) -> Family<Labels<N>, Counter> {
        let family = Family::<_, Counter>::default();
        for (labels, [messages, bytes]) in self.0.read().iter() {
            let counter = if unit == Unit::Bytes { bytes } else { messages };
            family.get_or_create(labels).inc_by(counter.get());
        }
        family
    }
}

#[derive(Debug, SmartDefault)]
pub(crate) struct Metrics {
    /// When the broker started, in ms since 1970.
    pub(crate) started_ms: i64,
    #[default(Instant::now())]
    started: Instant,
    pulls_without_messages: AtomicU64,
    rates: Mutex<Rates<4>>,
    /// How long messages took until they were stored.
    pub(crate) put_times: Times,
    /// How long reads for pulls took.
    pub(crate) get_times: Times,
    /// All messages that were stored, and all that consumers got.
    #[default(Counted::new(0))]
    pub(crate) broker_put: Counted,
    #[default(Counted::new(0))]
    pub(crate) broker_got: Counted,
    /// Messages that were stored, by topic.
    topics_put: Statistics,
    /// Messages that a group got, and that it sent back, by `topic@group`.
    groups_got: Statistics,
    groups_gave_back: Statistics,
    stored: TrafficCounters<2>,
    pulled: TrafficCounters<3>,
    dead_letters: TrafficCounters<1>,
}

impl Metrics {
    pub(crate) fn new(started_ms: i64) -> Self {
        Self { started_ms, ..Self::default() }
    }

    /// Messages for a topic have been stored.
    pub(crate) fn stored(&self, topic: &str, size: AppendSize) {
        let AppendSize { messages, body_bytes, record_bytes } = size;
        self.broker_put.add(messages, record_bytes);
        self.topics_put.add(topic, messages, record_bytes, || self.elapsed_ms());
        let is_system = names::is_forbidden(topic).to_string();
        self.stored.add(
            [("topic", topic.to_owned()), ("is_system", is_system)],
            messages,
            body_bytes,
        );
    }

    /// Messages of a topic have been handed to a group.
    pub(crate) fn pulled(&self, topic: &str, group: &str, records: &[Bytes]) {
        if records.is_empty() {
            self.pulls_without_messages.fetch_add(1, Ordering::Relaxed);
            return;
        }
        let labels = [
            ("topic", topic.to_owned()),
            ("consumer_group", group.to_owned()),
            ("is_retry", topic.starts_with(RETRY_PREFIX).to_string()),
        ];
        let bytes: usize = records.iter().map(Bytes::len).sum();
        self.broker_got.add(records.len(), bytes);
        let key = in_topic(topic, group);
        self.groups_got.add(&key, records.len(), bytes, || self.elapsed_ms());
        self.pulled.add(labels, records.len(), bytes);
    }

    /// A group has given a message of a topic back.
    pub(crate) fn gave_back(&self, topic: &str, group: &str) {
        self.groups_gave_back.add(&in_topic(topic, group), 1, 0, || self.elapsed_ms());
    }

    /// The traffic for RocketMQ's name of a statistic and its key (a topic, or `topic@group`). Returns `None` if
    /// the name or the key is unknown.
    pub(crate) fn passed(&self, name: &str, key: &str) -> Option<RecentThroughput> {
        use Unit::{Bytes, Messages};
        let now_ms = self.elapsed_ms();
        match name {
            "TOPIC_PUT_NUMS" => self.topics_put.passed(key, Messages, now_ms),
            "TOPIC_PUT_SIZE" => self.topics_put.passed(key, Bytes, now_ms),
            "GROUP_GET_NUMS" => self.groups_got.passed(key, Messages, now_ms),
            "GROUP_GET_SIZE" => self.groups_got.passed(key, Bytes, now_ms),
            "SNDBCK_PUT_NUMS" => self.groups_gave_back.passed(key, Messages, now_ms),
            "BROKER_PUT_NUMS" => Some(self.broker_put.passed(Messages, now_ms)),
            "BROKER_GET_NUMS" => Some(self.broker_got.passed(Messages, now_ms)),
            _ => None,
        }
    }

    /// Messages of a topic per second that a group has received, in the last minute.
    pub(crate) fn consumed_a_second(&self, topic: &str, group: &str) -> f64 {
        let passed = self.passed("GROUP_GET_NUMS", &in_topic(topic, group));
        passed.map_or(0.0, |passed| passed.stats_minute.tps)
    }

    /// Messages per second that were stored in a topic, in the last minute.
    pub(crate) fn stored_a_second(&self, topic: &str) -> f64 {
        self.passed("TOPIC_PUT_NUMS", topic).map_or(0.0, |passed| passed.stats_minute.tps)
    }

    /// Must be called every ten seconds, so that the time windows can drop older counts.
    pub(crate) fn note(&self) {
        let now_ms = self.elapsed_ms();
        self.rates.lock().note(self.counts(), now_ms);
        self.broker_put.note(now_ms);
        self.broker_got.note(now_ms);
        for statistics in [&self.topics_put, &self.groups_got, &self.groups_gave_back] {
            statistics.note(now_ms);
        }
    }

    /// Time since the start, in ms, whatever the wall clock does.
    fn elapsed_ms(&self) -> u64 {
        u64::try_from(self.started.elapsed().as_millis()).unwrap_or(u64::MAX)
    }

    /// A message has become a dead letter of a group.
    pub(crate) fn dead_letter(&self, group: &str) {
        self.dead_letters.add([("consumer_group", group.to_owned())], 1, 0);
    }

    /// The rates of [`Self::counts`] per second, in the last ten seconds, minute and ten minutes.
    pub(crate) fn rates(&self) -> [[f64; 3]; 4] {
        self.rates.lock().a_second(self.counts(), self.elapsed_ms())
    }

    /// Messages stored, messages delivered, pulls that found messages, and pulls that did not.
    fn counts(&self) -> [u64; 4] {
        let (put, got) = (self.broker_put.totals(), self.broker_got.totals());
        [put.messages, got.messages, got.times, self.pulls_without_messages.load(Ordering::Relaxed)]
    }
}

/// RocketMQ's key for the statistics of a group in a topic.
fn in_topic(topic: &str, group: &str) -> String {
    format!("{topic}@{group}")
}

/// Removes the counters of topics and groups that no longer exist.
pub(crate) fn remove_deleted(Service { metrics, topics, groups, .. }: &Service) {
    metrics.stored.retain(|[(_, topic), _]| topics.get(topic).is_some());
    metrics
        .pulled
        .retain(|[(_, topic), (_, group), _]| topics.get(topic).is_some() && groups.has(group));
    metrics.dead_letters.retain(|[(_, group)]| groups.has(group));
}

/// All metrics as text. Reads the ends of queues.
pub(crate) fn metrics_of(service: &Service) -> Result<String, Refused> {
    remove_deleted(service);
    let watermark = Family::<Labels<1>, Gauge>::default();
    for (processor, count) in [("pull", service.reads.taken()), ("held_pull", service.held.count())]
    {
        watermark.get_or_create(&[("processor", processor.to_owned())]).set(count as i64);
    }
    let lag = Family::<Labels<2>, Gauge>::default();
    for (topic, consumer_group, queues) in service.offsets.matching(|_, _| true) {
        let behind = queues.iter().map(|(queue_id, offset)| {
            Some((service.reader.bounds(&topic, *queue_id).ok()?.max_offset - offset).max(0))
        });
        let Some(behind) = behind.sum::<Option<i64>>() else { continue };
        lag.get_or_create(&[("topic", topic), ("consumer_group", consumer_group)]).set(behind);
    }
    let members = Family::<Labels<1>, Gauge>::default();
    let producers = {
        let clients = service.clients.lock();
        let (producers, consumers) = clients.counts();
        for (group, count) in consumers {
            members.get_or_create(&[("consumer_group", group.to_owned())]).set(count as i64);
        }
        producers
    };
    let (stats, groups) = (service.reader.stats(), service.groups.table().groups.len());
    let earliest = service.reader.earliest_store_time().ok().flatten();
    let oldest_ms = earliest.map_or(0, |earliest| (clock::wall_ms() - earliest).max(0));
    let has_room = !service.store.is_full();
    let permission = if has_room && service.may_store().is_ok() { 6 } else { 4 };

    let Service { config, metrics: Metrics { stored, pulled, dead_letters, .. }, .. } = service;
    let labels =
        [("cluster", &*config.cluster), ("node_type", "broker"), ("node_id", &config.name)];
    let labels = labels.into_iter().map(|(name, value)| (name.into(), value.to_owned().into()));
    let registry = &mut Registry::with_prefix_and_labels("rocketmq", labels);
    registry.register("messages_in", "Messages stored", stored.family(Unit::Messages));
    registry.register("throughput_in", "Body bytes stored", stored.family(Unit::Bytes));
    registry.register("messages_out", "Messages delivered", pulled.family(Unit::Messages));
    registry.register("throughput_out", "Record bytes delivered", pulled.family(Unit::Bytes));
    let help = "Messages that were moved to a group's dead-letter queue";
    registry.register("send_to_dlq_messages", help, dead_letters.family(Unit::Messages));
    let help = "Messages that a group has yet to consume";
    registry.register("consumer_lag_messages", help, lag);
    let help = "pull: reads that run or are queued; held_pull: pulls that wait for messages";
    registry.register("processor_watermark", help, watermark);
    registry.register("consumer_connections", "Members of a group", members);
    service.register_replication(registry);
    for (name, help, value) in [
        ("producer_connections", "Producers", producers as i64),
        ("broker_permission", "6: read and write; 4: read only", permission),
        (
            "broker_registered",
            "1 while a master, or a broker without a group, holds a lease",
            service.name_cluster.holds_lease().into(),
        ),
        ("topic_number", "Topics", service.topics.table().topics.len() as i64),
        ("consumer_group_number", "Consumer groups", groups as i64),
        ("storage_size", "Bytes of the commit log", (stats.log_end - stats.log_start) as i64),
        (
            "storage_flush_behind_bytes",
            "Bytes of the commit log that are not synced yet",
            stats.unsynced_bytes as i64,
        ),
        ("storage_refusing", "1 while the disk is too full for messages", i64::from(!has_room)),
        ("storage_message_reserve_time", "Age of the oldest message, in ms", oldest_ms),
        (
            "storage_unreadable_messages",
            "Messages skipped since the start because they cannot be read",
            stats.unreadable as i64,
        ),
    ] {
        registry.register(name, help, ConstGauge::new(value));
    }
    let mut text = String::new();
    text::encode(&mut text, registry).map_err(|error| Refused::system(error.to_string()))?;
    Ok(text)
}
