//! Faults around brokers: embedded and stock brokers that die, a restart of the load balancer in front of port 9876, storms
//! of registrations, and large registrations.

use std::time::Duration;

use signpost_local::Error;

use super::ActiveFault;
use crate::workload::crowds;

/// How long to wait for a dead stock broker to leave the routes: longer than its lease.
const GONE_TIMEOUT: Duration = Duration::from_secs(12);

pub(super) async fn restart_balancer(fault: &ActiveFault<'_>) -> Result<(), Error> {
    fault.testbed.balancer.stop().await;
    fault.lasts([], "all connections through it closed").await;
    Ok(fault.testbed.balancer.listen().await.map(drop)?)
}

pub(super) async fn churn(fault: &ActiveFault<'_>) -> Result<(), Error> {
    let cluster = &fault.testbed.cluster;
    let names: Vec<&String> = cluster.brokers.keys().collect();
    let name = names[(fault.planned.choice % names.len() as u64) as usize];
    cluster.kill_process(name.as_str()).await;
    fault.lasts([], format!("{name} killed")).await;
    cluster.start_broker(name)
}

/// Kills a stock broker. One time in four it is back at once; otherwise this measures how long it stays in the routes.
pub(super) async fn crash(fault: &ActiveFault<'_>) -> Result<(), Error> {
    let (stock, choice) = (&fault.testbed.stock, fault.planned.choice);
    let process = &stock[choice as usize % stock.len()];
    let name = &process.broker.key.name;
    process.kill().await;
    let what = if (choice >> 32).is_multiple_of(4) {
        format!("{name} killed, and back at once")
    } else {
        match process.until_gone(GONE_TIMEOUT).await {
            Some(took) => format!("{name} killed, gone after {:.1} s", took.as_secs_f64()),
            None => format!("{name} killed, and not seen to be gone"),
        }
    };
    fault.lasts([], what).await;
    process.start().await
}

pub(super) async fn register_much(fault: &ActiveFault<'_>) -> Result<(), Error> {
    let (testbed, clients) = (fault.testbed, &fault.testbed.clients);
    let (number, bytes) = (testbed.next_storm(), testbed.scenario.large_bytes);
    let serves_at = testbed.cluster.network.own_address()?;
    let readers = crowds::start_readers(clients, number, bytes);
    let what = crowds::register_large(clients, number, serves_at, bytes).await;
    readers.finish().await;
    fault.lasts([], what?).await;
    Ok(())
}

pub(super) async fn kill_leader_in_storm(fault: &ActiveFault<'_>) -> Result<(), Error> {
    let testbed = fault.testbed;
    let (leader, ..) = fault.targets()?;
    testbed.cluster.kill(leader).await;
    let (number, count) = (testbed.next_storm(), testbed.scenario.storm_brokers);
    let restart = async {
        fault.lasts([leader], format!("replica {leader} killed")).await;
        testbed.cluster.start_replica(leader, None).await
    };
    let storm = crowds::register_at_once(&testbed.clients, number, count);
    let (restarted, what) = tokio::join!(restart, storm);
    restarted?;
    fault.add_note(&what);
    Ok(())
}
