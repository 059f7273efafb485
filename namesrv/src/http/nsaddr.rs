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
use crate::log::{Status, removed};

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
    let body = of_members(&status).ok_or_else(|| {
        let why = "this replica does not know where the members serve RocketMQ's protocol";
        ServiceError::from(Unavailable::Refused(why.into()))
    })?;
    Ok(([(header::CONTENT_TYPE, "text/plain; charset=utf-8")], body).into_response())
}

/// The addresses that the members have announced, with `;` between them. None if there is none.
fn of_members(status: &Status) -> Option<String> {
    let addresses = status.members.iter().map(|member| &*member.remoting);
    let known: Vec<&str> = addresses.filter(|address| !address.is_empty()).collect();
    (!known.is_empty()).then(|| known.join(";"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fake_log::status;

    #[test]
    fn members_are_listed_with_their_addresses() {
        let mut hosts = status(2, &["a:8876", "b:8876", "[::1]:8876"]);
        for (member, address) in hosts.members.iter_mut().zip(["a:9876", "host-b:1", "[::1]:2"]) {
            member.remoting = address.into();
        }
        assert_eq!(of_members(&hosts).as_deref(), Some("a:9876;host-b:1;[::1]:2"));
        hosts.members[1].remoting = String::new();
        assert_eq!(
            of_members(&hosts).as_deref(),
            Some("a:9876;[::1]:2"),
            "it serves that protocol nowhere"
        );
    }

    #[test]
    fn there_is_no_answer_without_an_address() {
        assert_eq!(of_members(&status(4, &[])), None);
        let mut silent = status(1, &["a:8876"]);
        silent.members[0].remoting = String::new();
        assert_eq!(of_members(&silent), None);
    }
}
