//! Routes are found, kept up to date in the background, and kept when no name replica answers.

use std::time::{Duration, Instant};

use futures_util::future::join_all;
use signpost_producer::{Cause, FaultAvoidance, Message, ProducerConfig};
use signpost_testkit::name_cluster;
use signpost_testkit::wait::until_true;

use crate::broker::{Broker, Mode};
use crate::{config, message, producer_of, stage};

/// Whether the route that the producer knows of this topic names this broker.
fn has_queues_at(stage: &crate::Stage, topic: &str, broker: &str) -> bool {
    let route = stage.producer.routes().borrow().routes.get(topic).cloned().flatten();
    route.is_some_and(|route| route.broker_datas.iter().any(|data| data.broker_name == broker))
}

#[tokio::test]
async fn works_on_from_the_last_routes_when_no_name_replica_answers() {
    let stage = stage(2, config()).await;
    stage.send("x").await.unwrap();
    for mode in [name_cluster::Mode::Dead, name_cluster::Mode::Hung] {
        (0..3).for_each(|n| stage.names.set_mode(n, mode));
        for n in 0..8 {
            let started = Instant::now();
            let sent = stage.send(n).await.unwrap();
            assert_eq!(sent.attempts, 1);
            assert!(started.elapsed() < Duration::from_secs(1), "no send waits for a route");
        }
    }
    // A new producer cannot get any route then, and its error says why.
    let short = ProducerConfig { send_timeout: Duration::from_millis(200), ..config() };
    let producer = producer_of(&stage.names, short);
    let error = producer.send(&message("x")).await.unwrap_err();
    assert!(matches!(error.cause(), Cause::RouteUnknown { .. }) && error.is_definite(), "{error}");
}

#[tokio::test]
async fn a_topic_that_does_not_exist_takes_the_default_topics_route() {
    let stage = stage(1, config()).await;
    let new = Message::new("new", "x");
    let error = stage.producer.send(&new).await.unwrap_err();
    assert!(matches!(error.cause(), Cause::NoRoute { .. }) && error.is_definite(), "{error}");
    let mut route = name_cluster::route(&[("b0", &stage.brokers[0].address)]);
    let queues = &mut route.queue_datas[0];
    (queues.perm, queues.read_queue_nums, queues.write_queue_nums) = (7, 8, 8);
    stage.names.state().tables.put_route("TBW102", Some(route));
    stage.names.put_route("wakes-nobody", &[]);
    until_true("the default route is known", || has_queues_at(&stage, "TBW102", "b0")).await;
    let queues = stage.producer.queues("new").await.unwrap();
    assert_eq!(queues.len(), 4, "as many as the broker will create, not the default topic's 8");
    let sent = stage.producer.send(&new).await.unwrap();
    assert!(sent.queue.queue_id < 4);
    assert_eq!(stage.brokers[0].stored()[0].header.topic, "new");
}

#[tokio::test]
async fn a_topic_with_an_order_configuration_is_not_created_elsewhere_while_its_broker_is_away() {
    let stage = stage(2, config()).await;
    let mut route = name_cluster::route(&[("b0", &stage.brokers[0].address)]);
    route.order_topic_conf = Some("b0:4".to_owned());
    stage.names.state().tables.put_route("t", Some(route));
    stage.names.put_route("TBW102", &[("b1", &stage.brokers[1].address)]);
    assert_eq!(stage.send("first").await.unwrap().queue.broker_name, "b0");
    stage.names.put_route("t", &[]);
    until_true("its route has gone", || !has_queues_at(&stage, "t", "b0")).await;
    let error = stage.send("second").await.unwrap_err();
    std::assert_matches!(error.cause(), Cause::NoRoute { .. }, "{error}");
}

/// One watch holds 48 KiB of names, so about 380 of these.
#[tokio::test]
async fn a_producer_may_use_more_topics_in_its_life_than_it_can_watch_at_once() {
    let stage = stage(1, config()).await;
    let names: Vec<String> = (0..450).map(|number| format!("{number:0>127}")).collect();
    for name in &names {
        stage.names.put_route(name, &[("b0", &stage.brokers[0].address)]);
    }
    for some in names.chunks(50) {
        let messages: Vec<Message> = some.iter().map(|name| Message::new(name, "x")).collect();
        let sent = join_all(messages.iter().map(|message| stage.producer.send(message))).await;
        assert!(sent.iter().all(Result::is_ok), "{sent:?}");
        stage.producer.queues(&names[0]).await.unwrap();
    }
    let is_watched = |name: &String| stage.producer.routes().borrow().routes.contains_key(name);
    assert!(is_watched(&names[0]), "it was used again and again");
    assert!(!is_watched(&names[1]));
    let former_table = std::sync::Arc::downgrade(&stage.producer.routes().borrow());
    stage.producer.send(&Message::new(&names[1], "again")).await.unwrap();
    until_true("no topic keeps the former table", || former_table.strong_count() == 0).await;
}

#[tokio::test]
async fn a_route_change_is_learnt_while_all_sends_and_heartbeats_hang() {
    let often = ProducerConfig {
        heartbeat_interval: Duration::from_millis(50),
        retries: 0,
        attempt_timeout: Duration::from_secs(30),
        send_timeout: Duration::from_secs(30),
        ..config()
    };
    let stage = stage(1, often).await;
    stage.send("x").await.unwrap();
    stage.brokers[0].set(Mode::Hung);
    let send = |n: u32| {
        let producer = stage.producer.clone();
        tokio::spawn(async move { producer.send(&message(&n.to_string())).await })
    };
    let hanging: Vec<_> = (0..50).map(send).collect();
    until_true("they hang", || stage.brokers[0].seen() > 50).await;
    let well = Broker::start().await;
    let changed_at = Instant::now();
    stage.names.put_route("t", &[("b1", &well.address)]);
    until_true("the new route is known", || has_queues_at(&stage, "t", "b1")).await;
    let sent = stage.send("y").await.unwrap();
    assert_eq!((sent.queue.broker_name.as_str(), sent.attempts), ("b1", 1));
    assert!(changed_at.elapsed() < Duration::from_secs(2), "{:?}", changed_at.elapsed());
    assert!(hanging.iter().any(|send| !send.is_finished()), "they hung all the while");
    hanging.into_iter().for_each(|send| send.abort());
}

#[tokio::test]
async fn waiting_for_a_route_is_not_held_against_the_broker() {
    let rules = FaultAvoidance {
        latency_max: vec![Duration::from_secs(1)],
        not_available: vec![Duration::from_secs(60)],
        ..FaultAvoidance::default()
    };
    let stage = stage(2, ProducerConfig { fault_avoidance: Some(rules), ..config() }).await;
    (0..3).for_each(|n| stage.names.set_mode(n, name_cluster::Mode::Hung));
    let producer = stage.producer.clone();
    let first = tokio::spawn(async move { producer.send(&message("x")).await });
    tokio::time::sleep(Duration::from_millis(1_200)).await;
    assert!(!first.is_finished(), "it waits for its route");
    (0..3).for_each(|n| stage.names.set_mode(n, name_cluster::Mode::Up));
    first.await.unwrap().unwrap();
    for _ in 0..16 {
        stage.send("x").await.unwrap();
    }
    assert!(stage.brokers.iter().all(|broker| broker.seen() >= 4), "both are used");
}
