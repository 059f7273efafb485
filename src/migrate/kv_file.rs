//! `kvConfig.json`, in which a stock name server keeps its KV configuration:
//! `{"configTable":{"NAMESPACE":{"key":"value"}}}`. Source: RocketMQ 4.9.7 and 5.3.3 `KVConfigManager`, `MixAll`.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::path::Path;

use serde::Deserialize;
use signpost_client::types::PENDING_TOPICS;
use signpost_namesrv::routes::{KV_NAME_BYTES_MAX, KV_VALUE_BYTES_MAX, ORDER_TOPIC_CONFIG};

use super::{Namespaces, excerpt};
use crate::backup::FileKind;
use crate::failure::{Failure, about};
use crate::text;

/// The largest `kvConfig.json` that is read. A stock name server rewrites the whole file at each change.
const FILE_BYTES_MAX: u64 = 64 * 1024 * 1024;

/// Values by namespace and key.
pub(super) type KvConfig = BTreeMap<String, BTreeMap<String, String>>;

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Content {
    config_table: BTreeMap<String, Option<BTreeMap<String, Option<String>>>>,
}

pub(super) fn read(path: &Path) -> Result<KvConfig, Failure> {
    let config = text::read(path, FILE_BYTES_MAX).and_then(|text| parse(&text));
    let config = config.map_err(|why| FileKind::KvConfig.explain(path, why));
    let never_had = match path.exists() {
        true => "",
        false => "; a name server that never had a KV value has no such file",
    };
    config.map_err(|why| about(path, why + never_had))
}

/// The namespaces that the options name, and the only one that RocketMQ itself uses.
pub(super) fn namespaces(options: &Namespaces) -> Result<Vec<String>, Failure> {
    let mut named = BTreeSet::from([ORDER_TOPIC_CONFIG.to_owned()]);
    for namespace in &options.namespace {
        if let Some(why) = wrong_namespace(namespace) {
            return Err(Failure::usage(format!("--namespace {}: {why}", excerpt(namespace))));
        }
        named.insert(namespace.clone());
    }
    if let Some(file) = &options.namespaces_of {
        named.extend(read(file)?.into_keys().filter(|name| wrong_namespace(name).is_none()));
    }
    Ok(named.into_iter().collect())
}

fn parse(text: &str) -> Result<KvConfig, String> {
    const EXPECTED: &str = r#"expected {"configTable":{"NAMESPACE":{"key":"value"}}}"#;
    // 5.x writes the file in place, so a crash can leave it cut short.
    const CUT_SHORT: &str = "it is empty or cut short; the name server keeps the version before in \
                             kvConfig.json.bak";
    // serde would also take a list for the object.
    if text.trim_start().chars().next().is_some_and(|first| first != '{') {
        return Err(format!("it is no JSON object; {EXPECTED}"));
    }
    let content: Content = serde_json::from_str(text).map_err(|error| match error.is_eof() {
        true => CUT_SHORT.to_owned(),
        false => format!("{}; {EXPECTED}", excerpt(&error.to_string())),
    })?;
    // A stock name server treats a null value as a missing key.
    let namespace = |(name, values): (String, Option<BTreeMap<String, Option<String>>>)| {
        let values = values.into_iter().flatten();
        (name, values.filter_map(|(key, value)| Some((key, value?))).collect())
    };
    Ok(content.config_table.into_iter().map(namespace).collect())
}

/// Names the entries that Signpost would refuse.
pub(super) fn check(config: &KvConfig) -> Result<(), String> {
    let refused = config.iter().flat_map(|(namespace, values)| {
        values.iter().filter_map(move |(key, value)| {
            let too_large =
                (value.len() > KV_VALUE_BYTES_MAX).then_some("a value has 64 KiB at most");
            let why = wrong_namespace(namespace).or(wrong_name(key)).or(too_large)?;
            Some(format!("namespace \"{}\", key \"{}\": {why}", excerpt(namespace), excerpt(key)))
        })
    });
    let Some(refused) = text::short_list(refused) else { return Ok(()) };
    Err(format!("nothing was written. Take these out of a copy of the file:{refused}"))
}

fn wrong_name(name: &str) -> Option<&'static str> {
    let is_right =
        (1..=KV_NAME_BYTES_MAX).contains(&name.len()) && !name.contains(char::is_control);
    (!is_right).then_some("namespaces and keys have 1 to 255 bytes, and no control characters")
}

fn wrong_namespace(name: &str) -> Option<&'static str> {
    wrong_name(name).or((name == PENDING_TOPICS).then_some("this namespace is Signpost's own"))
}

/// The text of a file. It is all ASCII, because 4.9 reads it in the character set of its machine.
pub(super) fn write(config: &KvConfig) -> String {
    let json = serde_json::json!({ "configTable": config }).to_string();
    let mut text = String::with_capacity(json.len());
    for unit in json.encode_utf16() {
        match u8::try_from(unit) {
            Ok(byte) if byte.is_ascii() => text.push(char::from(byte)),
            // Writing into a string does not fail.
            _ => drop(write!(text, "\\u{unit:04x}")),
        }
    }
    text + "\n"
}

#[cfg(test)]
mod tests {
    use super::*;

    fn one(namespace: &str, key: &str, value: &str) -> KvConfig {
        [(namespace.to_owned(), [(key.to_owned(), value.to_owned())].into())].into()
    }

    #[test]
    fn nulls_are_no_values_and_emptied_namespaces_are_still_named() {
        let text =
            "\r\n{\"configTable\": {\"N\": {\"k\": \"a\\/b\", \"unset\": null}, \"E\": {}}}\n";
        let mut expected = one("N", "k", "a/b");
        expected.insert("E".to_owned(), BTreeMap::new());
        assert_eq!(parse(text), Ok(expected));
    }

    #[test]
    fn what_is_no_such_file_is_refused_with_its_cause() {
        for (text, cause) in [
            ("", "kvConfig.json.bak"),
            (r#"{"configTable":{"N":{"k":"#, "cut short"),
            ("listenPort=9876", "no JSON object"),
            (r#"[{"N":{"k":"v"}}]"#, "no JSON object"),
            (r#"{"topicConfigTable":{}}"#, "missing field `configTable`"),
            ("{\"configTable\":\n{\"N\":{\"k\":1.50}}}", "expected a string at line 2"),
            (r#"{"configTable":{}}{"configTable":{}}"#, "trailing characters"),
        ] {
            let said = parse(text).expect_err(text);
            assert!(said.contains(cause), "{text}: {said}");
        }
    }

    #[test]
    fn entries_that_signpost_would_refuse_are_named() {
        let (name, value) = ("n".repeat(KV_NAME_BYTES_MAX), "v".repeat(KV_VALUE_BYTES_MAX));
        assert_eq!(check(&one(&name, &name, &value)), Ok(()));
        for (config, cause) in [
            (one("", "k", "v"), "1 to 255 bytes"),
            (one("N", &format!("{name}n"), "v"), "1 to 255 bytes"),
            (one("N", "a\nb", "v"), "key \"a\\nb\""),
            (one("N", "k", &format!("{value}v")), "64 KiB"),
            (one(PENDING_TOPICS, "k", "v"), "Signpost's own"),
        ] {
            signpost_testkit::assert_contains(&check(&config).expect_err(cause), &[cause]);
        }
    }

    #[test]
    fn a_file_is_written_in_ascii_and_read_again() {
        let config = one("größe", "订单", "\"𝄞\"\n\\");
        let text = write(&config);
        assert!(text.is_ascii(), "{text}");
        assert_eq!(parse(&text), Ok(config));
    }
}
