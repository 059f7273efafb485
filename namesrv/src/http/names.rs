//! Which names, numbers and query parameters callers may send. Each rule says what it expected.
//!
//! Topics follow RocketMQ's `TopicValidator`. Names of brokers and clusters may hold dots as well, because brokers
//! are often named after their hosts.

use std::borrow::Cow;
use std::fmt::Display;

use percent_encoding::percent_decode_str;
use signpost_remoting::message::QUEUES_MAX;

use super::problem::Excerpt;
pub(super) use crate::errors::require;
use crate::errors::{ServiceError, check_length, require_text};

/// Longest topic, broker, cluster, namespace and key, in bytes.
const NAME_BYTES_MAX: usize = 255;
/// Longest name that can be registered over RocketMQ's protocol, in bytes.
const REGISTERED_BYTES_MAX: usize = 512;
/// Incarnations, seqs and epochs stay below 2^53, so that every JSON parser reads them exactly.
pub(super) const EXACT_MAX: u64 = (1 << 53) - 1;

/// The fields that describe a topic's queues, and their highest values. Java reads `topicSysFlag` as a signed 32 bit
/// number.
const QUEUE_FIELDS: [(&str, u32); 4] = [
    ("readQueueNums", QUEUES_MAX),
    ("writeQueueNums", QUEUES_MAX),
    ("perm", 7),
    ("topicSysFlag", i32::MAX as u32),
];

/// What was read from a request, or why the request is refused.
pub(super) type Checked<T = ()> = Result<T, ServiceError>;

fn consists_of(name: &str, others: &[u8]) -> bool {
    (1..=NAME_BYTES_MAX).contains(&name.len())
        && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || others.contains(&byte))
}

pub(super) fn topic(field: impl Display, name: &str) -> Checked {
    let expected = "a topic's name: 1 to 255 of the characters a-z A-Z 0-9 % _ | -";
    require(consists_of(name, b"%_|-"), field, expected)
}

pub(super) fn broker_or_cluster(field: impl Display, name: &str) -> Checked {
    let expected = "a name: 1 to 255 of the characters a-z A-Z 0-9 % _ | - .";
    require(consists_of(name, b"%_|-."), field, expected)
}

/// The name of something that may be registered already. RocketMQ's protocol allows dots, blanks, commas and letters
/// of all languages. Whatever was registered with it can be read and deleted here.
pub(super) fn registered(field: impl Display, name: &str) -> Checked {
    require_text(field, name, REGISTERED_BYTES_MAX)
}

/// A topic, namespace or key that is to be deleted. It may hold control characters, because REGISTER_TOPIC_IN_NAMESRV
/// and PUT_KV_CONFIG of RocketMQ's protocol accept them.
pub(super) fn to_delete(field: &str, name: &str) -> Checked {
    check_length(field, name, REGISTERED_BYTES_MAX)
}

/// A KV namespace or key.
pub(super) fn kv_name(field: impl Display, name: &str) -> Checked {
    require_text(field, name, NAME_BYTES_MAX)
}

/// `host:port`, where the host is a DNS name, an IPv4 address or a bracketed IPv6 address.
pub(super) fn address(field: impl Display, address: &str) -> Checked {
    let expected = "host:port with a DNS name, an IPv4 address or an IPv6 address in brackets, \
        and a port from 1 to 65535";
    require(signpost_api::is_address(address), field, expected)
}

/// A number from `min` to `max`.
pub(super) fn within(field: impl Display, value: u64, min: u64, max: u64) -> Checked {
    let right = (min..=max).contains(&value);
    require(right, field, format_args!("a whole number from {min} to {max}"))
}

/// The numbers of [`QUEUE_FIELDS`], which belong to `field`.
pub(super) fn queues(field: impl Display, numbers: [u32; 4]) -> Checked {
    for ((name, max), number) in QUEUE_FIELDS.into_iter().zip(numbers) {
        within(format_args!("{field}.{name}"), number.into(), 0, max.into())?;
    }
    Ok(())
}

/// `500ms`, `30s`, `2m`: a whole number and its unit.
pub(super) fn duration_ms(field: &str, text: &str, max_ms: u64) -> Checked<u64> {
    let digits = text.bytes().take_while(u8::is_ascii_digit).count();
    let (number, unit) = text.split_at(digits);
    let unit_ms = match unit {
        "ms" => Some(1),
        "s" => Some(1_000),
        "m" => Some(60_000),
        _ => None,
    };
    let ms = number.parse::<u64>().ok().zip(unit_ms).and_then(|(n, unit)| n.checked_mul(unit));
    ms.filter(|ms| *ms <= max_ms).ok_or_else(|| {
        let expected = format!("a duration such as 500ms, 30s or 1m, of at most {max_ms} ms");
        ServiceError::invalid(field, expected)
    })
}

/// The decoded parameters of one request. Those that are unknown, given twice or cannot be decoded are refused: a caller
/// who writes `min_indx=7` would otherwise believe that it was obeyed.
pub(super) struct Query<'q>(Vec<(&'static str, Cow<'q, str>)>);

impl<'q> Query<'q> {
    pub(super) fn parse(raw: Option<&'q str>, known: &'static [&'static str]) -> Checked<Self> {
        let mut pairs: Vec<(&'static str, _)> = Vec::new();
        for pair in raw.unwrap_or_default().split('&').filter(|pair| !pair.is_empty()) {
            let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
            let Some(name) = known.iter().copied().find(|known| *known == name) else {
                let expected = match known {
                    [] => "no parameters for this call".to_owned(),
                    _ => format!("one of the parameters of this call: {}", known.join(", ")),
                };
                return Err(ServiceError::invalid(Excerpt(name).to_string(), expected));
            };
            require(pairs.iter().all(|(seen, _)| *seen != name), name, "exactly one value")?;
            let value = percent_decode_str(value)
                .decode_utf8()
                .map_err(|_| ServiceError::invalid(name, "percent-encoded UTF-8"))?;
            pairs.push((name, value));
        }
        Ok(Self(pairs))
    }

    pub(super) fn text(&self, name: &str) -> Option<&str> {
        self.0.iter().find(|(known, _)| *known == name).map(|(_, value)| value.as_ref())
    }

    /// A number below 2^53.
    pub(super) fn number(&self, name: &str) -> Checked<Option<u64>> {
        self.text(name).map(|text| number(name, text)).transpose()
    }

    /// `true`, `false`, or the bare name, which means true.
    pub(super) fn flag(&self, name: &str) -> Checked<bool> {
        match self.text(name) {
            None | Some("false") => Ok(false),
            Some("" | "true") => Ok(true),
            Some(_) => Err(ServiceError::invalid(name, "true or false")),
        }
    }
}

/// A whole number below 2^53. It consists of digits only, because `+1` and ` 1` are typing errors.
pub(super) fn number(field: &str, text: &str) -> Checked<u64> {
    let digits_only = text.bytes().all(|byte| byte.is_ascii_digit());
    match text.parse::<u64>() {
        Ok(number) if digits_only && number <= EXACT_MAX => Ok(number),
        _ => Err(ServiceError::invalid(field, format!("a whole number from 0 to {EXACT_MAX}"))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn topics_follow_rocketmq() {
        for good in ["a", "TopicA", "%RETRY%group-1", "a|b_c-d", &"x".repeat(255)] {
            assert!(topic("t", good).is_ok(), "{good}");
        }
        for bad in ["", "a b", "a/b", "a.b", "täglich", "a\0", "a\n", "../x", &"x".repeat(256)] {
            assert!(topic("t", bad).is_err(), "{bad:?}");
        }
        assert!(broker_or_cluster("b", "host-1.example.com").is_ok());
        assert!(broker_or_cluster("b", "host/1").is_err());
    }

    #[test]
    fn addresses_need_a_host_and_a_port() {
        for good in [
            "127.0.0.1:10911",
            "broker-a.svc.:1",
            "a_b.example.com:65535",
            "[::1]:10911",
            "[fe80::1]:9",
        ] {
            assert!(address("a", good).is_ok(), "{good}");
        }
        let bad = ": a a: :1 a:0 a:65536 a:-1 a:+1 ::1:80 [::1] [::g]:1 [a]:1 a..b:1 a..:1 .:1 -a:1 a-:1 http://a:1 a:1/ \
            a:00000080 é:1";
        for bad in bad.split(' ').chain(["", "a: 1", "a b:1", "a\n:1"]) {
            assert!(address("a", bad).is_err(), "{bad:?}");
        }
        assert!(address("a", &format!("{}:1", "x".repeat(64))).is_err());
        assert!(address("a", &format!("{}:1", vec!["x".repeat(60); 5].join("."))).is_err());
    }

    #[test]
    fn durations_have_a_unit_and_a_bound() {
        assert_eq!(duration_ms("wait", "500ms", 60_000), Ok(500));
        assert_eq!(duration_ms("wait", "30s", 60_000), Ok(30_000));
        assert_eq!(duration_ms("wait", "1m", 60_000), Ok(60_000));
        assert_eq!(duration_ms("wait", "0s", 60_000), Ok(0));
        let bad = "30 s -1s 1.5s 61s 2m 30S 1h 99999999999999999999s 18446744073709551615m";
        for bad in bad.split(' ').chain(["", "30 s"]) {
            assert!(duration_ms("wait", bad, 60_000).is_err(), "{bad:?}");
        }
    }

    #[test]
    fn numbers_are_digits_below_two_to_the_53() {
        for bad in ["", "-1", "+1", "1.0", " 1", "0x1", "9007199254740992", "1e3", "١"] {
            assert!(number("n", bad).is_err(), "{bad:?}");
        }
        assert_eq!(number("n", "9007199254740991"), Ok(EXACT_MAX));
    }
}
