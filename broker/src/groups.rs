//! The settings of consumer groups, persisted. A group is made when its first member comes, with
//! RocketMQ's defaults. Source: RocketMQ `SubscriptionGroupManager`.

use std::collections::BTreeMap;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use signpost_remoting::body::SubscriptionGroup;
use signpost_remoting::message::TOOLS_GROUP;
use signpost_remoting::response;

use crate::names;
use crate::refused::Refused;
use crate::table_file::{Table, TableFile, TableVersion, change_in_task};

/// The maximum number of retries, and queues of a retry topic, that a group may have.
const SETTING_MAX: i32 = 1024;

pub(crate) type GroupsByName = BTreeMap<String, SubscriptionGroup>;

/// All groups, in the format of RocketMQ's `subscriptionGroup.json`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct GroupTable {
    pub(crate) data_version: TableVersion,
    #[serde(rename = "subscriptionGroupTable")]
    pub(crate) groups: GroupsByName,
}

impl Table for GroupTable {
    type Version = TableVersion;
    type Entry = SubscriptionGroup;

    fn parts(&mut self) -> (&mut TableVersion, &mut GroupsByName) {
        (&mut self.data_version, &mut self.groups)
    }
}

pub(crate) struct Groups {
    file: TableFile<GroupTable>,
    limit: usize,
}

impl Groups {
    /// Reads the table; without a file it is empty.
    pub(crate) fn open(path: PathBuf, limit: usize) -> io::Result<Self> {
        Ok(Self { file: TableFile::open(path, "table of groups", |_| false)?, limit })
    }

    pub(crate) fn table(&self) -> Arc<GroupTable> {
        self.file.get()
    }

    pub(crate) fn get(&self, name: &str) -> Option<SubscriptionGroup> {
        self.file.look().groups.get(name).cloned()
    }

    pub(crate) fn has(&self, name: &str) -> bool {
        name == TOOLS_GROUP || self.file.look().groups.contains_key(name)
    }

    /// A group's settings, created with RocketMQ's defaults if there are none.
    pub(crate) async fn ensure(self: &Arc<Self>, name: &str) -> Result<SubscriptionGroup, Refused> {
        if let Some(known) = self.get(name) {
            return Ok(known);
        }
        let made = SubscriptionGroup::named(name);
        if name == TOOLS_GROUP {
            return Ok(made);
        }
        let this = Arc::clone(self);
        change_in_task(async move { this.put(made, false).await }).await
    }

    /// Creates or changes a group's settings.
    pub(crate) async fn set(&self, group: SubscriptionGroup) -> Result<(), Refused> {
        if !(-1..=SETTING_MAX).contains(&group.retry_max_times) {
            return Err(Refused::system("the group's retryMaxTimes must be from -1 to 1024"));
        }
        if !(0..=SETTING_MAX).contains(&group.retry_queue_nums) {
            return Err(Refused::system("the group's retryQueueNums must be from 0 to 1024"));
        }
        self.put(group, true).await.map(drop)
    }

    pub(crate) async fn remove(&self, name: &str) -> Result<(), Refused> {
        self.file.set(name, None).await
    }

    /// Replaces the groups with those of a master, which has checked them.
    pub(crate) async fn replace(&self, groups: GroupsByName) -> Result<(), Refused> {
        self.file.replace(|table| table.groups = groups).await
    }

    /// Writes the table in one file; see [`TableFile::finish`].
    pub(crate) fn finish(&self) {
        self.file.finish();
    }

    async fn put(
        &self,
        group: SubscriptionGroup,
        replace: bool,
    ) -> Result<SubscriptionGroup, Refused> {
        let (name, limit) = (&group.group_name, self.limit);
        names::check_group(name)?;
        let decide = |table: &GroupTable| match table.groups.get(name) {
            Some(known) if !replace => Ok(Some(known.clone())),
            None if table.groups.len() >= limit => {
                let text =
                    format!("subscription group not made: there are {limit} groups, the limit");
                Err(Refused::new(response::SUBSCRIPTION_GROUP_NOT_EXIST, text))
            }
            _ => Ok(Some(group.clone())),
        };
        Ok(self.file.change(name, decide, |_| ()).await?.unwrap_or(group))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::table_file::tests::assert_unpolled_change_blocks_no_other;

    #[tokio::test]
    async fn a_frozen_client_does_not_keep_others_from_making_groups() {
        let directory = tempfile::tempdir().unwrap();
        let groups = Arc::new(Groups::open(directory.path().join("groups.json"), 9).unwrap());
        assert_unpolled_change_blocks_no_other(&groups.file, |name| groups.ensure(name)).await;
    }

    #[tokio::test]
    async fn groups_are_made_once_changed_and_bounded() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("groups.json");
        let groups = Arc::new(Groups::open(path.clone(), 2).unwrap());
        assert_eq!(groups.ensure("g").await, Ok(SubscriptionGroup::named("g")));
        let strict = SubscriptionGroup { retry_max_times: 2, ..SubscriptionGroup::named("g") };
        groups.set(strict.clone()).await.unwrap();
        assert_eq!(groups.ensure("g").await, Ok(strict.clone()));
        let late = groups.put(SubscriptionGroup::named("g"), false).await;
        assert_eq!(late, Ok(strict), "an automatic creation does not undo an operator's settings");
        groups.ensure("a@b").await.unwrap_err();
        groups.ensure("h").await.unwrap();
        let refused = groups.ensure("i").await.unwrap_err();
        assert_eq!(refused.code, response::SUBSCRIPTION_GROUP_NOT_EXIST, "there are two");
        assert!(groups.ensure(TOOLS_GROUP).await.is_ok(), "a look needs no place");
        assert_eq!(*Groups::open(path.clone(), 2).unwrap().table(), *groups.table());
        groups.remove("h").await.unwrap();
        groups.ensure("i").await.unwrap();
        let names: Vec<_> = groups.table().groups.keys().cloned().collect();
        assert_eq!(names, ["g", "i"]);
        let many = SubscriptionGroup { retry_queue_nums: 2000, ..SubscriptionGroup::named("g") };
        assert!(groups.set(many).await.is_err());
    }
}
