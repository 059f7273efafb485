//! `import`: writes an export into a running cluster, by the calls that everybody else uses.

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};
use std::future::ready;

use futures_util::{StreamExt as _, stream};
use serde::Serialize;
use signpost_client::types::{MissingBroker, QueueData, TopicConfig, TopicSettings};
use signpost_client::{CallError, Client, ReadMode};
use signpost_remoting::perm::{READ, WRITE};

use super::export::{Document, FORMAT};
use super::{FileKind, Import};
use crate::failure::{FAILED, Failure, UNKNOWN, about};
use crate::output::{self, Format};
use crate::text;

/// The largest export that is read. One of 100,000 topics on four brokers has about 60 MiB.
const FILE_BYTES_MAX: u64 = 512 << 20;

/// This many writes are under way at a time.
const WRITES_AT_ONCE: usize = 16;

/// This many routes are read in one call. Their names fit into a query, however long they are.
const ROUTES_AT_ONCE: usize = 40;

#[derive(derive_more::Display)]
enum Change<'d> {
    #[display("key {key:?} of namespace {namespace:?}")]
    Kv { namespace: &'d str, key: &'d str, value: &'d str },
    #[display("topic {topic:?}")]
    Topic { topic: &'d str, brokers: &'d BTreeMap<String, TopicSettings> },
}

impl Change<'_> {
    /// Makes the change. Returns the brokers that do not have it yet.
    async fn make(&self, client: &Client) -> Result<Vec<MissingBroker>, CallError> {
        match *self {
            Self::Kv { namespace, key, value } => {
                client.put_kv(namespace, key, value, None).await.map(|_| Vec::new())
            }
            Self::Topic { topic, brokers } => {
                Ok(client.change_topic(topic, brokers.clone()).await?.value.missing_brokers)
            }
        }
    }
}

#[derive(Debug, Default, Serialize)]
#[serde(rename_all = "camelCase")]
struct Imported {
    kv_values: usize,
    topics: usize,
    /// By broker name: how many of the topics it does not have yet.
    missing_brokers: BTreeMap<String, usize>,
    /// By broker name: why it does not have the last of those topics.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    reasons: BTreeMap<String, String>,
}

impl Imported {
    fn lines(&self) -> String {
        let line = |(broker, topics): (&String, _)| {
            let reason = self.reasons[broker].replace(char::is_control, " ");
            format!("not yet on {}: topics {topics}: {reason}\n", broker.escape_debug())
        };
        let missing: String = self.missing_brokers.iter().map(line).collect();
        format!("imported: KV values {}, topics {}\n{missing}", self.kv_values, self.topics)
    }
}

pub(super) async fn run(options: &Import, format: Format) -> Result<(), Failure> {
    let document = text::read(&options.file, FILE_BYTES_MAX).and_then(|text| parse(&text));
    let document = document
        .map_err(|why| about(&options.file, FileKind::Export.explain(&options.file, why)))?;
    let client = options.target.client()?;
    check_brokers(&client, &document).await?;
    if !options.force {
        check_queues(&client, &document).await?;
    }

    let values = document.kv.0.iter().flat_map(|(namespace, values)| {
        values.0.iter().map(move |(key, value)| Change::Kv { namespace, key, value })
    });
    let topics = document.topics.0.iter();
    let topics = topics.map(|(topic, brokers)| Change::Topic { topic, brokers: &brokers.0 });
    let (client, goes_on) = (&client, Cell::new(true));
    let mut made = stream::iter(values.chain(topics))
        .take_while(|_| ready(goes_on.get()))
        .map(|change| async move { (change.make(client).await, change) })
        .buffer_unordered(WRITES_AT_ONCE);
    let (mut imported, mut unknown) = (Imported::default(), 0);
    while let Some((outcome, change)) = made.next().await {
        match (outcome, &change) {
            (Ok(_), Change::Kv { .. }) => imported.kv_values += 1,
            (Ok(missing), Change::Topic { .. }) => {
                imported.topics += 1;
                for MissingBroker { broker, reason } in missing {
                    // A broker that hangs slows all its topics down, so it is named at once.
                    if imported.reasons.insert(broker.clone(), reason.clone()).is_none() {
                        let why = format!("{change} is not yet on {broker}: {reason}");
                        output::complain(format!("signpost: {why}; the import continues"));
                    }
                    *imported.missing_brokers.entry(broker).or_default() += 1;
                }
            }
            (Err(error), _) => {
                output::complain(format!("{change}: {error}"));
                unknown += usize::from(!error.is_definite());
                // Other failures are not about this change, so those after it would fail, too.
                if !matches!(error.status(), Some(400 | 404 | 413 | 414)) {
                    goes_on.set(false);
                }
            }
        }
    }
    output::answer(format, &imported, || imported.lines())?;
    let (values, topics) = document.counts();
    let all = values + topics;
    let left = all - imported.kv_values - imported.topics;
    let code = if left == unknown { UNKNOWN } else { FAILED };
    let message =
        format!("{left} of {all} are not known to be imported; the import can be repeated");
    if left == 0 { Ok(()) } else { Err(Failure { code, message }) }
}

fn parse(text: &str) -> Result<Document, String> {
    let document: Document = serde_json::from_str(text).map_err(|error| {
        format!("it is no export of `signpost backup export`: {}", error.to_string().escape_debug())
    })?;
    match document.format {
        FORMAT => Ok(document),
        other => Err(format!("it has format {other}, and this release reads {FORMAT}")),
    }
}

/// Fails, before anything is written, if a broker in the file has no registered master. Brokers of another installation
/// often have other names, and without a master a topic's settings may not be known.
async fn check_brokers(client: &Client, document: &Document) -> Result<(), Failure> {
    let brokers = client.brokers(ReadMode::Linearizable).await?.value.brokers;
    let known: BTreeSet<_> = brokers.iter().filter(|it| it.id == 0).map(|it| &it.name).collect();
    let named: BTreeSet<&String> = document.topics.0.values().flat_map(|on| on.0.keys()).collect();
    let unknown: Vec<_> = named.difference(&known).collect();
    if unknown.is_empty() {
        return Ok(());
    }
    Err(Failure::failed(format!(
        "nothing is imported, because these brokers have no registered master: {unknown:?}. Start them, or change the file"
    )))
}

/// An export from before a topic has grown would take queues away, with the messages that wait in them. One that
/// was made during `wipeWritePerm`, or while a slave acted as master, would make topics read-only permanently.
async fn check_queues(client: &Client, document: &Document) -> Result<(), Failure> {
    let wanted = &document.topics.0;
    let mut existing = client.topics(ReadMode::Linearizable).await?.value.topics;
    // A name with a comma or a control character would spoil the whole query. No such topic can be imported.
    let spoils = |letter: char| letter == ',' || letter.is_control();
    existing.retain(|topic| wanted.contains_key(topic) && !topic.contains(spoils));
    let mut routes = BTreeMap::new();
    for topics in existing.chunks(ROUTES_AT_ONCE) {
        let some = client.routes(topics.iter().map(String::as_str), ReadMode::Linearizable);
        routes.extend(some.await?.value.routes);
    }
    let mut losses = Vec::new();
    for (topic, on) in wanted {
        for (broker, then) in &on.0 {
            let mut queues = routes.get(topic).into_iter().flatten().flat_map(|it| &it.queue_datas);
            let now = queues.find(|queues| queues.broker_name == *broker);
            losses.extend(loss(now, then).map(|loss| format!("{topic:?} on {broker:?}: {loss}")));
            let Some((now, perm)) = now.zip(then.perm) else { continue };
            let is_hidden =
                (now.perm | perm) & WRITE == 0 && !is_read_only(client, topic, broker).await?;
            let lost = (now.perm | if is_hidden { WRITE } else { 0 }) & !perm;
            for (bit, what) in [(READ, "readable"), (WRITE, "writable")] {
                if lost & bit != 0 {
                    losses.push(format!("{topic:?} on {broker:?}: no longer {what}"));
                }
            }
        }
    }
    let Some(losses) = text::short_list(losses) else { return Ok(()) };
    Err(Failure::failed(format!(
        "nothing is imported, because topics would lose a permission, or have queues that nobody \
         reads. Change the file, or add --force:{losses}"
    )))
}

/// Whether the topic's own settings seem to forbid writing: no drain, known `wipeWritePerm` or missing master explains
/// its read-only route.
async fn is_read_only(client: &Client, topic: &str, broker: &str) -> Result<bool, Failure> {
    let findings = match client.explain(topic, ReadMode::Linearizable).await {
        // The first release lacks this call. It has no drains either, so its route is trusted.
        Err(error) if error.status() == Some(404) => return Ok(true),
        answer => answer?.value.findings,
    };
    Ok(findings.iter().any(|it| it.cause == "read-only" && it.broker.as_deref() == Some(broker)))
}

/// Says how a change leaves queues without readers, if it does.
fn loss(now: Option<&QueueData>, then: &TopicSettings) -> Option<String> {
    let read = then.read_queue_nums?;
    let written_now = now.map_or(TopicConfig::default().write_queue_nums, |it| it.write_queue_nums);
    let written = then.write_queue_nums.unwrap_or(written_now);
    match now.map(|now| now.read_queue_nums) {
        Some(now) if read < now => Some(format!("{read} instead of {now} queues")),
        Some(_) if written <= written_now => None,
        _ => (read < written).then(|| format!("{read} queues to read, and {written} to write")),
    }
}

#[cfg(test)]
mod tests {
    use signpost_testkit::name_cluster::{FakeCluster, Scripted};

    use super::*;
    use crate::cli::fixtures::parse as parse_args;

    #[tokio::test]
    async fn a_write_that_may_have_been_made_is_no_sure_failure() {
        let (replica, file) =
            (FakeCluster::new(1), tempfile::NamedTempFile::new().expect("a file"));
        std::fs::write(&file, r#"{"format":1,"kv":{"n":{"a":"1"}}}"#).expect("written");
        let (namesrv, _) = replica.listen(None).await;
        let answer =
            |status, body: &str| Scripted { body: body.into(), ..Scripted::status(status) };
        let lost = answer(504, r#"{"status":504,"reason":"unknown"}"#);
        replica.script(0, [answer(200, r#"{"brokers":[]}"#), lost]);
        let line = format!("{} --force --namesrv {namesrv}", file.path().display());
        assert_eq!(run(&parse_args(&line), Format::Json).await.expect_err("lost").code, UNKNOWN);
    }

    #[tokio::test]
    async fn the_route_is_trusted_if_the_cluster_cannot_explain_it() {
        let replica = FakeCluster::new(1);
        replica.script(0, [Scripted::problem(404, ""), Scripted::problem(403, "")]);
        let client = replica.client(signpost_client::Options::default());
        assert!(is_read_only(&client, "t", "b").await.expect("the first release"));
        is_read_only(&client, "t", "b").await.expect_err("any other error stops the import");
    }

    #[test]
    fn slips_in_an_edited_file_are_refused_with_their_line() {
        assert_eq!(
            parse(r#"{"format":1,"kv":{"n":{"a":"1","b":"2"}}}"#).map(|it| it.counts()),
            Ok((2, 0))
        );
        for (text, said) in [
            (
                "{\"format\":1,\"kv\":{\"n\":{\"a\":\"1\",\n\"a\":\"2\"}}}",
                "`a` is given twice at line 2",
            ),
            (r#"{"format":1,"topic":{}}"#, "unknown field `topic`"),
            (r#"{"format":1,"topics":{"t":{"b":{"prem":6}}}}"#, "unknown field `prem`"),
            (r#"{"format":1,"kv":{"n":{"a":1}}}"#, "expected a string"),
            (r#"{"format":1,"kv":{"n":{"":"1"}}}"#, "a name is empty at line 1"),
            (r#"{"format":2}"#, "format 2"),
            ("{}", "missing field `format`"),
        ] {
            signpost_testkit::assert_contains(&parse(text).expect_err(text), &[said]);
        }
    }
}
