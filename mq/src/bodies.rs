//! Reads the tables of offsets that brokers send to consumers and tools. The functions are pure.

use serde::de::DeserializeOwned;
use signpost_producer::MessageQueue;
use signpost_remoting::body::QueueRef;

/// Reads the `offsetTable` of 208 and 220. Its keys are objects, `{{"topic":…}:…}`, which is not JSON. But each key and
/// each value is.
pub(crate) fn offset_table<V: DeserializeOwned>(
    body: &[u8],
) -> Result<Vec<(MessageQueue, V)>, String> {
    const NAME: &[u8] = b"\"offsetTable\"";
    let at = body.windows(NAME.len()).position(|part| part == NAME).ok_or("no offsetTable")?;
    let mut rest = &body[at + NAME.len()..];
    if !(skip(&mut rest, b':') && skip(&mut rest, b'{')) {
        return Err("the offsetTable is not a table".into());
    }
    let mut table = Vec::new();
    while !skip(&mut rest, b'}') {
        let QueueRef { topic, broker_name, queue_id } = value(&mut rest)?;
        let queue_id = queue_id.try_into().map_err(|_| "a queue's id is negative")?;
        if !skip(&mut rest, b':') {
            return Err("a queue in the offsetTable has no value".into());
        }
        table.push((MessageQueue { topic, broker_name, queue_id }, value(&mut rest)?));
        skip(&mut rest, b',');
    }
    Ok(table)
}

/// Takes this byte from the front, if it is there.
fn skip(rest: &mut &[u8], byte: u8) -> bool {
    rest.trim_ascii_start().strip_prefix(&[byte]).map(|after| *rest = after).is_some()
}

/// Takes one JSON value from the front.
fn value<T: DeserializeOwned>(rest: &mut &[u8]) -> Result<T, String> {
    let mut values = serde_json::Deserializer::from_slice(rest).into_iter();
    let value = values.next().ok_or("the offsetTable has no end")?;
    *rest = &rest[values.byte_offset()..];
    value.map_err(|error| error.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_table_with_objects_as_keys_is_read_unless_it_is_cut_short() {
        let body = br#"{"offsetTable":{{"brokerName":"a}","queueId":3,"topic":"T"}:17, {"brokerName":"b","queueId":0,"topic":"T"}:0}}"#;
        let table = offset_table::<i64>(body).unwrap();
        let table: Vec<_> = table.iter().map(|(queue, at)| (queue.to_string(), *at)).collect();
        assert_eq!(table, [("T@a}:3".to_owned(), 17), ("T@b:0".to_owned(), 0)]);
        assert_eq!(offset_table::<i64>(br#"{"consumeTps":0.0,"offsetTable":{}}"#), Ok(vec![]));
        for end in 0..body.len() - 1 {
            assert!(offset_table::<i64>(&body[..end]).is_err(), "cut at {end}");
        }
    }
}
