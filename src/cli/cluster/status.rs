//! `signpost cluster status`: asks every replica, and judges what they answer together.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use itertools::Itertools as _;
use serde::Serialize;
use signpost_client::types::{Alarm, Alarms, ClusterStatus, Probe};

use crate::cli::target::Target;
use crate::failure::{FAILED, Failure, OK};
use crate::output::{self, Format, Table, cell};
use crate::probe::Prober;

/// What each replica of the cluster says, and whether all is well.
#[derive(Debug, Serialize)]
struct ClusterReport {
    /// All are of one cluster, all voters answer, and they agree on who leads.
    ok: bool,
    replicas: Vec<ReplicaReport>,
    /// The replicas of each cluster, when there are several.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    clusters: BTreeMap<String, Vec<u64>>,
    /// The alarms that the leader reports.
    alarms: Vec<Alarm>,
    /// How many voters answer, and how many there are. It is set only if too few answer for a quorum.
    #[serde(skip)]
    minority: Option<(usize, usize)>,
}

#[derive(Debug, Serialize)]
struct ReplicaReport {
    /// The address at which the replica was asked.
    http: String,
    #[serde(flatten)]
    answer: ReplicaAnswer,
    /// The problems that its `/readyz` reports.
    reasons: Vec<String>,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
enum ReplicaAnswer {
    Status(ClusterStatus),
    Error(String),
}

/// Asks the replicas given, and those that they name as members, each by itself, and shows what they answer.
pub(crate) async fn status(target: &Target, format: Format) -> Result<u8, Failure> {
    let prober = target.prober()?;
    let (mut replicas, mut asked, mut asking) =
        (Vec::new(), BTreeSet::new(), FuturesUnordered::new());
    let mut named = target.client()?.replicas();
    loop {
        for address in named {
            let address = address.trim_start_matches("http://").trim_end_matches('/');
            if !address.is_empty() && asked.insert(address.to_owned()) {
                asking.push(ReplicaReport::ask(&prober, address.to_owned()));
            }
        }
        let Some(replica) = asking.next().await else { break };
        let members = replica.status().into_iter().flat_map(|status| &status.members);
        named = members.map(|member| member.http.clone()).collect();
        replicas.push(replica);
    }
    replicas.sort_by(|one, other| one.http.cmp(&other.http));
    let mut report = judge(replicas);
    for leader in report.leaders() {
        let known = prober.json::<Alarms>(&leader, "/v1/alarms").await;
        report.alarms.extend(known.into_iter().flat_map(|known| known.alarms));
    }
    output::answer(format, &report, || report_table(&report))?;
    Ok(if report.ok { OK } else { FAILED })
}

impl ReplicaReport {
    async fn ask(prober: &Prober, http: String) -> Self {
        let (answer, ready) = match prober.status(&http).await {
            Ok(status) => (ReplicaAnswer::Status(status), prober.json(&http, "/readyz").await),
            Err(error) => (ReplicaAnswer::Error(error), None),
        };
        Self { http, answer, reasons: ready.map_or(Vec::new(), |probe: Probe| probe.reasons) }
    }

    fn status(&self) -> Option<&ClusterStatus> {
        match &self.answer {
            ReplicaAnswer::Status(status) => Some(status),
            ReplicaAnswer::Error(_) => None,
        }
    }

    fn refuses_access(&self) -> bool {
        matches!(&self.answer, ReplicaAnswer::Error(error) if error.starts_with("status 401"))
    }
}

impl ClusterReport {
    /// The number of the member at this HTTP address, according to the replica that has applied the most.
    fn member_at(&self, http: &str) -> Option<u64> {
        let statuses = self.replicas.iter().filter_map(ReplicaReport::status);
        let members = &statuses.max_by_key(|status| status.applied)?.members;
        // A replacement may have been given the address of a member that is not removed yet.
        members.iter().filter(|member| member.http == http).exactly_one().ok().map(|only| only.id)
    }

    /// The HTTP addresses of the replicas that say that they lead.
    fn leaders(&self) -> Vec<String> {
        let leads = |one: &&ReplicaReport| one.status().is_some_and(|said| said.role == "leader");
        self.replicas.iter().filter(leads).map(|replica| replica.http.clone()).collect()
    }
}

fn judge(mut replicas: Vec<ReplicaReport>) -> ClusterReport {
    // One replica may be known under two addresses, so duplicates by cluster and node id are dropped. Waiting replicas
    // all stay: they have no cluster yet, and two may have been given the same id by mistake.
    let mut seen = BTreeSet::new();
    replicas.retain(|replica| {
        let Some(status) = replica.status() else { return true };
        seen.insert((status.cluster.clone(), status.node_id)) || status.role == "waiting"
    });
    replicas.sort_by_key(|replica| replica.status().map_or(u64::MAX, |status| status.node_id));
    let statuses: Vec<&ClusterStatus> = replicas.iter().filter_map(ReplicaReport::status).collect();
    let leader = statuses.iter().find(|status| status.role == "leader").map(|s| s.node_id);
    let members = statuses.iter().max_by_key(|status| status.applied).map(|s| &s.members);
    let voters: Vec<_> = members.into_iter().flatten().filter(|m| m.role == "voter").collect();
    let answers_of = |id| statuses.iter().filter(move |status| status.node_id == id);
    let voters_agree = voters.iter().all(|voter| answers_of(voter.id).any(|s| s.leader == leader));
    let answering = voters.iter().filter_map(|voter| answers_of(voter.id).next()).count();
    let learners = || members.into_iter().flatten().filter(|member| member.role != "voter");
    let may_vote = |one: &&ReplicaReport| learners().all(|learner| learner.http != one.http);
    let refusing = replicas.iter().filter(may_vote).filter(|one| one.refuses_access()).count();
    let is_minority = !voters.is_empty() && 2 * (answering + refusing) <= voters.len();
    let minority = is_minority.then_some((answering, voters.len()));
    let ids = statuses.iter().filter_map(|status| Some((status.cluster.clone()?, status.node_id)));
    let mut clusters = BTreeMap::from_iter(ids.into_group_map());
    if clusters.len() == 1 {
        clusters.clear();
    }
    let ok = leader.is_some() && voters_agree && clusters.is_empty();
    ClusterReport { ok, replicas, clusters, alarms: Vec::new(), minority }
}

fn report_table(report: &ClusterReport) -> String {
    let mut table = Table::new(["ID", "ROLE", "TERM", "LEADER", "APPLIED", "DIGEST", "HTTP"]);
    // The replicas themselves report a lost quorum only after a while.
    let mut notes = report.minority.map_or_else(String::new, |(answering, voters)| {
        format!("only {answering} of {voters} voters answered, too few for a quorum\n")
    });
    for replica @ ReplicaReport { http, answer, reasons } in &report.replicas {
        notes.extend(reasons.iter().map(|reason| format!("{http}: {reason}\n")));
        match answer {
            ReplicaAnswer::Status(status) => {
                let ClusterStatus { node_id, role, term, leader, applied, digest, .. } = status;
                table.row([node_id, role, term, &cell(*leader), applied, digest, http]);
            }
            ReplicaAnswer::Error(error) => {
                let role = if replica.refuses_access() { "no-access" } else { "unreachable" };
                table.row([&cell(report.member_at(http)), &role, &"", &"", &"", &"", http]);
                notes.push_str(&format!("{http}: {error}\n"));
            }
        }
    }
    if !report.clusters.is_empty() {
        notes.push_str("these replicas belong to different clusters:\n");
        for (cluster, ids) in &report.clusters {
            notes.push_str(&format!("  {cluster}: replica {}\n", ids.iter().join(", ")));
        }
    }
    for Alarm { kind, detail, .. } in &report.alarms {
        // An alarm is left out if a replica has given the same text as a reason.
        if !report.replicas.iter().any(|replica| replica.reasons.contains(detail)) {
            notes.push_str(&format!("alarm {kind}: {detail}; {}\n", remedy(kind)));
        }
    }
    format!("{table}{notes}")
}

/// How an alarm ends.
fn remedy(kind: &str) -> String {
    let first = match kind {
        "mass-expiry" => "to have the missing brokers removed now",
        "broker-name-in-two-clusters" => "once each broker has a name of its own",
        _ => return "it ends by itself when its cause is fixed".to_owned(),
    };
    format!("{first}: `signpost cluster release {kind} --token-file …`")
}

#[cfg(test)]
mod tests {
    use signpost_client::types::Member;

    use super::*;

    fn member(id: u64, role: &str) -> Member {
        Member { id, role: role.to_owned(), http: format!("h:{id}"), ..Member::default() }
    }

    fn up(node_id: u64, role: &str, leader: Option<u64>) -> ReplicaReport {
        let members = vec![member(1, "voter"), member(2, "voter"), member(3, "learner")];
        let role = role.to_owned();
        answered(ClusterStatus { node_id, role, leader, members, ..ClusterStatus::default() })
    }

    fn answered(status: ClusterStatus) -> ReplicaReport {
        let http = format!("h:{}", status.node_id);
        ReplicaReport { http, answer: ReplicaAnswer::Status(status), reasons: Vec::new() }
    }

    fn down(http: &str) -> ReplicaReport {
        let answer = ReplicaAnswer::Error("failed: nobody there".to_owned());
        ReplicaReport { http: http.to_owned(), answer, reasons: Vec::new() }
    }

    #[test]
    fn a_cluster_is_well_when_every_voter_answers_and_follows_one_leader() {
        assert!(judge(vec![up(2, "follower", Some(1)), up(1, "leader", Some(1))]).ok);
        let learner_down = vec![up(1, "leader", Some(1)), up(2, "follower", Some(1)), down("h:3")];
        assert!(judge(learner_down).ok, "a learner does not count");
        assert!(!judge(vec![up(1, "leader", Some(1)), down("h:2")]).ok);
        assert!(!judge(vec![up(1, "follower", Some(2)), up(2, "follower", None)]).ok);
        assert!(!judge(vec![up(1, "leader", Some(1)), up(2, "follower", None)]).ok);
        assert!(!judge(vec![down("h:1")]).ok);
        assert!(!judge(Vec::new()).ok);
    }

    #[test]
    fn replicas_of_different_clusters_are_no_cluster() {
        let alone = |node_id, cluster: &str| {
            let members = vec![member(node_id, "voter")];
            let (cluster, leader) = (Some(cluster.to_owned()), Some(node_id));
            let (role, rest) = ("leader".to_owned(), ClusterStatus::default());
            answered(ClusterStatus { cluster, node_id, role, leader, members, ..rest })
        };
        assert!(judge(vec![alone(1, "a")]).ok);
        for other in [alone(2, "b"), alone(1, "b")] {
            let report = judge(vec![alone(1, "a"), other]);
            assert!(!report.ok);
            assert_eq!(report.leaders().len(), 2);
            let expected = "belong to different clusters:\n  a: replica 1\n  b: ";
            signpost_testkit::assert_contains(&report_table(&report), &[expected]);
        }
    }

    #[test]
    fn reasons_and_alarms_are_shown_once_and_an_alarm_says_how_it_ends() {
        let mut lonely = up(1, "leader", None);
        lonely.reasons.push("no quorum".to_owned());
        let mut report = judge(vec![lonely, down("h:2")]);
        assert!(!report.ok);
        let alarm = |kind: &str, detail: &str| Alarm {
            kind: kind.to_owned(),
            detail: detail.to_owned(),
            age_ms: None,
        };
        report.alarms = vec![alarm("mass-expiry", "6 of 9"), alarm("no-quorum", "no quorum")];
        let shown = report_table(&report);
        assert!(shown.contains("alarm mass-expiry: 6 of 9; "), "{shown}");
        assert!(shown.contains("`signpost cluster release mass-expiry"), "{shown}");
        assert_eq!(shown.matches("no quorum").count(), 1, "{shown}");
        assert!(shown.contains("\nh:1: no quorum\n"), "{shown}");
    }

    #[test]
    fn a_replica_under_two_addresses_is_one() {
        let report = judge(vec![up(1, "leader", Some(1)), up(1, "leader", Some(1)), down("h:2")]);
        assert_eq!(report.replicas.len(), 2);
        let shown = report_table(&report);
        assert_eq!(shown.lines().count(), 5, "headers, one up, one down, two notes:\n{shown}");
        assert!(shown.contains("\n2   unreachable"), "`remove` needs its number:\n{shown}");
        assert!(shown.contains("only 1 of 2 voters answered, too few for a quorum"), "{shown}");
        let json = serde_json::to_value(&report).expect("JSON");
        assert_eq!(json["replicas"][0]["status"]["nodeId"], 1);
        assert_eq!(json["replicas"][1]["error"], "failed: nobody there");
        for (http, minority) in [("h:2", None), ("forwarded:1", None), ("h:3", Some((1, 2)))] {
            let answer = ReplicaAnswer::Error("status 401".to_owned());
            let replicas = vec![up(1, "leader", Some(1)), ReplicaReport { answer, ..down(http) }];
            assert_eq!(judge(replicas).minority, minority, "a learner that refuses is not counted");
        }
    }
}
