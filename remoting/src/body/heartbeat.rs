//! What clients report about themselves: [`Heartbeat`] (34) and [`FilterCheck`] (46).
//! Source: RocketMQ `HeartbeatData`, `ConsumerData`, `SubscriptionData`, `CheckClientRequestBody`.

use serde_json::value::RawValue;

use super::declare::{bodies, from_json, to_json};
use super::json::{Allowance, Scalar, exactly, list, object};

/// The maximum number of groups of either kind that one client may name.
const GROUPS_MAX: usize = 1_024;
/// The maximum number of topics that one group may subscribe to.
const SUBSCRIPTIONS_MAX: usize = 4_096;
/// The maximum number of tags of one subscription.
const TAGS_MAX: usize = 4_096;

/// The values of RocketMQ's enums, in the order of their ordinals.
const STARTS: &str = "CONSUME_FROM_LAST_OFFSET CONSUME_FROM_LAST_OFFSET_AND_FROM_MIN_WHEN_BOOT_FIRST \
    CONSUME_FROM_MIN_OFFSET CONSUME_FROM_MAX_OFFSET CONSUME_FROM_FIRST_OFFSET CONSUME_FROM_TIMESTAMP";
const CONSUME_TYPES: &str = "CONSUME_ACTIVELY CONSUME_PASSIVELY CONSUME_POP";
const MESSAGE_MODELS: &str = "BROADCASTING CLUSTERING";

bodies! {
    /// RocketMQ's `HeartbeatData`: a client, and the groups that it is a member of.
    #[derive(Default)]
    pub Heartbeat {
        /// The client, which may be a member of several groups.
        client_id: String = "clientID";
        consumer_data_set: Vec<ConsumerData> = "consumerDataSet", list(GROUPS_MAX, object);
        producer_data_set: Vec<ProducerData> = "producerDataSet", list(GROUPS_MAX, object);
    }

    /// A consumer group, as one of its members describes it.
    #[derive(Default)]
    pub ConsumerData {
        /// Where a group without stored offsets begins.
        consume_from_where: String = "consumeFromWhere", enum_name(STARTS);
        /// `CONSUME_ACTIVELY` (pull), `CONSUME_PASSIVELY` (push), `CONSUME_POP`.
        consume_type: String = "consumeType", enum_name(CONSUME_TYPES);
        group_name: String = "groupName";
        /// `CLUSTERING` or `BROADCASTING`.
        message_model: String = "messageModel", enum_name(MESSAGE_MODELS);
        subscription_data_set: Vec<Subscription> =
            "subscriptionDataSet", list(SUBSCRIPTIONS_MAX, object);
        /// Whether it belongs to a unit.
        unit_mode: bool = "unitMode";
    }

    /// A producer group.
    #[derive(Default)]
    pub ProducerData {
        group_name: String = "groupName";
    }

    /// RocketMQ's `SubscriptionData`: which messages of a topic a group wants.
    #[derive(Default)]
    pub Subscription {
        /// Messages are filtered by a class that the consumer uploads. No client does that any more.
        class_filter_mode: bool = "classFilterMode";
        /// The [`hash_code`] of each tag. Without any, all messages are wanted.
        code_set: Vec<i32> = "codeSet", hash_codes;
        /// `TAG` or `SQL92`; an empty type is `TAG`.
        expression_type: String = "expressionType";
        /// The expression as the application wrote it.
        sub_string: String = "subString";
        /// Grows with each change: milliseconds, or nanoseconds in Go.
        sub_version: i64 = "subVersion";
        tags_set: Vec<String> = "tagsSet", list(TAGS_MAX, exactly);
        topic: String = "topic";
    }

    /// The body of `CHECK_CLIENT_CONFIG` (46), which asks whether the broker accepts a subscription.
    #[derive(Default)]
    pub FilterCheck {
        /// The subscription, if the body names one.
        subscription: Option<Subscription> =
            "subscriptionData", |value, allowance| object(value, allowance).map(Some);
    }
}

from_json!(FilterCheck, Heartbeat);
to_json!(Heartbeat);

/// Reads the name of an enum's value. fastjson accepts upper and lower case, and the ordinal, which C++ clients send.
fn enum_name(names: &'static str) -> impl Fn(&RawValue, &Allowance) -> serde_json::Result<String> {
    move |value, allowance| {
        if let Some(name) = value.get().parse().ok().and_then(|at| names.split(' ').nth(at)) {
            return allowance.take(name.len()).map(|()| name.to_owned());
        }
        let mut name = String::read(value, allowance)?.unwrap_or_default();
        name.make_ascii_uppercase();
        Ok(name)
    }
}

/// Reads the hashes of tags, which Go writes as texts.
fn hash_codes(value: &RawValue, allowance: &Allowance) -> serde_json::Result<Vec<i32>> {
    let codes = list(TAGS_MAX, i32::read)(value, allowance)?;
    // The copy is half as large as the list, which is freed at once.
    Ok(codes.into_iter().flatten().collect())
}

/// Trims as Java does. Other white space, such as U+3000, is part of a tag and of its hash.
pub fn trim(text: &str) -> &str {
    text.trim_matches(|character| character <= ' ')
}

/// The expression that subscribes to all messages.
pub const SUBSCRIBE_ALL: &str = "*";
/// The expression type that filters by tags, with `a || b` or `*`. Without a type this one is meant.
pub const TAG: &str = "TAG";

impl Subscription {
    /// Makes a subscription from an expression: `*`, or tags with `||` between them.
    ///
    /// # Errors
    /// The expression has only separators, or too many tags.
    pub fn of_tags(topic: &str, expression: &str) -> Result<Self, String> {
        let mut made = Self {
            topic: topic.to_owned(),
            expression_type: TAG.to_owned(),
            sub_string: expression.to_owned(),
            ..Self::default()
        };
        if matches!(trim(expression), "" | SUBSCRIBE_ALL) {
            SUBSCRIBE_ALL.clone_into(&mut made.sub_string);
            return Ok(made);
        }
        for tag in expression.split("||").map(trim).filter(|tag| !tag.is_empty()) {
            if made.tags_set.len() == TAGS_MAX {
                return Err(format!("more than {TAGS_MAX} tags"));
            }
            made.tags_set.push(tag.to_owned());
            made.code_set.push(hash_code(tag));
        }
        match made.tags_set.is_empty() {
            true => Err("the expression names no tag".to_owned()),
            false => Ok(made),
        }
    }

    /// Computes the hashes from the expression, as Java does. Go clients hash a tag's UTF-8 bytes, so their group would
    /// skip the messages whose tags are not ASCII. `tags_set` would not do, because Go writes it without escapes.
    pub fn correct_hashes(&mut self) {
        if self.is_by_tags()
            && let Ok(parsed) = Self::of_tags("", &self.sub_string)
        {
            self.code_set = parsed.code_set;
        }
    }

    /// Whether it filters by tags.
    pub fn is_by_tags(&self) -> bool {
        self.expression_type.is_empty() || self.expression_type.eq_ignore_ascii_case(TAG)
    }

    /// Whether the expression has only separators, as when a program has joined empty tags. Stock clients send that.
    pub fn names_no_tag(&self) -> bool {
        self.code_set.is_empty()
            && self.sub_string.contains("||")
            && self.sub_string.split("||").all(|tag| trim(tag).is_empty())
    }

    /// The hashes of the tags that the group wants. Empty means all messages. A message without a tag has the hash 0.
    /// Different tags may have the same hash, so the client compares the tags themselves.
    pub fn wanted_hashes(&self) -> &[i32] {
        if self.sub_string == SUBSCRIBE_ALL { &[] } else { &self.code_set }
    }
}

/// Java's `String.hashCode`, over UTF-16 units.
pub fn hash_code(text: &str) -> i32 {
    hash_code_on(0, text)
}

/// Continues a [`hash_code`]: `before` is that of the text before this one.
pub fn hash_code_on(before: i32, text: &str) -> i32 {
    text.encode_utf16()
        .fold(before, |hash, unit| hash.wrapping_mul(31).wrapping_add(i32::from(unit)))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// As a stock 4.9.8 client sent it.
    const STOCK: &str = r#"{"clientID":"127.0.0.1@2925#1249766686193","consumerDataSet":[{"consumeFromWhere":"CONSUME_FROM_FIRST_OFFSET","consumeType":"CONSUME_PASSIVELY","groupName":"CG_demo","messageModel":"CLUSTERING","subscriptionDataSet":[{"classFilterMode":false,"codeSet":[],"expressionType":"TAG","subString":"*","subVersion":1795359881931,"tagsSet":[],"topic":"TopicTest"},{"classFilterMode":false,"codeSet":[],"expressionType":"TAG","subString":"*","subVersion":1795359881958,"tagsSet":[],"topic":"%RETRY%CG_demo"}],"unitMode":false}],"producerDataSet":[{"groupName":"CLIENT_INNER_PRODUCER"}]}"#;

    #[test]
    fn a_stock_heartbeat_reads_and_writes_back() {
        let read = Heartbeat::from_json(STOCK.as_bytes()).unwrap();
        assert_eq!(read.consumer_data_set[0].subscription_data_set[1].topic, "%RETRY%CG_demo");
        assert_eq!(String::from_utf8(read.to_json()).unwrap(), STOCK);
    }

    #[test]
    fn other_clients_are_read_too() {
        let go = br#"{"clientID":"c","consumerDataSet":[{"groupName":"g","consumeType":"consume_passively","messageModel":"Clustering","subscriptionDataSet":[{"topic":"T","subString":"TagA","codeSet":["2598919"],"tagsSet":["TagA"],"subVersion":1795359881931000000,"expressionType":""}]}],"producerDataSet":null}"#;
        let read = Heartbeat::from_json(go).unwrap();
        let data = &read.consumer_data_set[0];
        assert_eq!(
            (&*data.consume_type, &*data.message_model),
            ("CONSUME_PASSIVELY", "CLUSTERING")
        );
        assert_eq!(data.subscription_data_set[0].code_set, [2_598_919]);
        assert!(data.subscription_data_set[0].is_by_tags());
        let cpp = Heartbeat::from_json(br#"{"consumerDataSet":[{"messageModel":0}]}"#).unwrap();
        assert_eq!(cpp.consumer_data_set[0].message_model, "BROADCASTING");
        assert_eq!(Heartbeat::from_json(b"{}"), Ok(Heartbeat::default()));
        for wrong in ["", "[]", "7", r#"{"consumerDataSet":{}}"#, r#"{"consumerDataSet":[7]}"#] {
            assert!(Heartbeat::from_json(wrong.as_bytes()).is_err(), "{wrong}");
        }
        let many = format!(r#"{{"producerDataSet":[{}{{}}]}}"#, "{},".repeat(GROUPS_MAX));
        assert!(Heartbeat::from_json(many.as_bytes()).is_err());
    }

    #[test]
    fn hashes_are_java_s() {
        for (text, hash) in [
            ("", 0),
            ("TagA", 2_598_919),
            ("order-7", -1_207_111_304),
            ("é", 233),
            ("😀", 1_772_899),
            ("polygenelubricants", i32::MIN),
        ] {
            assert_eq!(hash_code(text), hash, "{text}");
        }
    }

    #[test]
    fn expressions_of_tags() {
        let some = Subscription::of_tags("T", "TagA || TagB||").unwrap();
        assert_eq!(some.tags_set, ["TagA", "TagB"]);
        assert_eq!(some.wanted_hashes(), [2_598_919, 2_598_920]);
        for all in ["*", "", " "] {
            let all = Subscription::of_tags("T", all).unwrap();
            assert!(all.wanted_hashes().is_empty() && all.sub_string == "*", "{all:?}");
        }
        assert!(Subscription::of_tags("T", "||").is_err());
        let spaces = Subscription::of_tags("T", "\ta\u{3000} || \u{a0}").unwrap();
        assert_eq!(spaces.tags_set, ["a\u{3000}", "\u{a0}"]);
    }
}
