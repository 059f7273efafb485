//! Asks the replicas of a cluster for their status, and waits until its processes are up.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use signpost_client::types::ClusterStatus;
use signpost_client::{Options, ReadMode};
use tokio::time::{Instant, sleep};

use super::{LOOK_INTERVAL, LocalCluster};
use crate::http::{Answer, read_status};
use crate::log::tail;
use crate::plan::ProcessName;
use crate::process::describe_exit;
use crate::{Error, lock};

/// How long one replica may take to tell its status.
const STATUS_TIMEOUT: Duration = Duration::from_millis(500);

impl LocalCluster {
    /// Waits until a replica is ready. Fails when it ends, or time is up.
    pub async fn until_ready(&self, id: u64, within: Duration) -> Result<(), Error> {
        let begun = Instant::now();
        loop {
            let why = match self.get(id, "/readyz").await {
                Ok(answer) if answer.status == 200 => return Ok(()),
                Ok(answer) => answer.text(),
                Err(why) => why,
            };
            let missing = format!("replica {id} is not ready ({why})");
            self.keep_waiting(id.into(), begun + within, &missing).await?;
        }
    }

    /// Waits until a broker is registered. Fails when it ends, or time is up.
    pub async fn until_registered(&self, name: &str, within: Duration) -> Result<(), Error> {
        let (begun, client) = (Instant::now(), self.client(Options::default())?);
        loop {
            let listed = client.brokers(ReadMode::Linearizable).await;
            if listed.is_ok_and(|listed| listed.value.brokers.iter().any(|b| b.name == name)) {
                return Ok(());
            }
            let missing = format!("{name} is not registered");
            self.keep_waiting(name.into(), begun + within, &missing).await?;
        }
    }

    /// Waits a moment for something that a process is to do, unless it has ended or time is up.
    /// The error begins with `missing`, and shows the end of the process's log.
    pub async fn keep_waiting(
        &self,
        name: ProcessName,
        deadline: Instant,
        missing: &str,
    ) -> Result<(), Error> {
        let ended = self.exit_status(name.clone()).map(describe_exit);
        if ended.is_some() || Instant::now() > deadline {
            let how = ended.unwrap_or_else(|| "time is up".to_owned());
            let tail = tail(&self.log_path(name.clone()));
            let message = format!("{missing}: {}: {how}; the end of its log:\n{tail}", name.0);
            return Err(Error::new(message));
        }
        sleep(LOOK_INTERVAL).await;
        Ok(())
    }

    /// The status of a replica.
    pub async fn status(&self, id: u64) -> Result<ClusterStatus, String> {
        read_status(&self.get(id, "/v1/cluster").await?)
    }

    async fn get(&self, id: u64, path: &str) -> Result<Answer, String> {
        let replica = self.plan(id).ok_or_else(|| format!("there is no replica {id}"))?;
        let caller = Arc::clone(lock(&self.callers).entry(id).or_default());
        let mut caller = caller.lock().await;
        caller.get(replica.http, path, STATUS_TIMEOUT).await
    }

    /// The status of each replica; `None` for those that do not answer.
    pub async fn statuses(&self) -> BTreeMap<u64, Option<ClusterStatus>> {
        let asked =
            self.ids().into_iter().map(|id| async move { (id, self.status(id).await.ok()) });
        join_all(asked).await.into_iter().collect()
    }
}

/// Term and number of the leader: of the replicas that say that they lead, the one with the highest term.
#[must_use]
pub fn leader_of(statuses: &BTreeMap<u64, Option<ClusterStatus>>) -> Option<(u64, u64)> {
    let leading = statuses.values().flatten().filter(|status| status.role == "leader");
    leading.map(|status| (status.term, status.node_id)).max()
}
