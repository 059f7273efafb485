//! How a replica is set up.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use uuid::Uuid;

use crate::machine::NodeId;

/// How a replica is set up. Its durations are measured with tokio's clock, which a simulation can replace.
#[derive(Debug, Clone)]
pub struct Config {
    /// The number of this replica. It is above 0, and no other replica ever gets it.
    pub node_id: NodeId,
    /// The name of the cluster. It protects against peers with wrong addresses. The bootstrap also gives the cluster a
    /// uuid, which identifies it.
    pub cluster_name: String,
    /// The replicas that bootstrap the cluster, including this one, with the addresses of their ports for other replicas
    /// (`host:port`). Host names are resolved for each connection. After the bootstrap the membership takes precedence.
    pub peers: BTreeMap<NodeId, String>,
    /// The address of this replica's HTTP port, which the other replicas tell to clients.
    pub http_advertise: String,
    /// The address of this replica's port for the application's own protocol, which the other replicas tell to clients.
    /// It is empty if there is no such port.
    pub remoting_advertise: String,
    /// Whether an empty replica waits to be added to a running cluster, instead of taking part in the bootstrap.
    pub join: bool,
    /// A follower that hears no leader stands for election after `max` plus a random time from `min` to `max`. A leader
    /// without a quorum accepts writes for `max`.
    pub election_timeout_min: Duration,
    /// See `election_timeout_min`.
    pub election_timeout_max: Duration,
    /// How often a leader sends heartbeats.
    pub heartbeat_interval: Duration,
    /// The number of entries after which a snapshot is made.
    pub snapshot_every_entries: u64,
    /// The number of entries that stay in the log although a snapshot covers them. A follower that was away for a moment
    /// catches up from them, and does not need the whole snapshot.
    pub log_keep_entries: u64,
    /// The approximate limit of the log, in bytes. A snapshot is made at half of it.
    pub log_bytes_max: u64,
    /// The largest number of commands that are proposed at the same time. Further ones fail with
    /// [`ProposeError::Overloaded`](crate::replica::ProposeError::Overloaded), or wait if they have no deadline.
    pub proposals_max: usize,
    /// The seed for the randomness of elections.
    pub seed: u64,
    /// A new random value for each process. It identifies the process, and an empty data directory gets it as its id.
    pub fresh_disk_id: Uuid,
    /// The file for the apply journal, if one is to be written.
    pub journal: Option<PathBuf>,
}

/// How long the answer to a heartbeat or a vote may take. It is as long as openraft allows, which is less than the
/// shortest election timeout, because the network may be slow and the other machine busy.
pub(crate) fn answer_timeout(election_timeout_min: Duration) -> Duration {
    election_timeout_min / 10 * 9
}

impl Config {
    /// A replica for tests, without peers. It has the program's default times, and limits that a test does not reach by
    /// accident.
    pub fn for_tests(node_id: NodeId, cluster_name: &str) -> Config {
        Config {
            node_id,
            cluster_name: cluster_name.to_owned(),
            peers: BTreeMap::new(),
            http_advertise: format!("http-of-{node_id}:1"),
            remoting_advertise: format!("remoting-of-{node_id}:2"),
            join: false,
            election_timeout_min: Duration::from_millis(150),
            election_timeout_max: Duration::from_millis(250),
            heartbeat_interval: Duration::from_millis(50),
            snapshot_every_entries: 1_000_000,
            log_keep_entries: 1_000,
            log_bytes_max: 1 << 30,
            proposals_max: 1_000,
            seed: node_id,
            fresh_disk_id: Uuid::new_v4(),
            journal: None,
        }
    }

    /// Whether this replica would bootstrap a cluster without asking any other, if its data directory were empty.
    pub(crate) fn lists_only_itself(&self) -> bool {
        !self.join && self.peers.keys().eq([&self.node_id])
    }

    /// Checks this configuration.
    pub fn validate(&self) -> Result<(), String> {
        if self.node_id == 0 {
            return Err("node-id: expected a number above 0".into());
        }
        if self.cluster_name.is_empty() || self.cluster_name.len() > 255 {
            return Err("cluster-id: expected a name of 1 to 255 bytes".into());
        }
        if self.log_bytes_max < 1024 * 1024 {
            return Err("log-bytes-max: expected at least 1 MiB".into());
        }
        let (min, max) = (self.election_timeout_min, self.election_timeout_max);
        if min.as_millis() == 0 || max.as_millis() <= min.as_millis() {
            let expected =
                "expected MIN..MAX with 0 < MIN < MAX, after rounding down to milliseconds";
            return Err(format!("election-timeout: {expected}"));
        }
        if self.heartbeat_interval.is_zero() {
            return Err("heartbeat-interval: expected a time above 0".into());
        }
        if self.heartbeat_interval * 2 > min {
            return Err(format!(
                "election-timeout: MIN must be at least twice the heartbeat interval ({} ms)",
                self.heartbeat_interval.as_millis()
            ));
        }
        Ok(())
    }

    pub(crate) fn openraft(&self) -> openraft::Config {
        let ms = |duration: Duration| u64::try_from(duration.as_millis()).unwrap_or(u64::MAX);
        openraft::Config {
            cluster_name: self.cluster_name.clone(),
            election_timeout_min: ms(self.election_timeout_min),
            election_timeout_max: ms(self.election_timeout_max),
            // Openraft also uses this as the timeout of an answer. `leadership::send_heartbeats` sends the heartbeats.
            heartbeat_interval: ms(answer_timeout(self.election_timeout_min)),
            enable_heartbeat: false,
            snapshot_policy: openraft::SnapshotPolicy::LogsSinceLast(self.snapshot_every_entries),
            max_in_snapshot_log_to_keep: self.log_keep_entries,
            max_payload_entries: 256,
            // Followers write the entries while the leader still syncs them.
            broadcast_submitted_on_append: Some(true),
            enable_pre_vote: Some(true),
            // A restarted leader must be elected again.
            enable_leader_restore: Some(false),
            // A follower whose disk was restored from a copy is sent the entries that it lacks. Without this
            // setting only a new leader would send them, and the follower would serve old tables until then. This loses
            // nothing: its votes count as before, and what a quorum has accepted stays committed.
            allow_log_reversion: Some(true),
            backoff: Some("50ms 100ms 200ms ...500ms".into()),
            ..openraft::Config::default()
        }
    }
}
