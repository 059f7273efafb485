//! Broker groups, whose masters the name cluster elects. While access control is enforced, changes need an administrator.

use hyper::Method;

use super::{CallResult, Client};
use crate::call::{Floor, Request};
use crate::types::headers::encode_name;
use crate::types::{ElectMaster, GroupEntry, GroupList, PreferMaster, Written};

impl Client {
    /// `GET /v1/groups`: all groups, as the leader sees them.
    pub async fn groups(&self) -> CallResult<GroupList> {
        self.json(&Request::read("/v1/groups", Floor::NotIndexed)).await
    }

    /// `POST /v1/groups/{name}/election`: makes another member the master.
    ///
    /// # Errors
    /// 404: there is no such group. 409: the member is unknown, dead or not in sync.
    pub async fn elect_master(&self, group: &str, elect: &ElectMaster) -> CallResult<GroupEntry> {
        self.json(&Request::admin_change(Method::POST, path(group, "/election")).body(elect)?).await
    }

    /// `PUT /v1/groups/{name}/preferred`: this member is made the master whenever it is in sync.
    pub async fn prefer_master(&self, group: &str, member: Option<u64>) -> CallResult<GroupEntry> {
        let prefer = PreferMaster { member };
        self.json(&Request::admin_change(Method::PUT, path(group, "/preferred")).body(&prefer)?)
            .await
    }

    /// `DELETE /v1/groups/{name}`: forgets one member, or the whole group. `force`: even if they are alive.
    pub async fn clean_group(
        &self,
        group: &str,
        member: Option<u64>,
        force: bool,
    ) -> CallResult<Written> {
        let request = Request::admin_change(Method::DELETE, path(group, ""));
        self.json(&request.query("force", force).optional("member", member)).await
    }
}

fn path(group: &str, rest: &str) -> String {
    format!("/v1/groups/{}{rest}", encode_name(group))
}
