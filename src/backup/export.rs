//! `export`: KV configuration and topics as JSON that people can edit.

use std::collections::BTreeMap;
use std::fmt;
use std::io::{BufWriter, Write as _};

use serde::de::{Error as _, MapAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::json;
use signpost_client::types::TopicSettings;
use signpost_namesrv::routes::RouteTables;

use super::Export;
use super::file::{self, FileKind, NewFile};
use crate::failure::{Failure, about};
use crate::output::{self, Format};

/// The format that this release writes and reads.
pub(super) const FORMAT: u32 = 1;

/// The content of an export.
#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Document {
    pub(super) format: u32,
    /// Values by namespace and key.
    #[serde(default)]
    pub(super) kv: ByName<ByName<String>>,
    /// Queues by topic and broker name.
    #[serde(default)]
    pub(super) topics: ByName<ByName<TopicSettings>>,
}

/// A JSON object that refuses duplicate names. A plain map would silently drop one of the two entries.
#[derive(Debug, Default, Serialize)]
pub(super) struct ByName<T>(pub(super) BTreeMap<String, T>);

impl<'de, T: Deserialize<'de>> Deserialize<'de> for ByName<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_map(Self(BTreeMap::new()))
    }
}

impl<'de, T: Deserialize<'de>> Visitor<'de> for ByName<T> {
    type Value = ByName<T>;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(mut self, mut object: A) -> Result<ByName<T>, A::Error> {
        while let Some(name) = object.next_key::<String>()? {
            if name.is_empty() {
                return Err(A::Error::custom("a name is empty"));
            }
            if self.0.contains_key(&name) {
                return Err(A::Error::custom(format!("`{name}` is given twice")));
            }
            self.0.insert(name, object.next_value()?);
        }
        Ok(self)
    }
}

impl Document {
    /// What users have written into these tables.
    fn of(tables: &RouteTables) -> Self {
        let mut kv = BTreeMap::<String, ByName<String>>::new();
        for (namespace, key, value) in tables.users_kv() {
            kv.entry(namespace.to_owned()).or_default().0.insert(key.to_owned(), value.to_owned());
        }
        let of_users = tables.topics().filter(|(topic, _)| !tables.is_system_topic(topic));
        let topics = of_users.map(|(topic, row)| {
            let brokers = row.queues.iter().map(|(broker, row)| {
                let settings = TopicSettings {
                    read_queue_nums: Some(row.queues.read_queues),
                    write_queue_nums: Some(row.queues.write_queues),
                    perm: Some(row.queues.perm),
                    topic_sys_flag: Some(row.queues.sys_flag),
                    order: Some(row.queues.order),
                };
                (broker.to_string(), settings)
            });
            (topic.to_string(), ByName(brokers.collect()))
        });
        Self { format: FORMAT, kv: ByName(kv), topics: ByName(topics.collect()) }
    }

    /// How many KV values and topics it has.
    pub(super) fn counts(&self) -> (usize, usize) {
        (self.kv.0.values().map(|values| values.0.len()).sum(), self.topics.0.len())
    }
}

pub(super) async fn run(options: &Export, format: Format) -> Result<(), Failure> {
    if FileKind::of(&options.out.file) == Some(FileKind::Backup) {
        let why = "it is a backup, and an export never replaces one: choose another name";
        return Err(about(&options.out.file, why));
    }
    let mut out = NewFile::begin(&options.out)?;
    let backup = match &options.from_backup {
        Some(path) => file::read(path)?,
        None => {
            // This file is never finished, so it is removed.
            let mut scratch = NewFile::begin(&options.out)?;
            file::download(&options.target, options.freshness, &mut scratch).await?
        }
    };
    let document = Document::of(&backup.tables);
    let mut writer = BufWriter::new(&mut out);
    serde_json::to_writer_pretty(&mut writer, &document).map_err(Failure::failed)?;
    writer.write_all(b"\n")?;
    writer.flush()?;
    drop(writer);
    out.finish()?;
    let ((values, topics), index) = (document.counts(), backup.header.origin.index);
    let written = json!({ "index": index, "kvValues": values, "topics": topics });
    Ok(output::answer(format, &written, || {
        let file = options.out.file.display();
        format!("{file} is saved, at index {index}: KV values {values}, topics {topics}\n")
    })?)
}
