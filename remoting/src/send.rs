//! Headers of a send: code 10 with long field names, 310 and 320 with one-letter ones, and the
//! response that all share (RocketMQ `SendMessageRequestHeader`, `…V2`, `SendMessageResponseHeader`).

use crate::fields::{Field, HeaderError, headers, read};
use crate::message::properties;
use crate::{ExtFields, request};

/// The start of the remark that refuses a send to an unknown queue. RocketMQ 4 has no specific response code for that.
pub const UNKNOWN_QUEUE: &str = "request queueId";
/// The end of the remark with which the embedded broker refuses to create a topic because it has too many.
pub const TOPIC_LIMIT: &str = "topics, the limit";

/// Declares [`SendHeader`]. Each field has its long name, its one-letter name, and the function that reads it.
macro_rules! send_header {
    ($($(#[$doc:meta])* $field:ident: $kind:ty = $long:literal | $short:literal, $read:ident;)+) => {
        /// The header of a send, whose fields have long or one-letter names.
        #[derive(Debug, Clone, Default, PartialEq, Eq)]
        #[allow(missing_docs, reason = "many fields say all by their names")]
        pub struct SendHeader {
            $($(#[$doc])* pub $field: $kind,)+
        }

        impl SendHeader {
            /// Reads the header of a request with this code: long names for 10, one-letter names for 310 and 320.
            ///
            /// # Errors
            /// The first field that is missing or malformed.
            pub fn decode(code: i32, ext: &ExtFields) -> Result<Self, HeaderError> {
                let is_long = code == request::SEND_MESSAGE;
                Ok(Self { $($field: $read(ext, if is_long { $long } else { $short })?,)+ })
            }

            /// Writes the header of a request with this code.
            pub fn encode(&self, code: i32) -> ExtFields {
                let (is_long, mut ext) = (code == request::SEND_MESSAGE, ExtFields::new());
                $(self.$field.write(&mut ext, if is_long { $long } else { $short });)+
                ext
            }
        }
    };
}

send_header! {
    producer_group: String = "producerGroup" | "a", read;
    topic: String = "topic" | "b", read;
    /// Topic whose configuration is copied if the topic is new, `TBW102`.
    default_topic: String = "defaultTopic" | "c", text_or_empty;
    /// Queues that the producer wishes a new topic to have.
    default_topic_queue_nums: i32 = "defaultTopicQueueNums" | "d", read;
    /// Queue in which the message is to be stored. Negative: the broker chooses.
    queue_id: i32 = "queueId" | "e", read;
    /// See [`crate::message::sys_flag`].
    sys_flag: i32 = "sysFlag" | "f", read;
    /// When the producer made the message, in ms since 1970.
    born_timestamp_ms: i64 = "bornTimestamp" | "g", read;
    /// The application's own flag.
    flag: i32 = "flag" | "h", read;
    /// Properties as text, see [`crate::message::properties`].
    properties: String = "properties" | "i", text_or_empty;
    /// How often consumers have failed to process it.
    reconsume_times: i32 = "reconsumeTimes" | "j", number_or_zero;
    /// Whether the producer belongs to a unit.
    unit_mode: bool = "unitMode" | "k", read;
    /// The maximum number of retries, only for retry topics.
    max_reconsume_times: Option<i32> = "maxReconsumeTimes" | "l", number_if_given;
    batch: bool = "batch" | "m", true_or_one;
    /// From 4.9.5 on: name of the broker that is meant.
    broker_name: Option<String> = "bname" | "n", read;
}

fn text_or_empty(ext: &ExtFields, name: &'static str) -> Result<String, HeaderError> {
    Ok(ext.get(name).unwrap_or_default().to_owned())
}

/// C++ clients up to 2.2.0, and the Python client on top of them, write `1`. Read as false, their batch would be stored
/// as one garbled message.
fn true_or_one(ext: &ExtFields, name: &'static str) -> Result<bool, HeaderError> {
    Ok(ext.get(name) == Some("1") || read(ext, name)?)
}

/// Reads a number that may be missing or empty, but not malformed.
fn number_if_given(ext: &ExtFields, name: &'static str) -> Result<Option<i32>, HeaderError> {
    let text = ext.get(name).filter(|text| !text.is_empty());
    text.map(|text| i32::parse(Some(text), name)).transpose()
}

fn number_or_zero(ext: &ExtFields, name: &'static str) -> Result<i32, HeaderError> {
    number_if_given(ext, name).map(Option::unwrap_or_default)
}

headers! {
    /// The header of a send's response. Clients need queue id and offset with each code that means "stored" (0, 10 to 12).
    SendResponse {
        /// Offset message ids, with commas between those of a batch; see [`crate::message::id`].
        message_id: String = "msgId" or_default,
        /// Queue in which the message is stored.
        queue_id: i32 = "queueId",
        /// Offset in the queue; for a batch that of its first message.
        queue_offset: i64 = "queueOffset",
        /// 5.x: the client's own message id.
        transaction_id: Option<String> = "transactionId",
    }
}

impl SendResponse {
    /// Writes the fields of the response, with the two that clients read for message traces.
    pub fn encode(&self) -> ExtFields {
        let ext = self.to_ext().with(properties::TRACE, true);
        ext.with(properties::REGION, properties::DEFAULT_REGION)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn both_forms_round_trip(
            texts in prop::array::uniform4(".{0,12}"), ints in prop::array::uniform5(any::<i32>()),
            born_timestamp_ms: i64, unit_mode: bool, batch: bool,
            max_reconsume_times in prop::option::of(any::<i32>()),
            broker_name in prop::option::of(".{0,8}"),
        ) {
            let [producer_group, topic, default_topic, properties] = texts;
            let [default_topic_queue_nums, queue_id, sys_flag, flag, reconsume_times] = ints;
            let header = SendHeader {
                producer_group, topic, default_topic, default_topic_queue_nums, queue_id, sys_flag,
                born_timestamp_ms, flag, properties, reconsume_times, unit_mode,
                max_reconsume_times, batch, broker_name,
            };
            for code in [request::SEND_MESSAGE, request::SEND_MESSAGE_V2, request::SEND_BATCH_MESSAGE] {
                prop_assert_eq!(SendHeader::decode(code, &header.encode(code)).unwrap(), header.clone());
            }
        }
    }

    #[test]
    fn a_batch_is_marked_as_java_or_as_cpp_does_it() {
        for (text, is_batch) in [("true", true), ("1", true), ("false", false), ("0", false)] {
            let ext = SendHeader::default().encode(10).with("batch", text);
            assert_eq!(SendHeader::decode(10, &ext).unwrap().batch, is_batch, "{text}");
        }
    }

    #[test]
    fn says_which_field_is_wrong() {
        let mut ext = ExtFields::new().with("a", "g").with("b", "t").with("d", 4);
        let error = SendHeader::decode(310, &ext).unwrap_err();
        assert_eq!(error, HeaderError::Missing("e"));
        ext.insert("e", "three");
        let error = SendHeader::decode(310, &ext).unwrap_err();
        assert!(error.to_string().contains("<e> must be an integer"), "{error}");
        let error = SendHeader::decode(10, &ext).unwrap_err();
        assert_eq!(error.field(), "producerGroup");
    }
}
