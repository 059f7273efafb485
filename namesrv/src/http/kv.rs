//! `/v1/kv`: the KV configuration, which also holds the order configuration of topics.

use signpost_api as types;

use super::names::{self, Checked, Query, require};
use super::problem::{HttpError, HttpResult};
use super::request::{ApiRequest, CallerRequest, read_options};
use crate::errors::{Missing, ServiceError};
use crate::routes::KV_VALUE_BYTES_MAX;

/// Namespace and key.
type KvPath = (String, String);

fn names_of<S>(request: &ApiRequest<KvPath, S>) -> Checked<KvPath> {
    names::kv_name("namespace", &request.path.0)?;
    names::kv_name("key", &request.path.1)?;
    Ok(request.path.clone())
}

/// `GET /v1/kv/{namespace}`: its values, or those that contain a text. A namespace that does not exist is empty.
pub(super) async fn namespace(request: ApiRequest<String>) -> HttpResult {
    let (api, namespace, deadline, query) = request.into_read();
    names::kv_name("namespace", &namespace)?;
    let query = Query::parse(query.as_deref(), &["consistency", "min_index", "containing"])?;
    let (read, text) = (read_options(&query, &deadline)?, query.text("containing"));
    let view = api.service.reads().view(Some(&[]), &read).await?;
    let rows = view.tables.kv_namespace_rows(&namespace).into_iter().flatten();
    let rows = rows.filter(|(_, row)| text.is_none_or(|text| row.value.contains(text)));
    let values = rows.map(|(key, row)| (key.to_string(), row.value.to_string())).collect();
    Ok(api.headers(view.applied, read.consistency).json(types::KvNamespace { values }))
}

/// `GET /v1/kv/{namespace}/{key}`: one value and its `modified`.
pub(super) async fn get(request: ApiRequest<KvPath>) -> HttpResult {
    let (namespace, key) = names_of(&request)?;
    let (view, headers) = request.view_without_topics().await?;
    let Some(row) = view.tables.kv(&namespace, &key) else {
        let missing = ServiceError::NotFound(Missing::KvKey { namespace, key });
        return Ok(headers.added_to(HttpError::from(missing)));
    };
    Ok(headers.json(types::Kv { value: row.value.to_string(), modified: row.modified }))
}

/// `PUT /v1/kv/{namespace}/{key}`: sets a value; with `if_index` only if the key's `modified` equals that index.
pub(super) async fn put(mut request: CallerRequest<KvPath>) -> HttpResult {
    let (namespace, key) = names_of(&request)?;
    let if_index = request.query(&["if_index"])?.number("if_index")?;
    let (types::PutKv { value }, due) = request.json().await?;
    let fits = value.len() <= KV_VALUE_BYTES_MAX;
    require(fits, "value", format_args!("a string of at most {KV_VALUE_BYTES_MAX} bytes"))?;
    Ok(request.api.written(request.sender.put_kv(namespace, key, value, if_index, due).await?))
}

/// `DELETE /v1/kv/{namespace}/{key}`: deletes a value. Succeeds also when there is none.
pub(super) async fn delete(mut request: CallerRequest<KvPath>) -> HttpResult {
    let (namespace, key) = request.path.clone();
    names::to_delete("namespace", &namespace)?;
    names::to_delete("key", &key)?;
    let if_index = request.query(&["if_index"])?.number("if_index")?;
    let due = request.no_body().await?;
    Ok(request.api.written(request.sender.delete_kv(namespace, key, if_index, due).await?))
}
