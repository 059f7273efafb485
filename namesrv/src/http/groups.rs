//! `/v1/groups`: broker groups, whose masters the name cluster elects.

use signpost_api as types;

use super::names;
use super::problem::HttpResult;
use super::request::{ApiRequest, CallerRequest};
use crate::answers::Written;
use crate::controller::{GroupCall, GroupState};
use crate::service::forwarding::milliseconds;

/// `GET /v1/groups`: all groups, as the leader sees them.
pub(super) async fn list(request: ApiRequest) -> HttpResult {
    request.query(&[])?;
    let states = request.api.service.group_states(None, request.deadline.at).await?;
    Ok(request.api.status_answer(types::GroupList { groups: states.iter().map(entry).collect() }))
}

/// `POST /v1/groups/{name}/election`: elects a master.
pub(super) async fn elect(mut request: CallerRequest<String>) -> HttpResult {
    names::registered("name", &request.path)?;
    request.query(&[])?;
    let (types::ElectMaster { member: id, force }, due) = request.json().await?;
    let call = GroupCall::Elect { id, force };
    let state: GroupState = request.sender.call_group((None, request.path), call, due).await?;
    Ok(request.api.answer(state.index, entry(&state)))
}

/// `PUT /v1/groups/{name}/preferred`: names the member that is to be the master whenever it is in sync, or none.
pub(super) async fn prefer(mut request: CallerRequest<String>) -> HttpResult {
    names::registered("name", &request.path)?;
    request.query(&[])?;
    let (types::PreferMaster { member }, due) = request.json().await?;
    let call = GroupCall::Prefer(member);
    let state: GroupState = request.sender.call_group((None, request.path), call, due).await?;
    Ok(request.api.answer(state.index, entry(&state)))
}

/// `DELETE /v1/groups/{name}`: forgets a group, or with `member` one of its members.
pub(super) async fn clean(mut request: CallerRequest<String>) -> HttpResult {
    names::registered("name", &request.path)?;
    let query = request.query(&["member", "force"])?;
    let member = query.number("member")?;
    let call = GroupCall::Clean { ids: member.map(|id| [id].into()), force: query.flag("force")? };
    let due = request.no_body().await?;
    let Written { index, .. } = request.sender.call_group((None, request.path), call, due).await?;
    Ok(request.api.written(index))
}

fn entry(state: &GroupState) -> types::GroupEntry {
    let GroupState { name, group, evidence, .. } = state;
    let members = group.members.iter().map(|(id, member)| {
        let heard = evidence.of(group, *id);
        let progress = heard.and_then(|heard| heard.beat.progress);
        types::GroupMember {
            id: *id,
            address: member.address.clone(),
            in_sync: group.in_sync.contains(id),
            alive: evidence.is_alive(group, *id),
            heard_ms: heard.map(|heard| milliseconds(heard.age)),
            log_epoch: progress.map(|progress| progress.epoch),
            max_offset: progress.map(|progress| progress.max_offset),
        }
    });
    let elections = group.elections.iter().map(|election| types::Election {
        index: election.index,
        master: election.master,
        master_epoch: election.master_epoch,
        cause: election.cause.name().to_owned(),
    });
    types::GroupEntry {
        name: name.clone(),
        cluster: group.cluster.clone(),
        master: group.master(),
        master_epoch: group.master_epoch,
        in_sync_epoch: group.in_sync_epoch,
        preferred: group.preferred,
        problem: state.why_no_master(),
        members: members.collect(),
        elections: elections.collect(),
    }
}
