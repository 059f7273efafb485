//! A program that uses what `signpost-client` and `signpost-producer` have released must compile and work with every
//! later version. So `program` may only grow.

use std::collections::BTreeMap;
use std::time::Duration;

use signpost_client::types::TopicConfig;
use signpost_client::{Client, Consistency, Options, ReadMode, WatchOptions};
use signpost_producer::{ByKey, Message, Producer, ProducerConfig, SendError, split_into_batches};

use crate::commands::dev::Site;

async fn program(replicas: &[String]) -> Result<(), Box<dyn std::error::Error>> {
    let client = Client::new(replicas.iter().map(String::as_str), Options::default())?
        .with_timeout(Duration::from_secs(5));
    assert_eq!(client.replicas().len(), replicas.len());
    assert!(client.cluster_status().await?.value.cluster_name.is_some());
    let brokers = client.brokers(ReadMode::Linearizable).await?;
    assert!(brokers.value.brokers.len() >= 2);
    let names = brokers.value.brokers.iter().map(|broker| broker.name.clone());
    let on: BTreeMap<String, TopicConfig> =
        names.map(|name| (name, TopicConfig::default())).collect();
    client.put_topic("released", on).await?;
    client.put_kv("released", "k", "v", None).await?;
    let kv = client.kv("released", "k", ReadMode::Linearizable).await?;
    assert_eq!(kv.value.map(|kv| kv.value), Some("v".to_owned()));
    let watch = client.watch(["orders"], WatchOptions::default())?;

    let config = ProducerConfig { group: "released".into(), ..ProducerConfig::default() };
    let producer = Producer::start(&client, config)?;
    let message =
        Message::new("orders", "body").with_tag("t").with_key("k").with_property("p", "v");
    match producer.send(&message).await {
        Ok(sent) => assert!(!sent.message_id.is_empty(), "{} {}", sent.queue, sent.queue_offset),
        Err(SendError::Failed { cause, .. } | SendError::Unknown { cause, .. }) => {
            return Err(cause.to_string().into());
        }
    }
    producer.send_to(&message, &ByKey("7")).await?;
    producer.send_async(&message.clone().with_order_key("7")).await?.await?;
    producer.send_oneway(&message).await?;
    let many = vec![Message::new("orders", "one"), Message::new("orders", "two")];
    for batch in split_into_batches(&many, 4 * 1024 * 1024) {
        assert_eq!(producer.send_batch(batch).await?.len(), 2);
    }
    let route = client.route("orders", ReadMode::Linearizable).await?;
    assert_eq!(route.freshness.consistency, Some(Consistency::Linearizable));
    assert!(route.value.is_some_and(|route| !route.queue_datas.is_empty()));
    let _ = watch.routes();
    producer.close().await;
    Ok(())
}

#[tokio::test]
async fn a_program_for_the_released_libraries_works() {
    let site = Site::new().await;
    let mut dev = site.dev(&[]).await;
    let replicas = [8876, 8886, 8896].map(|port| site.at(port).to_string());
    program(&replicas).await.expect("everything works");
    dev.stop().await;
}
