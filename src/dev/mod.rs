//! `signpost dev`: starts a local cluster, prints where everything is, and reports what happens to it until it is
//! stopped. It restarts nothing by itself, because users want to see what a failure does.
//!
//! | module | holds |
//! | --- | --- |
//! | [`plan`] | who listens where, and with which options each is started; `demo` shares it |
//! | [`cluster`] | the processes together, which [`signpost_local`] starts and stops |
//! | [`security`] | their certificates and credentials, if the cluster is to have access control |
//! | [`picture`] | the observed state, and the difference between two states in words |

pub(crate) mod cluster;
mod picture;
pub(crate) mod plan;
mod security;

use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Args;
use signpost_local::cluster::leader_of;
use signpost_local::plan::replica_name;
use signpost_local::process::describe_exit;
use signpost_namesrv::http::ADMIN_TOKEN_FILE;
use signpost_options::parse_duration;
use tokio::time::{Instant, MissedTickBehavior, interval, timeout};

use self::cluster::DevCluster;
use self::picture::{Picture, differences};
use self::plan::{BROKERS, BrokerPlan, PAIRS, PORT_OFFSET_MAX, Plan, REPLICAS, SINGLES};
use self::security::SecurityFiles;
use crate::data_dir::DataDir;
use crate::failure::{Failure, OK};
use crate::units::{exact_duration, readable_duration};
use crate::{output, stop};

const LOOK_INTERVAL: Duration = Duration::from_millis(50);
/// How long one observation waits for the list of groups.
const GROUPS_TIMEOUT: Duration = Duration::from_secs(1);

/// Runs three replicas and two brokers on this machine, and reports what happens to them
///
/// Replica n of 1..3 serves RocketMQ's protocol on 9876 + 10(n-1), HTTP on 8876 + 10(n-1) and its
/// peers on 7876 + 10(n-1); the brokers serve on 10911 and 10921, all on loopback. Ctrl-C stops
/// everything.
#[derive(Debug, Args)]
pub(crate) struct DevArgs {
    /// Where to keep data and logs, so that the next start can use them [default: a temporary
    /// directory, removed at the end]
    #[arg(long, value_name = "DIR")]
    data_dir: Option<PathBuf>,
    /// Added to every port
    #[arg(long, value_name = "K", default_value = "0",
          value_parser = clap::value_parser!(u16).range(..=i64::from(PORT_OFFSET_MAX)))]
    port_offset: u16,
    /// How long a broker stays registered without a heartbeat; short, so that you can watch it expire (RocketMQ's: 120s)
    #[arg(long, value_name = "DURATION", default_value = "15s", value_parser = parse_duration)]
    lease_ttl: Duration,
    /// The longest pause between two scans for silent brokers; a value above 0.8s counts as 0.8s (RocketMQ's: 10s)
    #[arg(long, value_name = "DURATION", default_value = "1s", value_parser = parse_duration)]
    scan_interval: Duration,
    /// Use certificates, TLS and access control: callers without a credential can only read. Later
    /// starts on the same data are secure too
    #[arg(long)]
    secure: bool,
    /// Run each broker as a master and a slave, which takes over when the master dies. They serve clients on 10911,
    /// 10913, 10915 and 10917, and slaves on the next higher ports. Later starts on the same data are replicated too
    #[arg(long)]
    replicated: bool,
}

/// Runs the cluster until Ctrl-C.
pub(crate) async fn run(options: &DevArgs) -> Result<u8, Failure> {
    let stop = stop::on_signals_or_hangup(false)?;
    let mut dir = DataDir::new(options.data_dir.as_deref(), "dev")?;
    let security = SecurityFiles::in_dir(&dir.path);
    let plan = Plan {
        security: (options.secure || security.exist()).then_some(security),
        brokers: brokers(options.replicated, &dir.path)?.to_vec(),
        data_dir: dir.path.clone(),
        port_offset: options.port_offset,
        lease_ttl: options.lease_ttl,
        scan_interval: options.scan_interval,
    };
    let begun = Instant::now();
    let brokers = if plan.brokers == PAIRS { "two groups of two brokers" } else { "two brokers" };
    output::line(format!("starting three replicas and {brokers} …"));
    let cluster = DevCluster::prepare(plan)?;
    let ended = stop.run_until_cancelled(start_and_watch(&cluster, begun)).await.transpose();
    if ended.is_err() && options.data_dir.is_none() {
        // The failure contains the end of one log; the rest is in the files.
        dir.keep();
        output::complain(format!("the logs are in {}", dir.path.join("logs").display()));
    }
    output::line("\nstopping …");
    cluster.stop().await;
    ended?;
    match options.data_dir {
        None => output::line("stopped; the temporary data is removed"),
        Some(_) => output::line(format!("stopped; data and logs are in {}", dir.path.display())),
    }
    Ok(OK)
}

/// The brokers that are asked for, or those that have made the kept data.
fn brokers(replicated: bool, data_dir: &Path) -> Result<&'static [BrokerPlan], Failure> {
    let has_data = |brokers: &[BrokerPlan]| data_dir.join(brokers[0].process).exists();
    if replicated && has_data(&SINGLES) {
        return Err(Failure::usage(format!(
            "{} holds the data of brokers without slaves: leave --replicated out, or give another \
             --data-dir",
            data_dir.display()
        )));
    }
    Ok(if replicated || has_data(&PAIRS) { &PAIRS } else { &SINGLES })
}

/// Starts everything, then observes it and reports what has changed. Ends only with
/// a failure.
async fn start_and_watch(cluster: &DevCluster, begun: Instant) -> Result<(), Failure> {
    cluster.local.start_replicas().await?;
    cluster.set_up().await?;
    cluster.start_brokers(&cluster.plan.brokers).await?;
    output::line(format!("… all up after {}\n", readable_duration(begun.elapsed())));
    let begun = Instant::now();
    // The first observation does not use `GROUPS_TIMEOUT`, because the introduction must name the masters.
    let groups = cluster.groups().await.unwrap_or_default();
    let mut before = look(cluster, &Picture { groups, ..Picture::default() }).await;
    output::text(&introduction(cluster, &before))?;
    let mut ticks = interval(LOOK_INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut leaderless_since: Option<Instant> = None;
    loop {
        ticks.tick().await;
        let now = look(cluster, &before).await;
        let without_leader = leaderless_since.map(|since| since.elapsed());
        for event in differences(&before, &now, without_leader) {
            output::line(format!("{:>8.2}s  {event}", begun.elapsed().as_secs_f64()));
        }
        leaderless_since = now.leader.is_none().then(|| leaderless_since.unwrap_or(Instant::now()));
        before = now;
    }
}

/// Observes the status of every replica, the processes, the brokers' registrations, and their groups.
async fn look(cluster: &DevCluster, before: &Picture) -> Picture {
    let mut picture = Picture::default();
    let brokers = cluster.plan.brokers.iter().map(|broker| broker.process.to_owned());
    for name in REPLICAS.map(replica_name).into_iter().chain(brokers) {
        let end = cluster.local.process(name.as_str(), |process| {
            Some((describe_exit(process.exit_status()?), process.command_line().to_owned()))
        });
        picture.ends.extend(end.flatten().map(|end| (name, end)));
    }
    let groups = async {
        // Without a quorum the name cluster does not list the groups, and the other observations must not wait for it.
        let asked = (cluster.plan.brokers == PAIRS).then(|| cluster.groups())?;
        timeout(GROUPS_TIMEOUT, asked).await.ok()?
    };
    let (statuses, registered, groups) =
        tokio::join!(cluster.local.statuses(), cluster.registered(), groups);
    picture.groups = groups.unwrap_or_else(|| before.groups.clone());
    picture.leader = leader_of(&statuses);
    picture.answers = statuses.iter().map(|(id, status)| (*id, status.is_some())).collect();
    picture.epochs = cluster.plan.brokers.iter().map(|broker| (broker.process, None)).collect();
    picture.registered_is_known = registered.is_some();
    for entry in registered.into_iter().flatten() {
        let process = cluster.plan.process_at(&entry.address);
        picture.epochs.extend(process.map(|process| (process, Some(entry.epoch))));
    }
    picture
}

/// Where everything is, and what to try.
fn introduction(cluster: &DevCluster, now: &Picture) -> String {
    let plan = &cluster.plan;
    let scheme = if plan.security.is_some() { "https" } else { "http" };
    let mut table = output::Table::new(["PROCESS", "PID", "LISTENS ON", "LOG"]);
    let mut row = |name: &str, listens: String| {
        let (pid, log) = (cluster.local.pid(name), cluster.local.log_path(name));
        table.row([&name, &output::cell(pid), &listens, &log.display()]);
    };
    for id in REPLICAS {
        let (remoting, http, peer) = (plan.remoting(id), plan.http(id), plan.peer(id));
        let listens = format!("{remoting} (RocketMQ's protocol), {scheme}://{http}, peers {peer}");
        row(&replica_name(id), listens);
    }
    for broker in &plan.brokers {
        row(broker.process, format!("{} (RocketMQ's protocol)", plan.broker(broker)));
    }
    let leader = now.leader.map(|(_, id)| id);
    let leads = leader.map_or("nobody leads yet".to_owned(), |id| format!("replica {id} leads"));
    let token = cluster.local.data_dir(REPLICAS[0]).join(ADMIN_TOKEN_FILE);
    let (ttl, token) = (exact_duration(plan.lease_ttl), token.display());
    let mut text = format!("{table}\n{leads}; brokers' leases last {ttl}; admin token: {token}\n");
    for (name, group) in &now.groups {
        text += &format!("the master of {name} is {}\n", group.master.unwrap_or("not elected yet"));
    }
    let (console, namesrv) = (plan.http(REPLICAS[0]), plan.namesrv_addr());
    text += &format!(
        "console: {scheme}://{console}/ (to change things there, log in with the text of that file)\n\
         for RocketMQ's programs: namesrvAddr={namesrv}\n"
    );
    if let Some(files) = &plan.security {
        text += &format!(
            "to change something, mqadmin needs -Dtls.enable=true and, as conf/tools.yml, {}\n",
            files.signing_key.display()
        );
    }
    let warning = plan.port_warning().map(|warning| format!("Beware: {warning}.\n\n"));
    format!("{text}\n{}{}", suggestions(cluster, now), warning.unwrap_or_default())
}

/// What to try next, as lines to copy.
fn suggestions(cluster: &DevCluster, now: &Picture) -> String {
    let plan = &cluster.plan;
    // The commands' default replicas are those of an unshifted cluster without TLS.
    let at = match (&plan.security, plan.port_offset) {
        (None, 0) | (Some(_), _) => String::new(),
        (None, _) => format!(" --namesrv {}", cluster.local.namesrv()),
    };
    // The program's name as the user typed it. Under `cargo run` that is the path of the built executable.
    let signpost = std::env::args().next().unwrap_or_else(|| "signpost".to_owned());
    let leader = now.leader.and_then(|(_, id)| cluster.local.pid(id));
    let broker = cluster.local.pid(SINGLES[0].process);
    let master = now.groups.get(BROKERS[0]).and_then(|group| cluster.local.pid(group.master?));
    let kill = |pid: u32| format!("kill -9 {pid}");
    let config = plan.security.as_ref().map(|files| files.config.display());
    let identify = |file| format!("export SIGNPOST_CONFIG='{file}'");
    let when_secure = |line: String| plan.security.is_some().then_some(line);
    let anonymous = format!(
        "SIGNPOST_CONFIG= {signpost} topic create mine --namesrv http://{}",
        plan.http(REPLICAS[0])
    );
    let lines = [
        (config.map(identify), "first: where the cluster is, and who you are"),
        (leader.map(kill), "the leader: watch who takes over"),
        (Some(format!("{signpost} produce --topic demo --count 10000{at}")), "messages, meanwhile"),
        (Some(format!("{signpost} route demo --watch{at}")), "its route, as it changes"),
        (broker.map(kill), "a broker: its routes go within 1.5 s"),
        (master.map(kill), "a master: watch its slave take over, with every message"),
        (master.map(|_| format!("{signpost} groups{at}")), "who is master, and who is in sync"),
        (Some(format!("{signpost} cluster status{at}")), "the replicas: equal digests everywhere"),
        (when_secure(format!("{signpost} access list")), "who may do what"),
        (when_secure(anonymous), "a change by nobody in particular: refused"),
    ];
    let shown = |(line, why): (Option<String>, _)| Some(format!("  {}    # {why}\n", line?));
    let lines: String = lines.into_iter().filter_map(shown).collect();
    format!("Try, in another terminal:\n{lines}Ctrl-C stops everything.\n\n")
}
