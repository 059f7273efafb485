//! Attributes of topics, which RocketMQ 5 sets with UPDATE_AND_CREATE_TOPIC (17). The broker accepts only values that
//! describe what it does anyway; any other would be a setting without an effect.
//! Source: RocketMQ `TopicAttributes`, `AttributeParser`, `AttributeUtil`.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::PathBuf;

use serde::{Deserialize, Serialize};
use signpost_remoting::response;

use crate::not_served;
use crate::refused::Refused;
use crate::table_file::{Table, TableFile};

pub(crate) type Attributes = BTreeMap<String, String>;

/// The attributes of all topics that have any.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct AttributeTable {
    /// Grows with each change.
    version: i64,
    topic_attributes: BTreeMap<String, Attributes>,
}

impl Table for AttributeTable {
    type Version = i64;
    type Entry = Attributes;

    fn parts(&mut self) -> (&mut i64, &mut BTreeMap<String, Attributes>) {
        (&mut self.version, &mut self.topic_attributes)
    }
}

pub(crate) struct TopicAttributes(TableFile<AttributeTable>);

impl TopicAttributes {
    /// Reads the table; without a file it is empty.
    pub(crate) fn open(path: PathBuf) -> io::Result<Self> {
        TableFile::open(path, "table of topics' attributes", |_| false).map(Self)
    }

    /// Writes the table in one file; see [`TableFile::finish`].
    pub(crate) fn finish(&self) {
        self.0.finish();
    }

    pub(crate) fn of(&self, topic: &str) -> Attributes {
        self.0.look().topic_attributes.get(topic).cloned().unwrap_or_default()
    }

    pub(crate) async fn set(&self, topic: &str, attributes: Attributes) -> Result<(), Refused> {
        self.0.set(topic, Some(attributes).filter(|all| !all.is_empty())).await
    }

    /// Removes the attributes of all other topics.
    pub(crate) async fn retain(&self, is_kept: impl Fn(&str) -> bool) -> Result<(), Refused> {
        self.0.replace(|table| table.topic_attributes.retain(|topic, _| is_kept(topic))).await
    }
}

/// A topic's attributes after these changes, `+name=value` and `-name` separated by commas.
pub(crate) fn changed(
    before: &Attributes,
    is_new: bool,
    text: &str,
) -> Result<Attributes, Refused> {
    let refused = |text: String| Err(Refused::system(text));
    let mut after = before.clone();
    let mut names = BTreeSet::new();
    for change in text.split(',').filter(|change| !change.is_empty()) {
        let set = change.strip_prefix('+').and_then(|set| set.split_once('='));
        let (name, value) = match (set, change.strip_prefix('-')) {
            (Some((name, value)), _) => (name, Some(value)),
            (_, Some(name)) => (name, None),
            _ => return refused(format!("add/alter attribute format is wrong: {change:.64}")),
        };
        if !names.insert(name) {
            return refused(format!("alter duplication key. key: {name:.64}"));
        }
        // The values that this broker takes, and those that only RocketMQ's brokers take.
        let (served, missing): (&[&str], &[&str]) = match name {
            // RocketMQ 5 proxies check the type of each message against this attribute.
            "message.type" => (
                &["UNSPECIFIED", "NORMAL", "FIFO", "DELAY"],
                &["TRANSACTION", "MIXED", "PRIORITY", "LITE"],
            ),
            "cleanup.policy" => (&["DELETE"], &["COMPACTION"]),
            "queue.type" => (&["SimpleCQ"], &["BatchCQ"]),
            // All topics share one log, and its retention.
            "reserve.time" | "lite.topic.expiration" => (&["-1"], &[]),
            _ => return refused(format!("unsupported key: {name:.64}")),
        };
        let is_fixed = !is_new && matches!(name, "cleanup.policy" | "queue.type");
        if is_fixed && before.get(name).map(String::as_str) != value {
            return refused(format!("attempt to update an unchangeable attribute. key: {name}"));
        }
        match value {
            Some(value) if served.contains(&value) => {
                after.insert(name.to_owned(), value.to_owned());
            }
            Some(value) => return Err(wrong_value(name, value, served, missing)),
            None if is_new => {
                let text = "only add attribute is supported while creating topic. key: ";
                return refused(format!("{text}{name}"));
            }
            None if after.remove(name).is_none() => {
                return refused(format!("attempt to delete a nonexistent key: {name}"));
            }
            None => {}
        }
    }
    Ok(after)
}

fn wrong_value(name: &str, value: &str, served: &[&str], missing: &[&str]) -> Refused {
    let rocketmq_has_it = missing.contains(&value) || missing.is_empty();
    if rocketmq_has_it && value == "TRANSACTION" {
        return not_served::TRANSACTIONS.refused(response::INVALID_PARAMETER);
    }
    let served = served.join(", ");
    let text = match rocketmq_has_it {
        true => {
            format!("Signpost's own broker does not have {name}={value:.64}: it takes {served}")
        }
        false => format!("{name} must be one of {served}, got {value:.64}"),
    };
    Refused::new(response::INVALID_PARAMETER, text)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn attributes(pairs: &[(&str, &str)]) -> Attributes {
        pairs.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect()
    }

    #[test]
    fn attributes_are_set_changed_and_taken_away() {
        let none = Attributes::new();
        assert_eq!(changed(&none, true, ""), Ok(none.clone()));
        let made = changed(&none, true, "+message.type=FIFO,+cleanup.policy=DELETE").unwrap();
        assert_eq!(made, attributes(&[("cleanup.policy", "DELETE"), ("message.type", "FIFO")]));
        let later = changed(&made, false, "+message.type=DELAY,+cleanup.policy=DELETE").unwrap();
        assert_eq!(later["message.type"], "DELAY");
        assert_eq!(changed(&later, false, "").unwrap(), later, "what is not named stays");
        let less = changed(&later, false, "-message.type").unwrap();
        assert_eq!(less, attributes(&[("cleanup.policy", "DELETE")]));
    }

    #[test]
    fn what_would_have_no_effect_is_refused_by_name() {
        let before = attributes(&[("cleanup.policy", "DELETE")]);
        for (is_new, text, reason) in [
            (true, "+colour=red", "unsupported key: colour"),
            (true, "+message.type=Fifo", "message.type must be one of UNSPECIFIED, NORMAL"),
            (true, "+message.type=TRANSACTION", "does not have transactions"),
            (true, "+message.type=MIXED", "does not have message.type=MIXED"),
            (true, "+message.type=LITE", "does not have message.type=LITE"),
            (true, "+lite.topic.expiration=60", "does not have lite.topic.expiration=60"),
            (true, "+cleanup.policy=COMPACTION", "does not have cleanup.policy=COMPACTION"),
            (true, "+queue.type=BatchCQ", "does not have queue.type=BatchCQ"),
            (true, "+reserve.time=60", "does not have reserve.time=60"),
            (true, "message.type=FIFO", "format is wrong"),
            (true, "+message.type", "format is wrong"),
            (true, "+message.type=FIFO,+message.type=DELAY", "duplication"),
            (true, "-message.type", "only add attribute"),
            (false, "-message.type", "nonexistent key: message.type"),
            (false, "-cleanup.policy", "unchangeable"),
            (false, "+queue.type=SimpleCQ", "unchangeable"),
        ] {
            let refused = changed(&before, is_new, text).unwrap_err();
            assert!(refused.remark.contains(reason), "{text}: {}", refused.remark);
        }
    }
}
