//! Stock brokers in controller mode, with the name cluster as their controller.
//!
//! `SIGNPOST_INTEROP_LONG=1` also freezes and stops masters.

mod answers;

use std::collections::BTreeSet;
use std::time::Duration;

use signpost_client::types::GroupEntry;
use tokio::time::{Instant, sleep};

use crate::support::calls::{client, messages};
use crate::support::cluster::{Cluster, Settings};
use crate::support::group::{NAME, TOPIC, led_by};
use crate::support::patient::{STEP_WITHIN, until};
use crate::support::stock::broker::Broker;
use crate::support::stock::clients::{Clients, Heard, PairOptions};
use crate::support::stock::mqadmin::Mqadmin;
use crate::support::stock::{CLUSTER, Version, start_cluster};

/// Each sender has at most one send in flight.
const SENDERS: usize = 2;

/// A cluster that can be a controller. Its leader must stay, because `mqadmin` does not repeat a request.
async fn upgraded() -> Option<Cluster> {
    let settings = Settings::default().with_lasting_leader();
    let settings = settings.allow("a later master holds this identity").allow("broker group");
    let cluster = start_cluster(settings).await?;
    cluster.finish_upgrade().await;
    Some(cluster)
}

#[tokio::test]
async fn a_stock_pair_changes_its_master_and_a_kill_loses_nothing() {
    let Some(mut cluster) = upgraded().await else { return };
    let controllers = cluster.name_servers();
    let [mut a, mut b] = [1, 2].map(|number| {
        let broker = Broker::prepare(&mut cluster, Version::Five, NAME, number);
        // The settings of docs/GROUPS.md.
        broker.with_controllers(&controllers).with("minInSyncReplicas", 2)
    });
    let ((), (), mut mqadmin) =
        tokio::join!(a.run(), b.run(), Mqadmin::start(&cluster, Version::Five, "mqadmin", &[]));
    let first = cluster.group(STEP_WITHIN, "one is elected", |group| group.master.is_some()).await;
    let words = ["getControllerMetaData", "-a", &controllers[0].to_string()];
    mqadmin.until(&words, |said| said.out.contains("#ControllerLeaderAddress")).await;
    let (mut master, mut slave) = if is_master(&first, &a) { (a, b) } else { (b, a) };
    led_by(&cluster, master.address, 2).await;
    // A slave copies its master's topics only every ten seconds.
    for broker in [&master, &slave] {
        broker.create_topic(TOPIC, 1).await;
    }
    let (name_servers, home) = (cluster.namesrv_addr(), cluster.directory("app"));
    let options = PairOptions::new(&name_servers, TOPIC, "app");
    let mut clients = Clients::start_pair(Version::Five, options, &home).await;
    clients.start_load(50, SENDERS).await;
    flowing(&clients).await;

    let mut causes = vec!["gone", "operator"];
    if std::env::var_os("SIGNPOST_INTEROP_LONG").is_some() {
        causes.extend(["silent", "stopped"]);
    }
    let (client, mut lost) = (client(), BTreeSet::new());
    for cause in causes {
        let before = led_by(&cluster, master.address, 2).await;
        let began = Instant::now();
        let elected = async {
            let is_elected = |group: &GroupEntry| is_master(group, &slave);
            (cluster.group(STEP_WITHIN, "the slave is elected", is_elected).await, began.elapsed())
        };
        let ended = async {
            match cause {
                "gone" => master.kill(),
                "silent" => master.process().pause().await,
                "stopped" => master.stop().await,
                _ => {
                    let other = before.members.iter().find(|one| Some(one.id) != before.master);
                    let (at, id) = (cluster.remoting(1), other.expect("two").id);
                    let line = format!("electMaster -a {at} -b {id} -bn {NAME} -c {CLUSTER}");
                    mqadmin.try_call(&line.split(' ').collect::<Vec<_>>()).await;
                }
            }
        };
        let ((), (after, took)) = tokio::join!(ended, elected);
        let last = after.elections.last();
        assert_eq!(last.map(|election| &*election.cause), Some(cause), "{after:?}");
        assert_eq!(after.master_epoch, before.master_epoch + 1);
        match cause {
            "gone" | "stopped" => master.run().await,
            "silent" => master.process().resume(),
            _ => {}
        }
        std::mem::swap(&mut master, &mut slave);
        led_by(&cluster, master.address, 2).await;
        flowing(&clients).await;
        let again = began.elapsed();
        eprintln!("{cause}: elected after {took:.2?}, two copies again after {again:.1?}");

        // A live stock master acknowledges the sends in flight when its slave disconnects (docs/GROUPS.md).
        let may_be_lost = if cause == "gone" { 0 } else { SENDERS };
        let expected = &acknowledged(&clients.heard()) - &lost;
        let has_them = || async {
            flowing(&clients).await;
            let stored = messages(&client, master.address, TOPIC, 0).await?;
            let bodies = stored.iter().map(|one| String::from_utf8_lossy(&one.body).into_owned());
            let missing = &expected - &bodies.collect();
            if missing.len() <= may_be_lost { Ok(missing) } else { Err(format!("{missing:?}")) }
        };
        let missing = until("the master has the acknowledged messages", has_them).await;
        let (count, all) = (missing.len(), expected.len());
        eprintln!("{cause}: {count} of {all} acknowledged messages are missing");
        lost.extend(missing);
    }
}

fn is_master(group: &GroupEntry, broker: &Broker) -> bool {
    let address = broker.address.to_string();
    group.members.iter().any(|member| Some(member.id) == group.master && member.address == address)
}

/// A send that no slave has confirmed in time is no error to the client, but has another status.
fn acknowledged(heard: &Heard) -> BTreeSet<String> {
    let sent = heard.sent.iter().filter(|(_, sent)| sent["status"] == "SEND_OK");
    sent.map(|(body, _)| body.clone()).collect()
}

/// Waits until further messages are acknowledged.
async fn flowing(clients: &Clients) {
    let before = acknowledged(&clients.heard()).len();
    until("messages are acknowledged", || async {
        sleep(Duration::from_millis(200)).await;
        let heard = clients.heard();
        let is_more = acknowledged(&heard).len() >= before + 50;
        if is_more { Ok(()) } else { Err(heard.failed.last().cloned()) }
    })
    .await;
}
