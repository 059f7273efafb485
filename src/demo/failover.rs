//! The act in which the master of a pair dies, and its slave takes over.

use std::time::Duration;

use signpost_chaos::history::Operation;
use signpost_chaos::stored;
use signpost_producer::{Producer, ProducerConfig};
use tokio::time::sleep;

use super::story::Story;
use super::traffic::{Counts, Traffic, acknowledged};
use crate::failure::Failure;
use crate::local::plan::DEMO_PAIR;
use crate::units::readable_duration;

/// A topic of the pair alone, so that no other broker can take its messages.
const TOPIC: &str = "payments";
/// How long messages flow before the kill, and after the failover.
const FLOW: Duration = Duration::from_millis(1000);

impl Story<'_> {
    pub(super) async fn a_master_dies(&mut self) -> Result<(), Failure> {
        let (cluster, [first, second]) = (self.cluster, &DEMO_PAIR);
        let name = first.name;
        self.act(&format!("{name} starts twice: a master, and a slave that copies each message."));
        cluster.set_up().await?;
        cluster.start_brokers(&DEMO_PAIR).await?;
        self.create_topic(TOPIC, &[name]).await?;
        let groups = cluster.groups().await.unwrap_or_default();
        let (master, slave) = match groups.get(name).and_then(|group| group.master) {
            Some(process) if process == first.process => (first.process, second.process),
            Some(_) => (second.process, first.process),
            None => return Err(Failure::failed(format!("{name} has no master"))),
        };

        self.act(&format!("The master, {master}, is killed (-9) while a producer sends to it."));
        let producer = Producer::start(&cluster.client, ProducerConfig::default());
        let producer = producer.map_err(Failure::failed)?;
        let traffic = Traffic::send(TOPIC, &producer, 4);
        first_send_after(&traffic, Duration::ZERO).await?;
        sleep(FLOW).await;
        let killed_at = traffic.now();
        cluster.local.kill(master).await;
        // Sends that begin from now on cannot be answered by the dead master.
        let took = readable_duration(first_send_after(&traffic, traffic.now()).await? - killed_at);
        self.say(format_args!(
            "{slave} is elected, and acknowledges a message {took} after the kill."
        ));
        sleep(FLOW).await;
        let calls = traffic.stop().await?;
        producer.close().await;
        let tally = Counts::of_sends(&calls);
        self.say(format_args!(
            "Messages: {} acknowledged; meanwhile {} refused, {} of unknown outcome.",
            tally.done, tally.failed, tally.unknown
        ));

        cluster.local.stop(slave).await;
        let stored = stored::ids(&cluster.local, slave, TOPIC).await?;
        let ids = acknowledged(&calls).remove(name).unwrap_or_default();
        let lost = ids.difference(&stored).count();
        self.verdict.find(
            "a slave takes over with every acknowledged message",
            lost == 0 && !ids.is_empty(),
            format!(
                "{} acknowledged, {lost} missing; sends went on {took} after the kill",
                ids.len()
            ),
        );
        Ok(())
    }
}

/// Waits until a send is acknowledged that began after `moment`, and returns when that was.
async fn first_send_after(traffic: &Traffic, moment: Duration) -> Result<Duration, Failure> {
    let first = traffic.first_after(moment, Operation::is_send).await;
    first.ok_or_else(|| Failure::failed("no master of the pair acknowledges a message"))
}
