//! Embedded brokers as the members of one group, and what tests ask of any member. `tests/interop` uses this, too.

use std::fmt::Debug;
use std::fs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use signpost_client::types::GroupEntry;
use signpost_remoting::send::SendHeader;
use signpost_remoting::{Client, RemotingCommand, request, response};
use signpost_testkit::wait::until_within;

use crate::support::calls::{ask, refusal};
use crate::support::cluster::{Cluster, Settings};
use crate::support::process::Process;

pub(crate) const NAME: &str = "broker-a";
pub(crate) const TOPIC: &str = "orders";
/// Neither silence nor lag ends anything in a test that does not ask for it, however busy the machine is.
const PATIENT: &str = "--slave-lag-max 100s";
/// Stock brokers pause for 5 s at several steps of a change of roles.
pub(crate) const STEP_WITHIN: Duration = Duration::from_secs(120);

/// Replicas that keep their leader on a busy machine. Other tests judge their warnings.
pub(crate) fn settings() -> Settings {
    let settings = Settings::default().allow(" WARN ");
    settings.option("heartbeat-interval", "200ms").option("election-timeout", "1000ms..2000ms")
}

/// Looks until there is an answer, for as long as one step may take.
pub(crate) async fn until<T, E: Debug, F: Future<Output = Result<T, E>>>(
    what: &str,
    look: impl FnMut() -> F,
) -> T {
    until_within(STEP_WITHIN, what, look).await
}

/// Makes a cluster a controller.
pub(crate) async fn upgrade(cluster: &Cluster) {
    until("the upgrade is finished", || cluster.command(1, "finish-upgrade")).await;
    cluster.converged().await;
}

/// An embedded broker, which may be started several times.
pub(crate) struct Member {
    pub(crate) address: SocketAddr,
    pub(crate) ha: SocketAddr,
    pub(crate) data_dir: PathBuf,
    pub(crate) namesrv: String,
    process: Option<Process>,
}

impl Member {
    /// It gets the third and the fourth of four ports in a row, as a stock broker does.
    pub(crate) fn prepare(cluster: &mut Cluster) -> Self {
        let mut row = [(); 4].map(|()| cluster.port());
        while row[3].port().wrapping_sub(row[0].port()) != 3 {
            row.rotate_left(1);
            row[3] = cluster.port();
        }
        let data_dir = cluster.path(&format!("member-{}", row[2].port()));
        Self { address: row[2], ha: row[3], data_dir, namesrv: cluster.namesrv(), process: None }
    }

    /// Starts it with these options, and with `--replicate sync` unless they say otherwise.
    pub(crate) fn start(&mut self, more: &str) {
        let patient = if more.contains("--slave-lag-max") { "" } else { PATIENT };
        let sync = if more.contains("--replicate") { "" } else { "--replicate sync" };
        self.start_alone(&format!("{sync} {patient} {more}"));
    }

    /// Starts it with only these options.
    pub(crate) fn start_alone(&mut self, more: &str) {
        let Self { address, data_dir, namesrv, .. } = &*self;
        let segments = if more.contains("--segment-size") { "" } else { "--segment-size 16MiB" };
        let line = format!(
            "broker --name {NAME} --namesrv {namesrv} --listen {address} --data-dir {} {segments} \
             --disk-clean-above 1 --disk-refuse-above 1 {more}",
            data_dir.display()
        );
        let log = data_dir.with_extension("log");
        self.process = Some(Process::signpost(&format!("member at {address}"), &[], &line, &log));
    }

    pub(crate) fn process(&mut self) -> &mut Process {
        self.process.as_mut().expect("it runs")
    }

    pub(crate) fn kill(&mut self) {
        self.process.take().expect("it runs").kill();
    }

    /// SIGTERM, and its end.
    pub(crate) async fn stop(&mut self) {
        self.process().terminate();
        assert!(self.process().ended().await.success());
        self.process = None;
    }
}

/// Waits until the group is as wished.
pub(crate) async fn group(
    cluster: &Cluster,
    what: &str,
    is_wanted: impl Fn(&GroupEntry) -> bool,
) -> GroupEntry {
    let client = cluster.client();
    until(what, || async {
        let groups = client.groups().await.map_err(|error| error.to_string())?.value.groups;
        groups.first().filter(|group| is_wanted(group)).cloned().ok_or(format!("{groups:?}"))
    })
    .await
}

/// Waits until the broker at this address is the master, and so many members are in sync and alive.
pub(crate) async fn led_by(cluster: &Cluster, master: SocketAddr, in_sync: usize) -> GroupEntry {
    let is_wanted = |group: &GroupEntry| {
        let members = || group.members.iter().filter(|member| member.in_sync && member.alive);
        members().count() == in_sync
            && members().any(|member| {
                Some(member.id) == group.master && member.address == master.to_string()
            })
    };
    group(cluster, &format!("{master} is the master, and {in_sync} are in sync"), is_wanted).await
}

/// A send to the first queue of a topic.
pub(crate) fn send(
    topic: &str,
    properties: &str,
    body: impl Into<bytes::Bytes>,
) -> RemotingCommand {
    let header = SendHeader {
        producer_group: "PG".to_owned(),
        topic: topic.to_owned(),
        default_topic: "TBW102".to_owned(),
        default_topic_queue_nums: 1,
        queue_id: 0,
        sys_flag: 0,
        born_timestamp_ms: 1_700_000_000_000,
        flag: 0,
        properties: properties.to_owned(),
        reconsume_times: 0,
        unit_mode: false,
        max_reconsume_times: None,
        batch: false,
        broker_name: None,
    };
    let code = request::SEND_MESSAGE_V2;
    RemotingCommand::request(code).with_ext(header.encode(code)).with_body(body.into())
}

/// Asks once. Any other answer than success is an error.
pub(crate) async fn done(
    client: &Client,
    to: SocketAddr,
    asked: RemotingCommand,
) -> Result<RemotingCommand, String> {
    let answer = ask(client, to, asked).await?;
    if answer.code == response::SUCCESS { Ok(answer) } else { Err(refusal(&answer)) }
}

/// Asks until the answer is a success. A message may be stored more than once.
pub(crate) async fn insist(
    client: &Client,
    to: SocketAddr,
    asked: RemotingCommand,
) -> RemotingCommand {
    until("a request succeeds", || done(client, to, asked.clone())).await
}

/// The segments of the commit log in this store, by name, without those that hold nothing. A stock broker makes its next
/// one early.
fn commit_log(store: &Path) -> Vec<(std::ffi::OsString, Vec<u8>)> {
    let files = fs::read_dir(store.join("commitlog")).into_iter().flatten().flatten();
    let files = files.map(|file| (file.file_name(), fs::read(file.path()).unwrap_or_default()));
    let mut files: Vec<_> =
        files.filter(|(_, bytes)| bytes.iter().take(8).any(|byte| *byte != 0)).collect();
    files.sort();
    files
}

/// Waits until the commit logs in two stores are equal, byte for byte.
pub(crate) async fn equal_logs(one: &Path, other: &Path) {
    until("the commit logs are equal", || async {
        let (one, other) = (commit_log(one), commit_log(other));
        if one == other && !one.is_empty() {
            return Ok(());
        }
        tokio::time::sleep(Duration::from_millis(200)).await;
        let first = one.iter().zip(&other).find(|(one, other)| one != other);
        let at = first.map(|(one, other)| {
            (one.0.clone(), one.1.iter().zip(&other.1).position(|(a, b)| a != b))
        });
        Err(format!("{} and {} files, which differ at {at:?}", one.len(), other.len()))
    })
    .await;
}
