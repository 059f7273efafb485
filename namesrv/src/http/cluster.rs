//! `/v1/cluster`, `/v1/alarms` and `/v1/backup`: status, membership, leadership, snapshots, upgrades, alarms and backups.

use axum::body::Body;
use axum::http::header;
use futures_util::{StreamExt as _, stream};
use serde_json::json;
use signpost_api::{self as types, headers};

use super::names::{self, EXACT_MAX, number};
use super::problem::HttpResult;
use super::request::{ApiRequest, CallerRequest};
use crate::answers::{Alarm, UpgradeFinished};
use crate::backup::{Backup, Origin, Source};
use crate::log::Member;
use crate::reads::Consistency;

/// `GET /v1/cluster`: this replica's own view.
pub(super) async fn status(request: ApiRequest) -> HttpResult {
    request.no_query()?;
    let service = &request.api.service;
    let (view, status) = (service.reads().view_unchecked(), service.status());
    let headers = request.api.headers(view.applied, Consistency::Local);
    Ok(headers.json(types::ClusterStatus {
        cluster: status.cluster.map(|cluster| cluster.to_string()),
        cluster_name: Some(status.cluster_name),
        node_id: status.node_id,
        role: status.role.to_string(),
        term: status.term,
        leader: status.leader,
        applied: view.applied,
        digest: format!("{:032x}", view.tables.digest()),
        members: status.members.into_iter().map(member).collect(),
    }))
}

fn member(Member { id, role, peer, http, remoting, disk_id }: Member) -> types::Member {
    types::Member { id, role: role.to_string(), peer, http, remoting, disk_id: disk_id.to_string() }
}

/// `POST /v1/cluster/members`: adds a learner.
pub(super) async fn add(mut request: CallerRequest) -> HttpResult {
    let (types::AddMember { id, peer }, due) = request.json().await?;
    names::within("id", id, 1, EXACT_MAX)?;
    names::address("peer", &peer)?;
    Ok(request.api.written(request.sender.add_member(id, peer, due).await?))
}

/// `POST /v1/cluster/members/{id}/promote`: makes a learner a voter.
pub(super) async fn promote(mut request: CallerRequest<String>) -> HttpResult {
    let id = number("id", &request.path)?;
    let due = request.no_body().await?;
    Ok(request.api.written(request.sender.promote_member(id, due).await?))
}

/// `DELETE /v1/cluster/members/{id}`: removes a replica for ever.
pub(super) async fn remove(mut request: CallerRequest<String>) -> HttpResult {
    let id = number("id", &request.path)?;
    let due = request.no_body().await?;
    Ok(request.api.written(request.sender.remove_member(id, due).await?))
}

/// `POST /v1/cluster/transfer`: transfers the leadership.
pub(super) async fn transfer(mut request: CallerRequest) -> HttpResult {
    let (types::TransferLeader { leader }, due) = request.json().await?;
    names::within("leader", leader, 1, EXACT_MAX)?;
    request.sender.transfer_leadership(leader, due).await?;
    Ok(request.api.status_answer(types::TransferLeader { leader }))
}

/// `POST /v1/cluster/snapshot`: saves a snapshot of this replica's tables.
pub(super) async fn snapshot(mut request: CallerRequest) -> HttpResult {
    let due = request.no_body().await?;
    let index = request.sender.save_snapshot(due).await?;
    Ok(request.api.status_answer(types::Written { index }))
}

/// `POST /v1/cluster/finish-upgrade`: from now on the log may hold what earlier releases cannot read.
pub(super) async fn finish_upgrade(mut request: CallerRequest) -> HttpResult {
    let due = request.no_body().await?;
    let UpgradeFinished { index, cluster_version } = request.sender.finish_upgrade(due).await?;
    Ok(request.api.answer(index, types::UpgradeFinished { index, cluster_version }))
}

/// `GET /v1/alarms`: the leader's alarms.
pub(super) async fn alarms(request: CallerRequest) -> HttpResult {
    request.no_query()?;
    let alarms = request.sender.alarms(request.deadline.at).await?;
    let alarm =
        |Alarm { kind, detail, age_ms, .. }| types::Alarm { kind, detail, age_ms: Some(age_ms) };
    let alarms = alarms.into_iter().map(alarm).collect();
    Ok(request.api.status_answer(types::Alarms { alarms }))
}

/// `POST /v1/alarms/{kind}/release`: an operator confirms an alarm. Confirming the mass-expiry alarm also releases the
/// brake.
pub(super) async fn release(mut request: CallerRequest<String>) -> HttpResult {
    names::broker_or_cluster("kind", &request.path)?;
    let due = request.no_body().await?;
    request.sender.release_alarm(request.path, due).await?;
    Ok(request.api.status_answer(json!({})))
}

/// `GET /v1/backup`: all tables at one index, as a file.
/// Each section is encoded when the connection has room for it, and other tasks run in between.
pub(super) async fn backup(request: ApiRequest) -> HttpResult {
    let cluster_name = request.api.service.config.cluster_name.clone();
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
        Ok::<_, !>(frame)
    });
    let kind = [(header::CONTENT_TYPE, headers::BACKUP), (header::CACHE_CONTROL, "no-store")];
    Ok(answer.added_to((kind, Body::from_stream(frames))))
}
