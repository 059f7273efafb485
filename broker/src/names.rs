//! Names of topics, groups and brokers: which ones are legal, and which topics belong to the broker itself.
//! Source: RocketMQ `TopicValidator`.

use signpost_remoting::message::{
    FORBIDDEN_TOPICS, MAX_TOPIC_BYTES, RETRY_PREFIX, has_legal_characters,
};

use crate::refused::Refused;
use crate::store::{COMMIT_MARK_TOPIC, DELETION_TOPIC, QUEUE_ENDS_TOPIC};

/// Clients send traces of their messages to this topic.
pub(crate) const TRACE_TOPIC: &str = "RMQ_SYS_TRACE_TOPIC";

/// Whether a name is legal: letters, digits, `%`, `|`, `-`, `_`, at most 127 bytes. The error continues a sentence
/// that begins with the name's role.
pub(crate) fn check(name: &str) -> Result<(), String> {
    check_within(name, MAX_TOPIC_BYTES)
}

fn check_within(name: &str, most: usize) -> Result<(), String> {
    match name.len() {
        0 => Err("must not be empty".to_owned()),
        bytes if bytes > most => Err(format!("must have at most {most} bytes, it has {bytes}")),
        _ if has_legal_characters(name) => Ok(()),
        _ => Err("may contain only letters, digits, %, |, - and _".to_owned()),
    }
}

pub(crate) fn check_topic(name: &str) -> Result<(), Refused> {
    check(name).map_err(|problem| Refused::system(format!("The specified topic {problem}")))
}

/// Refuses what cannot be the name of a group: it must be legal with the prefix of its retry topic, too.
pub(crate) fn check_group(name: &str) -> Result<(), Refused> {
    check_within(name, MAX_TOPIC_BYTES - RETRY_PREFIX.len())
        .map_err(|problem| Refused::system(format!("the group's name {problem}")))
}

/// Whether clients must not send to a topic of that name.
pub(crate) fn is_forbidden(name: &str) -> bool {
    FORBIDDEN_TOPICS.contains(&name)
        || [COMMIT_MARK_TOPIC, DELETION_TOPIC, QUEUE_ENDS_TOPIC].contains(&name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_have_rocketmq_s_letters_and_length() {
        for good in ["T", "%RETRY%g-1", "a|b_C", &"t".repeat(127)] {
            assert_eq!(check(good), Ok(()), "{good}");
        }
        for bad in ["", "a b", "é", "a/b", "a\u{0}", &"t".repeat(128)] {
            assert!(check(bad).is_err(), "{bad}");
        }
        for bad in ["", "a b", "a@b"] {
            assert!(check_group(bad).is_err(), "{bad}");
        }
        let too_long = check_group(&"g".repeat(121)).expect_err("too long").remark;
        assert!(too_long.ends_with("at most 120 bytes, it has 121"), "{too_long}");
    }
}
