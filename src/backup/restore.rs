//! `restore` and `force-new-cluster`. Both prepare the data directory of one replica, from which a new cluster begins
//! ([`signpost_raft::recovery`]). They differ in where the tables come from.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use serde::Serialize;
use signpost_client::types::AccessMode;
use signpost_namesrv::backup::{Backup, LockedKey};
use signpost_raft::network::{Tcp, secured_dialling};
use signpost_raft::recovery::{NewCluster, PeerProblem, StoppedReplica};
use tokio::time::{Instant, sleep};

use super::directory::{self, StoppedDirectory};
use super::former_members::FormerMembers;
use super::{FirstReplica, ForceNewCluster, Restore, file};
use crate::cli::Command;
use crate::failure::{Failure, about};
use crate::output::{self, Format};
use crate::serve::namesrv;
use crate::{settings, units};

/// The pause before a replica that has not answered is asked again.
const ASK_INTERVAL: Duration = Duration::from_millis(100);

/// What an operator must know before confirming `force-new-cluster`.
const RISKS: &str = "\
    writes that only other replicas have are lost, even if they were acknowledged; among them may be revocations of \
    credentials\n\
    a member that a firewall hides seems to be down, too: make sure that none runs\n\
    if another disk is left, use the one whose log has the highest term, and then the highest index\n\
    no other replica may ever be started with its former data again";

pub(super) async fn restore(options: &Restore, format: Format) -> Result<(), Failure> {
    let mut plan = RestorePlan::of(&options.first)?;
    directory::check_unused(&plan.replica.data_dir)?;
    let mut backup = file::read(&options.file)?;
    let restored = plan.prepare(&mut backup).await?;
    directory::create(&plan.replica.data_dir, &plan.cluster, &backup)?;
    Ok(output::answer(format, &restored, || restored.lines())?)
}

pub(super) async fn force(options: &ForceNewCluster, format: Format) -> Result<(), Failure> {
    let mut plan = RestorePlan::of(&options.first)?;
    let dir = plan.replica.data_dir.clone();
    let stopped = StoppedDirectory::lock(&dir)?;
    let (mut backup, former) = stopped.read(&dir)?;
    if (former.node_id, &former.cluster_name) != (plan.replica.node_id, &plan.replica.cluster_id) {
        let (id, name) = (former.node_id, &former.cluster_name);
        let why =
            format!("it belongs to replica {id} of {name:?}: check --node-id and --cluster-id");
        return Err(about(&dir, why));
    }
    if former.removed {
        return Err(about(
            &dir,
            "its replica was removed from the cluster, and has received nothing since: use the directory of a \
             member. If there is none, use `signpost backup save --from-dir` and `restore`",
        ));
    }
    let members = FormerMembers::ask(&plan.cluster, &former, &options.assume_down).await?;
    if options.confirm != Some(former.cluster) {
        output::complain(log_of(&former) + &members.lines() + RISKS);
        let locked = backup.locked_keys(plan.secrets_key_file.as_deref());
        if let count @ 1.. = locked.map_err(Failure::usage)?.len() {
            output::complain(format!(
                "this replica cannot decrypt {count} of the signing keys: give it the cluster's secrets.key \
                 (--secrets-key-file)"
            ));
        }
        if stopped.data_before(former.cluster).exists() {
            output::complain(
                "an earlier force-new-cluster has made this cluster. If you have not started the replica since, just start it",
            );
        }
        return Err(Failure::failed(format!(
            "nothing is changed. To give up this cluster, add --confirm {} before `--`",
            former.cluster
        )));
    }
    let others = plan.peers.iter().filter(|(id, _)| **id != former.node_id);
    members.check_left_out(&Vec::from_iter(others.map(|(_, address)| address)))?;
    let mut restored = plan.prepare(&mut backup).await?;
    restored.former_data = Some(stopped.replace(&plan.cluster, &backup)?);
    Ok(output::answer(format, &restored, || log_of(&former) + &restored.lines())?)
}

/// How far the log of a stopped replica reaches.
pub(super) fn log_of(replica: &StoppedReplica) -> String {
    let StoppedReplica { cluster, node_id, committed, last_index, last_term, .. } = replica;
    let mut text = format!(
        "the log of replica {node_id} of cluster {cluster} ends in term {last_term} at index {last_index}\n"
    );
    if last_index > committed {
        text += &format!(
            "it did not know whether the entries after index {committed} were committed. They count, because they \
             may have been acknowledged; so writes may take effect that were not\n"
        );
    }
    text
}

/// The replica from which a cluster is to begin, and that cluster.
struct RestorePlan {
    replica: Box<namesrv::NamesrvArgs>,
    peers: BTreeMap<u64, String>,
    secrets_key_file: Option<PathBuf>,
    wait_for_peers: Duration,
    cluster: NewCluster,
}

impl RestorePlan {
    /// Reads the replica's options as its start does.
    fn of(first: &FirstReplica) -> Result<Self, Failure> {
        let wrong = |why| Failure::usage(format!("the options of the replica, after `--`: {why}"));
        let command = ["signpost", "namesrv"].map(OsString::from);
        // Operators copy the replica's whole command line from its systemd unit.
        let is_ours = |program| Path::new(program).ends_with("signpost");
        let options = match &first.options[..] {
            [name, options @ ..] if name == "namesrv" => options,
            [program, name, options @ ..] if name == "namesrv" && is_ours(program) => options,
            options => options,
        };
        let settings = settings::read(&[&command[..], options].concat());
        let settings = settings.map_err(|refused| wrong(refused.problems.join("; ")))?;
        let Command::Namesrv(replica) = settings.cli.command else {
            return Err(wrong("they are not those of `signpost namesrv`".to_owned()));
        };
        crate::serve::replica_config::check(&replica).map_err(wrong)?;
        let peers = units::peers_by_id(&replica.peers).map_err(wrong)?;
        let id = replica.node_id;
        let Some(address) = peers.get(&id) else {
            return Err(wrong(format!(
                "peers: expected all replicas of the new cluster, {id} too"
            )));
        };
        let security = replica.security.load().map_err(wrong)?;
        let network = secured_dialling(Arc::new(Tcp), &security.peers);
        let cluster = NewCluster::new(&replica.cluster_id, id, address, network);
        let (secrets_key_file, wait_for_peers) = (security.secrets_key_file, first.wait_for_peers);
        Ok(Self { replica, peers, secrets_key_file, wait_for_peers, cluster })
    }

    /// Waits until all other replicas answer as empty, and removes masters and pending changes from the tables. It writes nothing.
    async fn prepare(&mut self, backup: &mut Backup) -> Result<Restored, Failure> {
        let locked_keys = backup.locked_keys(self.secrets_key_file.as_deref());
        let locked_keys = locked_keys.map_err(Failure::usage)?;
        let begun = Instant::now();
        for (id, address) in self.peers.iter().filter(|(id, _)| **id != self.replica.node_id) {
            let mut has_told = false;
            while let Err(problem) = self.cluster.add_voter(*id, address).await {
                let advice = match problem {
                    PeerProblem::Silent { .. } if begun.elapsed() < self.wait_for_peers => {
                        if !std::mem::replace(&mut has_told, true) {
                            let patience = units::exact_duration(self.wait_for_peers);
                            output::complain(format!("waiting up to {patience}: {problem}"));
                        }
                        sleep(ASK_INTERVAL).await;
                        continue;
                    }
                    PeerProblem::Silent { .. } => {
                        "\nAll other replicas in --peers must run, with empty data directories. If one \
                         cannot be started, leave it out of --peers everywhere, and add it later"
                    }
                    PeerProblem::Unfit(_) => "",
                };
                return Err(Failure::failed(format!("nothing is changed: {problem}{advice}")));
            }
        }
        Ok(Restored {
            cluster: self.cluster.uuid().to_string(),
            former_cluster: backup.header.origin.cluster.to_string(),
            index: backup.header.origin.index,
            replica: self.replica.node_id,
            voters: self.peers.keys().copied().collect(),
            forgotten_changes: backup.tables.forget_pending_topics(),
            groups_without_master: backup.tables.forget_masters(),
            access_mode: backup.tables.access().mode(),
            locked_keys,
            former_data: None,
        })
    }
}

/// What was done, and what is left to the operator.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
struct Restored {
    cluster: String,
    former_cluster: String,
    index: u64,
    replica: u64,
    voters: Vec<u64>,
    /// Topics whose changes some brokers had not confirmed.
    forgotten_changes: Vec<String>,
    /// How many broker groups wait for a running master, or for an operator.
    groups_without_master: usize,
    access_mode: AccessMode,
    locked_keys: Vec<LockedKey>,
    #[serde(skip_serializing_if = "Option::is_none")]
    former_data: Option<PathBuf>,
}

impl Restored {
    fn lines(&self) -> String {
        let Self { cluster, former_cluster, index, replica, voters, .. } = self;
        let mut lines = vec![format!(
            "the new cluster {cluster} has the tables of {former_cluster} at index {index}, and the voters {voters:?}"
        )];
        lines.push(format!("access control is in the mode {}, as at that index", self.access_mode));
        if let Some(dir) = &self.former_data {
            lines.push(format!("the former data is kept in {}", dir.display()));
        }
        lines.extend(self.forgotten_changes.iter().map(|topic| {
            format!("some brokers had not confirmed the last change of topic {topic:?}: check it, and repeat it if need be")
        }));
        if self.groups_without_master > 0 {
            let advice = "broker groups are read-only until they elect a master. Start all their members; `signpost groups` says if one needs an election by hand";
            lines.push(advice.to_owned());
        }
        if !self.locked_keys.is_empty() {
            lines.push(
                "this replica cannot decrypt these signing keys. Give all replicas the former secrets.key \
                 (--secrets-key-file), or remove all of these keys and then import them anew:"
                    .to_owned(),
            );
        }
        lines.extend(self.locked_keys.iter().map(|LockedKey { credential, access_key }| {
            let access_key = access_key.escape_debug();
            match credential {
                Some(name) => {
                    format!("  key:{access_key} of the credential {}", name.escape_debug())
                }
                None => format!(
                    "  {access_key}, with which replicas call brokers (signpost access broker-key)"
                ),
            }
        }));
        lines.push(format!("now start replica {replica}\n"));
        lines.join("\n")
    }
}
