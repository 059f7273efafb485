//! `/v1/openapi.json`: the description of this API. It holds nothing of the cluster, so anyone may read it.

use axum::http::header;
use axum::response::IntoResponse as _;
use signpost_api::OPENAPI;

use super::problem::HttpResult;
use super::request::ApiRequest;

/// `GET /v1/openapi.json`.
pub(super) async fn get(request: ApiRequest) -> HttpResult {
    request.query(&[])?;
    Ok(([(header::CONTENT_TYPE, "application/json")], OPENAPI).into_response())
}
