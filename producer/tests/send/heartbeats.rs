//! Heartbeats go to the masters of all topics in use, again and again; at its end the producer unregisters there.

use std::time::Duration;

use signpost_producer::ProducerConfig;
use signpost_remoting::request::{HEART_BEAT, UNREGISTER_CLIENT};
use signpost_testkit::wait::until_true;

use crate::broker::{Broker, Mode};
use crate::{config, stage};

#[tokio::test]
async fn all_masters_of_the_topics_in_use_are_told_and_at_the_end_too() {
    let heartbeat_interval = Duration::from_millis(50);
    let often = ProducerConfig { group: "orders".into(), heartbeat_interval, ..config() };
    let stage = stage(2, often).await;
    stage.send("x").await.unwrap();
    for broker in &stage.brokers {
        until_true("three heartbeats", || broker.requests(HEART_BEAT).len() >= 3).await;
        let beats = broker.requests(HEART_BEAT);
        let body: serde_json::Value = serde_json::from_slice(&beats[0].body).unwrap();
        assert_eq!(body["producerDataSet"][0]["groupName"], "orders");
        assert!(body["consumerDataSet"].as_array().unwrap().is_empty());
        let id = body["clientID"].as_str().unwrap();
        assert!(id.starts_with("127.0.0.1@"), "{id}");
        assert!(broker.requests(UNREGISTER_CLIENT).is_empty());
    }
    stage.producer.close().await;
    for broker in &stage.brokers {
        let [last] = &broker.requests(UNREGISTER_CLIENT)[..] else { panic!("it unregisters once") };
        assert_eq!(last.ext.get("producerGroup"), Some("orders"));
        assert!(last.ext.get("clientID").unwrap().starts_with("127.0.0.1@"));
    }
}

#[tokio::test]
async fn a_broker_that_enters_a_route_is_told_even_if_intervals_and_timeouts_are_endless() {
    let [heartbeat_interval, send_timeout, attempt_timeout] = [Duration::MAX; 3];
    let mut endless =
        ProducerConfig { heartbeat_interval, send_timeout, attempt_timeout, ..config() };
    endless.brokers.connection.max_calls = usize::MAX;
    let stage = stage(2, endless).await;
    stage.send("x").await.unwrap();
    until_true("the first", || !stage.brokers[0].requests(HEART_BEAT).is_empty()).await;
    stage.brokers[0].set(Mode::Hung);
    let late = Broker::start().await;
    stage.names.put_route("t", &[("b0", &stage.brokers[0].address), ("b1", &late.address)]);
    until_true("the second", || !late.requests(HEART_BEAT).is_empty()).await;
    drop(stage.producer);
    until_true("the drop unregisters", || !late.requests(UNREGISTER_CLIENT).is_empty()).await;
}
