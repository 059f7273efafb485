//! Normalizes answers, so that those of two name servers can be compared.

use std::collections::BTreeMap;

use itertools::Itertools as _;
use serde_json::Value;
use signpost_remoting::{HeaderKind, RemotingCommand};

/// A name server's answer without the details that do not matter: the order of lists, the order of fields,
/// and who wrote it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Answer {
    pub(crate) code: i32,
    pub(crate) remark: Option<String>,
    pub(crate) ext: BTreeMap<String, String>,
    pub(crate) body: Body,
    pub(crate) header: HeaderKind,
    flag: i32,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Body {
    /// Null if there is no body, and a string if it is no JSON.
    pub(crate) value: Value,
    /// Whether the body is standard JSON, with all keys in quotes.
    is_strict: bool,
}

impl Answer {
    pub(crate) fn of(command: &RemotingCommand) -> Self {
        let ext = command.ext.iter();
        Self {
            code: command.code,
            remark: command.remark.clone(),
            ext: ext.map(|(field, value)| (field.to_owned(), value.to_owned())).collect(),
            body: Body::of(&command.body),
            header: command.header,
            flag: command.flag,
        }
    }

    /// A field of its body, if that is JSON.
    pub(crate) fn field(&self, name: &str) -> Option<&Value> {
        self.body.value.get(name)
    }

    /// Whether an answer to `GET_BROKER_MEMBER_GROUP` has this address.
    pub(crate) fn lists(&self, address: &str) -> bool {
        let table = self.body.value["brokerMemberGroup"]["brokerAddrs"].as_object();
        table.is_some_and(|table| table.values().any(|listed| listed.as_str() == Some(address)))
    }

    /// Removes a field from the body. Returns its value if it was there.
    pub(crate) fn take(&mut self, name: &str) -> Option<Value> {
        self.body.value.as_object_mut()?.remove(name)
    }
}

impl Body {
    fn of(bytes: &[u8]) -> Self {
        let text = String::from_utf8_lossy(bytes);
        let strict = serde_json::from_str(&text);
        let is_strict = strict.is_ok();
        let value = match strict.or_else(|_| serde_json::from_str(&quoted(&text))) {
            _ if bytes.is_empty() => Value::Null,
            Ok(value) => sorted(value),
            Err(_) => text.into(),
        };
        Self { value, is_strict }
    }
}

/// Sorts all lists, because the lists in a name server's answers have no defined order.
fn sorted(value: Value) -> Value {
    match value {
        Value::Array(list) => {
            list.into_iter().map(sorted).sorted_by_key(Value::to_string).collect()
        }
        Value::Object(fields) => {
            Value::Object(fields.into_iter().map(|(name, field)| (name, sorted(field))).collect())
        }
        other => other,
    }
}

/// Puts bare integer keys, as fastjson writes them, into quotes. The product's own parser could hide a difference.
fn quoted(text: &str) -> String {
    let (mut quoted, mut rest, mut in_string) = (String::new(), text.chars().peekable(), false);
    while let Some(character) = rest.next() {
        quoted.push(character);
        match character {
            '\\' if in_string => quoted.extend(rest.next()),
            '"' => in_string = !in_string,
            '{' | ',' if !in_string && rest.peek().is_some_and(char::is_ascii_digit) => {
                quoted.push('"');
                quoted.extend(rest.peeking_take_while(char::is_ascii_digit));
                quoted.push('"');
            }
            _ => {}
        }
    }
    quoted
}

#[test]
fn bare_keys_and_the_order_of_lists_mean_nothing() {
    let bare = Body::of(br#"{"t":{0:"a,1:",12:"b"},"l":["y","x\"{3"]}"#);
    let strict = Body::of(br#"{"l":["x\"{3","y"],"t":{"0":"a,1:","12":"b"}}"#);
    assert!(bare.value.is_object() && !bare.is_strict && strict.is_strict);
    assert_eq!(bare.value, strict.value);
}
