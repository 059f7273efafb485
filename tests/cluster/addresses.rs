//! Replicas and brokers come back with their disks at other addresses, or are replaced. The disk decides the
//! identity of a process, and replicas, brokers and clients find each other again.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use signpost_client::ReadMode;
use signpost_client::types::ClusterStatus;
use signpost_local::plan::Membership;
use signpost_testkit::needs::{self, Need};
use signpost_testkit::wait::{until, until_seen, until_true};

use crate::support::brokers::{keep, register, renewed};
use crate::support::cluster::{Cluster, Settings, share_machine};
use crate::support::http;
use crate::support::process::Process;
use crate::support::program::signpost;

const NOT_TOLD: &str = "no leader could be told where this replica is";

#[tokio::test]
async fn replicas_that_move_one_after_another_stay_one_cluster() {
    let mut cluster = Cluster::start(Settings::default().allow(NOT_TOLD)).await;
    register(&cluster.client(), "broker-a", &["topic"], (1, 1)).await.expect("registered");
    for id in cluster.ids() {
        cluster.kill(id);
        // The running replicas are not told of the move: they have the addresses that they were started with.
        cluster.relocate(id);
        cluster.start_replica(id).await;
        know_each_other(&cluster).await;
        cluster.client().put_kv("ns", "key", &id.to_string(), None).await.expect("a write");
    }
    // None of the addresses of the bootstrap is left, and each replica can lead.
    for id in cluster.ids() {
        let leader = async || cluster.admin(cluster.leader().await.0);
        until("it leads", async || leader().await.transfer_leadership(id).await).await;
    }
    cluster.same_everywhere("/v1/routes/topic", |seen| seen.status == 200).await;
    cluster.signpost("cluster status").await.ok();
}

#[tokio::test]
async fn a_replica_that_moves_while_another_is_down_makes_the_quorum_whole() {
    for is_leader_down in [false, true] {
        let mut cluster = Cluster::start(Settings::default().allow(NOT_TOLD)).await;
        let (leader, [moving, third]) = cluster.roles().await;
        // A replica that is killed right after the bootstrap may not have stored yet that it is a member.
        cluster.take(moving).try_stop().await;
        // `moving` lacks this entry, so it cannot be elected. The other survivor knows only the old address of `moving`.
        cluster.client().put_kv("ns", "key", "before", None).await.expect("a write");
        cluster.kill(if is_leader_down { leader } else { third });
        cluster.relocate(moving);
        cluster.start_replica(moving).await;
        cluster.put("key", "after").await;
        let here = cluster.peer(moving).to_string();
        let is_known = |status: &ClusterStatus| status.members.iter().any(|one| one.peer == here);
        until_seen("the membership has the new address", || cluster.status(moving), is_known).await;
    }
}

#[tokio::test]
async fn one_command_tells_where_a_replica_is_that_does_not_know_it_itself() {
    let mut cluster = Cluster::start(Settings::default().allow(NOT_TOLD)).await;
    let (leader, _) = cluster.leader().await;
    cluster.add(leader, 4).await;
    cluster.ready(4).await;
    cluster.kill(4);
    cluster.relocate(4);
    // Started with the configuration of the first replicas, as the shipped unit does it.
    cluster.replan(4, |plan| plan.membership = Membership::Joined);
    cluster.launch(4);
    until("it serves", || cluster.status(4)).await;
    let address = cluster.peer(4);
    for (words, said) in [
        ("add 4", format!("move 4 {address}")),
        ("move 5", "no member".to_owned()),
        ("move 1", "replica 4 answers".to_owned()),
    ] {
        let refused = cluster.command(leader, &format!("{words} {address}")).await.unwrap_err();
        assert!(refused.contains(&said), "{words}: {refused}");
    }
    cluster.command(leader, &format!("move 4 {address}")).await.unwrap();
    cluster.ready(4).await;
    know_each_other(&cluster).await;
    // A replica that waits to join knows no members. The command begins at a random replica.
    cluster.launch_joining(5);
    until("it serves", || cluster.status(5)).await;
    let line = format!("cluster members --namesrv {},{}", cluster.http(5), cluster.http(leader));
    for _ in 0..10 {
        signpost(&line, &[]).await.says(&[&address.to_string()]);
    }
}

#[tokio::test]
async fn brokers_and_clients_outlive_all_replicas_that_they_were_given() {
    let settings = Settings::ttl(Duration::from_secs(6)).allow_removals();
    let mut cluster = Cluster::start(settings).await;
    let first_ones = cluster.ids();
    let client = cluster.client();
    // This client is given only one address, and keeps a lease.
    let one = cluster.client_at(1, Default::default());
    let keepers =
        [keep(client.clone(), "broker-a", &["topic"]).await, keep(one, "broker-b", &[]).await];
    let (given, listen) = (cluster.namesrv(), cluster.port());
    let mut broker = cluster.start_broker("broker-c", listen, &[]);
    for old in first_ones {
        let new = old + 3;
        let (leader, _) = cluster.leader().await;
        cluster.add(leader, new).await;
        cluster.command(leader, &format!("promote {new}")).await.unwrap();
        cluster.ready(new).await;
        for keeper in &keepers {
            renewed(keeper, 1).await;
        }
        let known = cluster.path("broker-c/nameReplicas.json");
        let new_one = format!("\"{}\"", cluster.http(new));
        let read = || tokio::fs::read_to_string(&known);
        until_seen("the broker has noted the new one", read, |text| text.contains(&new_one)).await;
        cluster.command(leader, &format!("remove {old}")).await.unwrap();
        // Now the removed replica cannot tell clients where the others are.
        cluster.local.discard(old).await;
    }
    for keeper in &keepers {
        renewed(keeper, 2).await;
        assert_eq!(keeper.status().borrow().registrations, 1, "its lease never ended");
    }
    client.route("topic", ReadMode::Linearizable).await.expect("it knows the new replicas");
    broker.kill();
    cluster.broker_with("broker-c", &[("namesrv", &given)]).await;
}

#[tokio::test]
async fn whoever_was_given_one_replica_outlives_it_in_a_cluster_that_has_never_changed() {
    let (cluster, _broker) = Cluster::with_broker(Settings::ttl(Duration::from_secs(6))).await;
    cluster.produce_once("orders --count 1").await;
    let client = cluster.client_at(1, Default::default());
    let keeper = keep(client.clone(), "broker-b", &[]).await;
    until_true("it knows the members", || client.replicas().len() == 3).await;
    let options = format!("--follow --namesrv {} --log signpost_client=debug", cluster.http(1));
    let [mut history, mut consume] =
        [("history", ""), ("consume", "orders")].map(|(name, topic)| {
            let mut command = Command::new(env!("CARGO_BIN_EXE_signpost"));
            command.args(format!("{name} {topic} {options}").split_whitespace()).env_clear();
            Process::start(name, command, &cluster.path(name))
        });
    for follower in [&mut history, &mut consume] {
        follower.says("the members of the name cluster").await;
    }
    cluster.kill(1);
    renewed(&keeper, 2).await;
    assert_eq!(keeper.status().borrow().registrations, 1, "its lease never ended");
    cluster.put("later", "value").await;
    history.says("later").await;
}

#[tokio::test]
async fn a_killed_broker_comes_back_at_another_address_at_once() {
    let mut cluster = Cluster::start(Settings::default().leases_alone()).await;
    cluster.registered_broker("broker-a").await.kill();
    let (mut back, second) = cluster.broker_with("broker-a", &[]).await;
    back.says("replacing the registration of this disk's former process").await;

    // Another disk is another broker, whatever it is called.
    let third = cluster.port();
    let disk = cluster.path("another-disk").display().to_string();
    let mut other = cluster.start_broker("broker-a", third, &[("data-dir", &disk)]);
    other.says("live-elsewhere").await;
    cluster.registered_at("broker-a", second).await;
}

/// The processes have a network namespace of their own. So the default ports are free, and the machine's setting stays.
#[tokio::test]
async fn listeners_on_every_ipv6_address_take_ipv4_although_the_system_says_otherwise() {
    const SCRIPT: &str = r#"
        ip link set lo up && echo 1 > /proc/sys/net/ipv6/bindv6only || exit
        exec 3<&0
        "$0" namesrv --node-id 1 --cluster-id c --peers 1=127.0.0.1:7876 --http-addr '[::]:8876' \
            --data-dir names --exit-on-stdin-close <&3 &
        "$0" broker --name a --namesrv 127.0.0.1:8876 --listen '[::]:10911' --data-dir a \
            --disk-clean-above 1 --disk-refuse-above 1 --exit-on-stdin-close <&3 &
        until "$0" produce t --count 1 --namesrv 127.0.0.1:8876; do sleep 0.1; done
        echo "sent over IPv4"
    "#;
    if needs::skipped(&[Need::Namespaces]) || !Path::new("/proc/sys/net/ipv6").exists() {
        return;
    }
    let (_machine, dir) = (share_machine().await, tempfile::tempdir().expect("a directory"));
    let mut command = Command::new("unshare");
    command.args([
        "--user",
        "--map-root-user",
        "--net",
        "sh",
        "-c",
        SCRIPT,
        env!("CARGO_BIN_EXE_signpost"),
    ]);
    command.current_dir(&dir);
    Process::start("script", command, &dir.path().join("log")).says("sent over IPv4").await;
}

#[tokio::test]
async fn services_log_at_their_start_that_a_listener_has_the_wrong_ip_version() {
    let settings = Settings::single().option("remoting-advertise", "[::1]:1");
    let mut cluster = Cluster::start(settings.allow("takes no IPv6")).await;
    cluster.until_logged(1, "remoting-addr: 127.0.0.1 takes no IPv6 connections").await;
    let address = cluster.port();
    let advertised = format!("[::1]:{}", address.port());
    let mut broker = cluster.start_broker("broker-a", address, &[("advertise", &advertised)]);
    broker.says("listen: 127.0.0.1 takes no IPv6 connections").await;
}

/// Waits until each running replica has the current addresses of all running replicas, also in `/rocketmq/nsaddr`.
async fn know_each_other(cluster: &Cluster) {
    let of = |id| [cluster.peer(id), cluster.http(id), cluster.remoting(id)];
    let here = Vec::from_iter(cluster.up().into_iter().map(|id| of(id).map(|it| it.to_string())));
    let name_servers: Vec<&str> = here.iter().map(|[_, _, remoting]| &**remoting).collect();
    for id in cluster.up() {
        let knows = |status: &ClusterStatus| {
            let known = status.members.iter().map(|one| [&one.peer, &one.http, &one.remoting]);
            status.leader.is_some() && known.eq(here.iter().map(<[_; 3]>::each_ref))
        };
        until_seen("it has the addresses of today", || cluster.status(id), knows).await;
        let served = || http::get(cluster.http(id), "/rocketmq/nsaddr");
        until_seen("it serves them", served, |seen| seen.text() == name_servers.join(";")).await;
    }
}
