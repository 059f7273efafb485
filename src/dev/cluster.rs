//! The processes of `dev` and `demo`: started in order, stopped together.

use std::collections::BTreeMap;
use std::time::Duration;
use std::{fs, io};

use futures_util::future::join_all;
use signpost_client::types::{BrokerEntry, GroupMember};
use signpost_client::{Client, Options as ClientOptions, ReadMode};
use signpost_local::cluster::{LocalCluster, START_TIMEOUT};
use signpost_local::plan::replica_name;
use signpost_namesrv::http::{ADMIN_TOKEN_FILE, AdminToken, admin_token};
use tokio::time::Instant;

use super::plan::{BrokerPlan, PAIRS, Plan, REPLICAS};
use super::security::patiently;
use crate::failure::Failure;
use crate::serve::namesrv::RAFT_DIR;
use crate::{output, pid_file};

/// How long a process may take to stop. A broker may wait 5 s for the name cluster, and then 5 s for its clients.
const STOP_GRACE: Duration = Duration::from_secs(12);

/// A group of brokers, by the names of their processes.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Group {
    /// None while no master serves.
    pub(crate) master: Option<&'static str>,
    /// The master epoch.
    pub(crate) epoch: i32,
    /// The members that have every acknowledged message.
    pub(crate) in_sync: Vec<&'static str>,
}

/// Three replicas and some brokers on well-known ports. Their processes end when this process ends.
pub(crate) struct DevCluster {
    pub(crate) plan: Plan,
    pub(crate) local: LocalCluster,
    /// A client of all replicas.
    pub(crate) client: Client,
    /// Whether no replica had data before.
    is_new: bool,
    /// Keeps a second `dev` out of the directory. When that one ends, it would stop the processes in the pid files.
    _pid_file: fs::File,
}

impl DevCluster {
    /// Prepares the directories; nothing runs yet. All replicas get the same admin token, so that
    /// it does not matter which one is asked.
    pub(crate) fn prepare(plan: Plan) -> Result<Self, Failure> {
        let in_dir =
            |error| Failure::failed(format!("data directory {}: {error}", plan.data_dir.display()));
        let held = pid_file::take_if_free(&plan.pid_file_of("dev")).map_err(in_dir)?;
        let is_used = || {
            io::Error::other(
                "another `signpost dev` runs in it: stop that one, or give another --data-dir",
            )
        };
        let _pid_file = held.ok_or_else(is_used).map_err(in_dir)?;
        plan.check_ports().map_err(Failure::failed)?;
        let program = std::env::current_exe()?;
        let local = LocalCluster::new(&program, &plan.data_dir, plan.options()).map_err(in_dir)?;
        for id in REPLICAS {
            local.plan_replica(id, plan.replica(id));
        }
        let is_new = REPLICAS.iter().all(|id| !local.data_dir(*id).join(RAFT_DIR).exists());
        let token = share_token(&local).map_err(in_dir)?;
        let client = match &plan.security {
            None => local.client(ClientOptions::default())?,
            Some(files) => files.make(&plan.encrypted_replicas())?,
        };
        client.set_token(Some(token.secret().into()));
        Ok(Self { plan, local, client, is_new, _pid_file })
    }

    /// Finishes the upgrade of a new cluster; kept data may be of an earlier release. Enforces access control, if this
    /// cluster is to have it. That comes before the brokers start, so that their start proves that they are admitted.
    pub(crate) async fn set_up(&self) -> Result<(), Failure> {
        match &self.plan.security {
            // Groups need a finished upgrade, and a first start may have been interrupted before this call.
            None if self.is_new || *self.plan.brokers == PAIRS => {
                patiently(|| self.client.finish_upgrade()).await
            }
            None => Ok(()),
            Some(files) => files.enforce(&self.client).await,
        }
    }

    /// Starts these brokers, and waits until all are registered, and the members of groups are in sync.
    pub(crate) async fn start_brokers(&self, brokers: &[BrokerPlan]) -> Result<(), Failure> {
        for broker in brokers {
            let options = self.plan.broker_options(broker);
            self.local.start_broker(&[], broker.process, self.plan.broker(broker), options)?;
        }
        for broker in brokers {
            let deadline = Instant::now() + START_TIMEOUT;
            while let Some(missing) = self.missing_of(broker).await {
                self.local.keep_waiting(broker.process.into(), deadline, &missing).await?;
            }
        }
        Ok(())
    }

    /// What a starting broker has not done yet. `None` means that it is ready.
    async fn missing_of(&self, broker: &BrokerPlan) -> Option<String> {
        let BrokerPlan { process, name, .. } = broker;
        let listed = self.client.brokers(ReadMode::Linearizable).await;
        let is_it = |one: &BrokerEntry| self.plan.process_at(&one.address) == Some(*process);
        if !listed.is_ok_and(|listed| listed.value.brokers.iter().any(is_it)) {
            return Some(format!("{process} is not registered"));
        }
        let is_ready = |group: &Group| group.master.is_some() && group.in_sync.contains(process);
        let is_behind = broker.is_member()
            && !self.groups().await.is_some_and(|all| all.get(*name).is_some_and(is_ready));
        is_behind.then(|| format!("{process} is not in sync"))
    }

    /// The groups by name. `None` means that the call to the name cluster failed.
    pub(crate) async fn groups(&self) -> Option<BTreeMap<String, Group>> {
        let groups = self.client.groups().await.ok()?.value.groups.into_iter().map(|group| {
            let processes = |wanted: &dyn Fn(&GroupMember) -> bool| -> Vec<&'static str> {
                let members = group.members.iter().filter(|member| wanted(member));
                members.filter_map(|member| self.plan.process_at(&member.address)).collect()
            };
            let serving = group.master.filter(|_| group.problem.is_none());
            let master = processes(&|member| serving == Some(member.id)).pop();
            let in_sync = processes(&|member| member.in_sync);
            (group.name, Group { master, epoch: group.master_epoch, in_sync })
        });
        Some(groups.collect())
    }

    /// The live registrations, as some replica knows them.
    pub(crate) async fn registered(&self) -> Option<Vec<BrokerEntry>> {
        self.client.brokers(ReadMode::Local).await.ok().map(|answer| answer.value.brokers)
    }

    /// Stops everything, brokers first, because they unregister. That includes processes that a user
    /// has started in place of those that had ended.
    pub(crate) async fn stop(&self) {
        join_all(self.plan.brokers.iter().map(|broker| self.stop_one(broker.process))).await;
        let replicas = REPLICAS.map(replica_name);
        join_all(replicas.each_ref().map(|name| self.stop_one(name))).await;
    }

    async fn stop_one(&self, name: &str) {
        let begun = Instant::now();
        if let Some(mut process) = self.local.take(name) {
            process.stop(STOP_GRACE).await;
        }
        let problem = match pid_file::stop_holder(&self.plan.pid_file_of(name), STOP_GRACE).await {
            Ok(()) if begun.elapsed() < STOP_GRACE => return,
            Ok(()) => format!("{name} did not stop within {STOP_GRACE:?} and was killed"),
            Err(error) => format!("{name}, which was started again, goes on: {error}"),
        };
        output::complain(format!("signpost: {problem}"));
    }
}

/// Puts one admin token into every replica's data directory, before they create their own.
fn share_token(local: &LocalCluster) -> io::Result<AdminToken> {
    let [first, others @ ..] = REPLICAS.map(|id| local.data_dir(id));
    fs::create_dir_all(&first)?;
    let token = admin_token(&first)?;
    for other in others {
        fs::create_dir_all(&other)?;
        if !other.join(ADMIN_TOKEN_FILE).exists() {
            // `copy` keeps the mode: only the owner may read it.
            fs::copy(first.join(ADMIN_TOKEN_FILE), other.join(ADMIN_TOKEN_FILE))?;
        }
    }
    Ok(token)
}
