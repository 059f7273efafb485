//! `/v1/backup`: all tables at one index, as a file.

use std::convert::Infallible;

use axum::body::Body;
use axum::http::header;
use futures_util::{StreamExt as _, stream};
use signpost_api::headers;

use super::problem::HttpResult;
use super::request::ApiRequest;
use crate::backup::{Backup, Origin, Source};
use crate::reads::Consistency;

/// `GET /v1/backup`. Each section is encoded when the connection has room for it, and other tasks run in between.
pub(super) async fn get(request: ApiRequest) -> HttpResult {
    let cluster_name = request.api.config.cluster_name.clone();
    let (view, answer) = request.view().await?;
    let origin = Origin {
        cluster: answer.freshness.cluster.unwrap_or_default(),
        cluster_name,
        replica: answer.freshness.node,
        index: answer.freshness.index,
        source: match answer.consistency {
            Consistency::Linearizable => Source::Linearizable,
            Consistency::Local => Source::Local,
        },
    };
    let backup = Backup::new(origin, view.tables.clone());
    let frames = stream::iter(backup.encode()).then(|frame| async move {
        tokio::task::yield_now().await;
        Ok::<_, Infallible>(frame)
    });
    let kind = [(header::CONTENT_TYPE, headers::BACKUP), (header::CACHE_CONTROL, "no-store")];
    Ok(answer.added_to((kind, Body::from_stream(frames))))
}
