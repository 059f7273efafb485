//! A message as it is shown. Pure.

use std::collections::BTreeMap;

use serde::Serialize;
use signpost_producer::decompress;
use signpost_remoting::message::{StoredMessage, properties};

use crate::text::printable;
use crate::units::utc_time;

/// The limit of a decompressed body. Brokers accept up to 4 MiB by default.
const BODY_BYTES_MAX: usize = 64 << 20;

/// The form for `-o json`.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct ShownMessage {
    topic: String,
    broker: String,
    queue_id: i32,
    pub(super) queue_offset: i64,
    /// The id by which the broker finds it.
    offset_message_id: String,
    born_timestamp_ms: i64,
    store_timestamp_ms: i64,
    reconsume_times: i32,
    flag: i32,
    properties: BTreeMap<String, String>,
    /// The decompressed body; null if it is not text.
    body: Option<String>,
    /// The body, if it is not text.
    #[serde(skip_serializing_if = "Option::is_none")]
    body_hex: Option<String>,
    /// Why the body is shown as it is stored.
    #[serde(skip_serializing_if = "Option::is_none")]
    body_problem: Option<String>,
}

impl ShownMessage {
    pub(super) fn of(message: &StoredMessage, broker: &str) -> Self {
        let plain = decompress(message.sys_flag, &message.body, BODY_BYTES_MAX);
        let body_problem = plain.as_ref().err().map(ToString::to_string);
        let bytes = plain.unwrap_or_else(|_| message.body.clone());
        let body = std::str::from_utf8(&bytes).ok().map(str::to_owned);
        let own = properties::iter(&message.properties);
        Self {
            topic: message.topic.clone(),
            broker: broker.to_owned(),
            queue_id: message.queue_id,
            queue_offset: message.queue_offset,
            offset_message_id: message.offset_id(),
            born_timestamp_ms: message.born_timestamp_ms,
            store_timestamp_ms: message.store_timestamp_ms,
            reconsume_times: message.reconsume_times,
            flag: message.flag,
            properties: own.map(|(name, value)| (name.to_owned(), value.to_owned())).collect(),
            body_hex: body.is_none().then(|| hex::encode(&bytes)),
            body,
            body_problem,
        }
    }

    /// One line: when it was stored, where it lies, its properties, its body. Nothing in it reaches the terminal as a
    /// control character.
    pub(super) fn for_people(&self) -> String {
        let stored = utc_time(self.store_timestamp_ms);
        let mut line = format!("{stored} {}:{} {} ", self.broker, self.queue_id, self.queue_offset);
        line.extend(self.properties.iter().map(|(name, value)| format!(" {name}={value}")));
        let body = self.body.as_ref().or(self.body_hex.as_ref()).map_or("", String::as_str);
        line.extend(self.body_problem.iter().map(|problem| format!("  ({problem})")));
        printable(&(line + "  " + body)) + "\n"
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::consume::tests::message;

    #[test]
    fn text_is_shown_as_text_and_never_commands_the_terminal() {
        const STORED: &str = "1970-01-01T00:00:00.002Z broker-a:2 7  ";
        let shown = ShownMessage::of(&message(7, "A", "hi\x1b[2J\n\u{202e}you"), "broker-a");
        assert_eq!(shown.for_people(), STORED.to_owned() + "TAGS=A  hi\\u{1b}[2J\\n\\u{202e}you\n");
        let json = serde_json::to_value(&shown).expect("JSON");
        assert_eq!((&json["queueOffset"], &json["properties"]["TAGS"]), (&7.into(), &"A".into()));
        assert_eq!(json["offsetMessageId"], "7F00000100002A9F00000000000002BC");
    }

    #[test]
    fn other_bodies_are_shown_in_hex_and_what_cannot_be_inflated_says_so() {
        let shown = ShownMessage::of(&message(7, "A", vec![0xff, 0]), "b");
        assert_eq!((shown.body.as_deref(), shown.body_hex.as_deref()), (None, Some("ff00")));
        let compressed = StoredMessage { sys_flag: 0x301, ..message(7, "A", "no zlib") };
        let shown = ShownMessage::of(&compressed, "b");
        assert!(shown.body_problem.is_some(), "{shown:?}");
        assert_eq!(shown.body.as_deref(), Some("no zlib"));
    }
}
