//! The server refuses a parameter or a field exactly if its schema does. Each is given values around all limits.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use super::{Example, as_text, scene};
use crate::description::{check_text, entries, is_valid, text};

fn values() -> Vec<Value> {
    let small = [-1, 0, 7, 9, 999, 1_000, 65_535];
    let large = [86_400_000, 2_592_000_000, (1 << 31) - 1, (1_i64 << 53) - 1];
    let numbers = small.into_iter().chain(large).flat_map(|limit| [json!(limit), json!(limit + 1)]);
    let long = [255, 256, 512, 513, 65_536, 65_537].map(|bytes| "x".repeat(bytes));
    let texts = [
        "", "a", "a b", "a.b", "a/b", "a,", "a\u{85}", "a:1", "a:0", "a:65536", "60s", "61s", "2m",
    ];
    let others =
        [json!(null), json!(true), json!(1.5), json!(["a"]), json!({}), json!({ "a b": {} })];
    numbers.chain(long.map(Value::from)).chain(texts.map(Value::from)).chain(others).collect()
}

/// The JSON pointers to a value and to all that it holds.
fn places(pointer: &str, value: &Value) -> Vec<String> {
    let fields = entries(value).map(|(name, field)| (name.clone(), field));
    let items = value.as_array().into_iter().flatten().enumerate();
    let inner = fields.chain(items.map(|(at, item)| (at.to_string(), item)));
    let inner = inner.flat_map(|(name, value)| places(&format!("{pointer}/{name}"), value));
    inner.chain([pointer.to_owned()]).collect()
}

/// The example with one change each: what was changed, the request, and whether the description allows it.
fn variants(example: &Example, values: &[Value]) -> Vec<(String, Example, bool)> {
    let mut variants = Vec::new();
    for parameter in example.operation.parameters() {
        let (name, place) = (text(&parameter["name"]), text(&parameter["in"]));
        let mut without = example.clone();
        without.parameters.retain(|(other, _)| *other != parameter);
        // Values that fail this check cannot be sent, or would lead to another path.
        let fits = |value: &String| match place {
            "header" => value.is_ascii() && value.len() < 1_000,
            _ => value.len() < 1_000 && (place == "query" || !value.is_empty()),
        };
        for value in values.iter().map(as_text).filter(fits) {
            let is_allowed = check_text(name, parameter, Some(&value)).is_ok();
            let mut changed = without.clone();
            let what = format!("{name}={value:.30}");
            changed.parameters.push((parameter, value));
            variants.push((what, changed, is_allowed));
        }
        if place == "query" && parameter["required"] == true {
            variants.push((format!("without {name}"), without, false));
        }
    }
    let Some(body) = &example.body else { return variants };
    let mut add = |what: String, pointer: &str, change: &dyn Fn(&mut Value)| {
        let mut body = body.clone();
        change(body.pointer_mut(pointer).expect("a place in it"));
        let is_allowed = is_valid(&example.operation.body()["schema"], &body);
        variants.push((what, Example { body: Some(body), ..example.clone() }, is_allowed));
    };
    for pointer in places("", body) {
        for value in values {
            let replace = |it: &mut Value| it.clone_from(value);
            add(format!("{pointer}={:.30}", value.to_string()), &pointer, &replace);
        }
        for (name, _) in entries(body.pointer(&pointer).expect("a place in it")) {
            let remove = |it: &mut Value| drop(it.as_object_mut().map(|it| it.remove(name)));
            add(format!("without {pointer}/{name}"), &pointer, &remove);
        }
    }
    variants
}

#[tokio::test(start_paused = true)]
async fn the_server_refuses_what_the_schemas_refuse_and_nothing_else() {
    let (values, mut disagreements) = (values(), BTreeSet::new());
    for example in Example::all() {
        let (api, call) = (scene().await, example.operation.name());
        for (what, variant, is_allowed) in variants(&example, &values) {
            let reply = variant.send(&api).await;
            let is_refused = reply.status == 400 || reply.text.contains("problem:no-such-path");
            if is_refused == is_allowed {
                disagreements.insert(format!("{call} {what}: {} {}", reply.status, reply.text));
            }
        }
    }
    assert!(disagreements.is_empty(), "api/openapi.json says otherwise: {disagreements:#?}");
}
