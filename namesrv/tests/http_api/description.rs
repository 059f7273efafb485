//! Checks requests and answers against `api/openapi.json`. The fixture does so for each request that a test sends.

use std::collections::HashMap;
use std::sync::LazyLock;

use axum::http::request::Parts;
use boon::{Compiler, Draft, SchemaIndex, Schemas};
use percent_encoding::percent_decode_str;
use serde_json::{Map, Value, json};

use crate::fixture::Reply;

pub(crate) static DESCRIPTION: LazyLock<Description> = LazyLock::new(Description::read);

/// Standard HTTP headers, which the description need not list.
const OF_HTTP: [&str; 3] = ["content-type", "content-length", "allow"];

pub(crate) struct Description {
    pub(crate) document: Value,
    schemas: Schemas,
    /// The schema of each parameter, header and body, by its text.
    compiled: HashMap<String, SchemaIndex>,
}

/// One method of a path.
#[derive(Clone, Copy)]
pub(crate) struct Operation {
    pub(crate) method: &'static str,
    pub(crate) path: &'static str,
    pub(crate) fields: &'static Value,
}

impl Description {
    fn read() -> Self {
        let document: Value = serde_json::from_str(signpost_api::OPENAPI).expect("JSON");
        // The schemas allow unknown fields, because answers may gain some. In these tests an undescribed field is an error.
        let mut named = document["components"]["schemas"].clone();
        let objects = named.as_object_mut().expect("schemas").values_mut();
        for schema in objects.filter(|schema| schema["properties"].is_object()) {
            if schema["additionalProperties"].is_null() {
                schema["unevaluatedProperties"] = false.into();
            }
        }
        let mut used = Vec::new();
        collect_schemas(&document, &mut used);
        let all = json!({ "components": { "schemas": named }, "prefixItems": used });
        let (mut compiler, mut schemas) = (Compiler::new(), Schemas::new());
        compiler.set_default_draft(Draft::V2020_12);
        compiler.enable_format_assertions();
        compiler.add_resource("file:///openapi.json", all).expect("a resource");
        let compile = |(at, schema): (usize, &&Value)| {
            let place = format!("file:///openapi.json#/prefixItems/{at}");
            let index = compiler.compile(&place, &mut schemas);
            (schema.to_string(), index.unwrap_or_else(|error| panic!("{schema}: {error:#}")))
        };
        let compiled = used.iter().enumerate().map(compile).collect();
        Self { document, schemas, compiled }
    }

    pub(crate) fn operations(&'static self) -> impl Iterator<Item = Operation> {
        entries(&self.document["paths"]).flat_map(|(path, methods)| {
            entries(methods).map(move |(method, fields)| Operation { method, path, fields })
        })
    }
}

/// The answer must be one that is described. If the request was accepted, it must be one that is described, too.
pub(crate) fn check(head: &Parts, json: Option<&str>, reply: &Reply) -> Result<(), String> {
    let method = if head.method == "HEAD" { "GET" } else { head.method.as_str() };
    let found = DESCRIPTION.operations().find(|operation| {
        operation.method.eq_ignore_ascii_case(method)
            && operation.variables(head.uri.path()).is_some()
    });
    let Some(operation) = found else {
        let is_refused = matches!(reply.status, 400 | 404 | 405 | 431);
        let is_of_api = head.uri.path().starts_with("/v1/");
        return require(is_refused || !is_of_api, || "this call is not described".to_owned());
    };
    operation.check_answer(reply, head.method != "HEAD")?;
    if reply.status == 200 {
        operation.check_parameters(head)?;
        json.map_or(Ok(()), |json| operation.check_body(json))?;
    }
    Ok(())
}

impl Operation {
    pub(crate) fn name(self) -> String {
        format!("{} {}", self.method.to_uppercase(), self.path)
    }

    pub(crate) fn parameters(self) -> impl Iterator<Item = &'static Value> {
        self.fields["parameters"].as_array().into_iter().flatten().map(resolved)
    }

    /// Schema and examples of its request's body; null if it takes none.
    pub(crate) fn body(self) -> &'static Value {
        &self.fields["requestBody"]["content"]["application/json"]
    }

    /// The values of its variables, if this is its path.
    fn variables(self, path: &str) -> Option<Vec<(&str, &str)>> {
        let segments = self.path.split('/').zip(path.split('/'));
        let variables = segments.filter(|(ours, theirs)| ours != theirs).map(|(ours, theirs)| {
            let name = ours.strip_circumfix('{', '}')?;
            (!theirs.is_empty()).then_some((name, theirs))
        });
        let is_as_long = self.path.split('/').count() == path.split('/').count();
        if is_as_long { variables.collect() } else { None }
    }

    fn check_answer(self, reply: &Reply, has_body: bool) -> Result<(), String> {
        let response = resolved(&self.fields["responses"][reply.status.to_string()]);
        require(response.is_object(), || format!("status {} is not described", reply.status))?;
        for name in reply.headers.keys().map(|name| name.as_str()) {
            let mut described =
                entries(&response["headers"]).map(|(name, _)| &**name).chain(OF_HTTP);
            let is_described = described.any(|described| described.eq_ignore_ascii_case(name));
            require(is_described, || format!("header {name} is not described"))?;
        }
        for (name, header) in entries(&response["headers"]) {
            check_text(name, resolved(header), reply.header(name))?;
        }
        let media_type = reply.header("content-type").and_then(|text| text.split(';').next());
        let content = &response["content"][media_type.unwrap_or_default()];
        require(content.is_object(), || format!("{media_type:?} is not described"))?;
        match has_body && media_type.is_some_and(|media_type| media_type.ends_with("json")) {
            true => validate(&content["schema"], &reply.json()),
            false => Ok(()),
        }
    }

    fn check_parameters(self, head: &Parts) -> Result<(), String> {
        let variables = self.variables(head.uri.path()).unwrap_or_default();
        let query = head.uri.query().unwrap_or_default().split('&').filter(|pair| !pair.is_empty());
        let query = query.map(|pair| pair.split_once('=').unwrap_or((pair, "")));
        let headers =
            head.headers.iter().filter(|(name, _)| name.as_str().starts_with("signpost-"));
        let headers =
            headers.map(|(name, value)| (name.as_str(), value.to_str().unwrap_or_default()));
        let places =
            [("path", variables), ("query", query.collect()), ("header", headers.collect())];
        let mut given = HashMap::new();
        for (place, pairs) in places {
            for (name, value) in pairs {
                let value = percent_decode_str(value).decode_utf8_lossy();
                given.insert((place, name.to_owned()), value);
            }
        }
        for parameter in self.parameters() {
            let (place, name) = (text(&parameter["in"]), text(&parameter["name"]));
            let key = if place == "header" { name.to_lowercase() } else { name.to_owned() };
            check_text(name, parameter, given.remove(&(place, key)).as_deref())?;
        }
        require(given.is_empty(), || format!("parameters that are not described: {given:?}"))
    }

    fn check_body(self, json: &str) -> Result<(), String> {
        let body = serde_json::from_str(json.trim_start_matches('\u{feff}'));
        let body: Value = body.map_err(|error| error.to_string())?;
        match &self.body()["schema"] {
            Value::Null => require(body == json!({}), || "no body is described".to_owned()),
            schema => validate(schema, &body),
        }
    }
}

/// Checks the text of a parameter or header, which may stand for a value of any type.
pub(crate) fn check_text(name: &str, described: &Value, given: Option<&str>) -> Result<(), String> {
    let Some(given) = given else {
        return require(described["required"] != true, || format!("{name} is required"));
    };
    let readings = [
        Some(json!(given)),
        given.parse::<i64>().ok().map(Value::from),
        given.parse::<u64>().ok().map(Value::from),
        // The bare name of a flag means true.
        given.parse::<bool>().ok().or(given.is_empty().then_some(true)).map(Value::from),
        Some(given.split(',').collect()),
    ];
    let fits = readings.iter().flatten().any(|value| is_valid(&described["schema"], value));
    require(fits, || format!("{name} may not be {given:?}"))
}

fn validate(schema: &Value, value: &Value) -> Result<(), String> {
    let index = DESCRIPTION.compiled[&schema.to_string()];
    DESCRIPTION.schemas.validate(value, index).map_err(|error| format!("{error:#}"))
}

pub(crate) fn is_valid(schema: &Value, value: &Value) -> bool {
    DESCRIPTION.schemas.validate(value, DESCRIPTION.compiled[&schema.to_string()]).is_ok()
}

/// What a reference points to; any other value itself.
pub(crate) fn resolved(value: &'static Value) -> &'static Value {
    let Some(reference) = value["$ref"].as_str() else { return value };
    DESCRIPTION.document.pointer(&reference[1..]).unwrap_or_else(|| panic!("no {reference}"))
}

pub(crate) fn entries(object: &Value) -> impl Iterator<Item = (&String, &Value)> {
    object.as_object().into_iter().flat_map(Map::iter)
}

pub(crate) fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_else(|| panic!("no text: {value}"))
}

fn collect_schemas<'v>(value: &'v Value, found: &mut Vec<&'v Value>) {
    found.extend(value.get("schema").filter(|schema| !found.contains(schema)));
    let inner =
        entries(value).map(|(_, inner)| inner).chain(value.as_array().into_iter().flatten());
    inner.for_each(|inner| collect_schemas(inner, found));
}

fn require(holds: bool, why_not: impl FnOnce() -> String) -> Result<(), String> {
    if holds { Ok(()) } else { Err(why_not()) }
}
