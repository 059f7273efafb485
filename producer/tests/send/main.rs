//! Sends through a fake name cluster to fake brokers over real TCP. One capability, one file.

mod broker;
mod heartbeats;
mod hooks;
mod modes;
mod retries;
mod routes;
mod way;

use broker::{Broker, Mode};
use futures_util::future::join_all;
use signpost_producer::{Message, Producer, ProducerConfig, SendError, Sent};
use signpost_testkit::name_cluster::FakeCluster;

struct Stage {
    names: FakeCluster,
    brokers: Vec<Broker>,
    producer: Producer,
}

impl Stage {
    /// Tells all brokers what to do with sends.
    fn set_all(&self, mode: Mode) {
        self.brokers.iter().for_each(|broker| broker.set(mode));
    }

    /// Sends a message with this body to topic `t`.
    async fn send(&self, body: impl ToString) -> Result<Sent, SendError> {
        self.producer.send(&message(&body.to_string())).await
    }
}

fn producer_of(names: &FakeCluster, config: ProducerConfig) -> Producer {
    let client = names.client(signpost_client::Options::default());
    Producer::start(&client, config).expect("a sound configuration")
}

fn config() -> ProducerConfig {
    ProducerConfig { seed: Some(0), ..ProducerConfig::default() }
}

/// Brokers `b0`, `b1`, … that all have topic `t`, four queues each.
async fn stage(brokers: usize, config: ProducerConfig) -> Stage {
    let names = FakeCluster::new(3);
    let started = join_all((0..brokers).map(|_| Broker::start())).await;
    let labels: Vec<_> = (0..brokers).map(|n| format!("b{n}")).collect();
    let route = labels.iter().zip(&started).map(|(name, broker)| (&**name, &*broker.address));
    names.put_route("t", &route.collect::<Vec<_>>());
    Stage { producer: producer_of(&names, config), names, brokers: started }
}

/// Like [`stage`], with one broker in each of these modes.
async fn stage_with(modes: &[Mode], config: ProducerConfig) -> Stage {
    let stage = stage(modes.len(), config).await;
    stage.brokers.iter().zip(modes).for_each(|(broker, mode)| broker.set(*mode));
    stage
}

fn message(body: &str) -> Message {
    Message::new("t", body.to_owned())
}
