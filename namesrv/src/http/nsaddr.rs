//! `/rocketmq/nsaddr`: RocketMQ's address server. Stock clients and brokers ask it when they are given no addresses of
//! name servers. So replicas can be replaced without restarting clients.
//!
//! They ask `http://<rocketmq.namesrv.domain>:8080/rocketmq/<rocketmq.namesrv.domain.subgroup>` at start and every two
//! minutes, and expect 200 with `host:port;host:port`. A unit asks for `nsaddr-<unit>?nofix=1` (RocketMQ
//! `MixAll.getWSAddr`, `DefaultTopAddressing`).

use axum::http::header;
use axum::response::IntoResponse as _;

use super::problem::{HttpError, HttpResult};
use super::request::ApiRequest;
use crate::errors::{ServiceError, Unavailable};
use crate::log::removed;

/// RocketMQ's default subgroup.
const SUBGROUP: &str = "nsaddr";

/// `GET /rocketmq/nsaddr`: where the members serve RocketMQ's protocol, by number.
pub(super) async fn addresses(request: ApiRequest<String>) -> HttpResult {
    let unit = request.path.strip_prefix(SUBGROUP).ok_or(HttpError::NoSuchPath)?;
    if !unit.is_empty() && !unit.starts_with('-') {
        return Err(HttpError::NoSuchPath);
    }
    let status = request.api.service.status();
    if status.removed {
        return Err(removed(&status).into());
    }
    let addresses = status.members.iter().map(|member| &*member.remoting);
    let known: Vec<&str> = addresses.filter(|address| !address.is_empty()).collect();
    if known.is_empty() {
        let why = "this replica does not know where the members serve RocketMQ's protocol";
        return Err(ServiceError::from(Unavailable::Refused(why.into())).into());
    }
    Ok(([(header::CONTENT_TYPE, "text/plain; charset=utf-8")], known.join(";")).into_response())
}
