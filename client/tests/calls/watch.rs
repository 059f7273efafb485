//! Watching routes: one long poll serves all topics, changes arrive within milliseconds, and older routes never return.

use std::sync::Arc;
use std::time::Duration;

use hyper::Method;
use signpost_client::{Options, ReadMode, RouteTable, RouteWatch, WatchError, WatchOptions};
use signpost_testkit::name_cluster::{FakeCluster, Mode, Scripted, route};
use tokio::time::{Instant, sleep, timeout};

use crate::cluster_with_route;
use crate::failover::client_of;

async fn until(watch: &RouteWatch, what: impl FnMut(&Arc<RouteTable>) -> bool) -> Arc<RouteTable> {
    let mut changes = watch.changes();
    let reached = timeout(Duration::from_mins(10), changes.wait_for(what)).await;
    reached.expect("in time").expect("the watch lives").clone()
}

fn brokers(table: &RouteTable, topic: &str) -> Option<String> {
    let route = table.routes.get(topic)?.as_ref()?;
    let names: Vec<_> = route.queue_datas.iter().map(|data| data.broker_name.as_str()).collect();
    Some(names.join("+"))
}

fn is(topic: &'static str, names: &'static str) -> impl Fn(&Arc<RouteTable>) -> bool {
    move |table| brokers(table, topic).as_deref() == Some(names)
}

/// A cluster in which broker `a` has topic `t`, and a watch that has seen this.
async fn watching(replicas: usize, options: WatchOptions) -> (FakeCluster, RouteWatch) {
    let fake = cluster_with_route(replicas);
    let watch = fake.client(Options::default()).watch(["t"], options).unwrap();
    until(&watch, is("t", "a")).await;
    (fake, watch)
}

#[tokio::test(start_paused = true)]
async fn the_largest_duration_stands_for_no_limit() {
    let [call_timeout, attempt_timeout, hedge_after, poll] = [Duration::MAX; 4];
    let options = Options { call_timeout, attempt_timeout, hedge_after, ..Options::default() };
    let fake = cluster_with_route(3);
    let watch = fake.client(options).watch(["t"], WatchOptions { poll, ..Default::default() });
    for broker in ["b", "c"] {
        fake.put_route("t", &[(broker, "h:2")]);
        until(watch.as_ref().unwrap(), is("t", broker)).await;
    }
}

#[tokio::test]
async fn intervals_of_zero_are_no_busy_loop() {
    let ([wait, poll, probe], begun) = ([Duration::ZERO; 3], Instant::now());
    let (fake, _watch) =
        watching(1, WatchOptions { wait, poll, probe, ..Default::default() }).await;
    sleep(Duration::from_millis(200)).await;
    let requests = fake.count(&Method::GET, "/") as u128;
    assert!(requests <= 5 + begun.elapsed().as_millis() / 5, "{requests} requests");
}

#[tokio::test(start_paused = true)]
async fn a_change_arrives_at_once_and_one_request_waits_for_all() {
    let fake = FakeCluster::new(3);
    fake.put_route("t1", &[("a", "h:1")]);
    let watch =
        fake.client(Options::default()).watch(["t1", "t2"], WatchOptions::default()).unwrap();
    let table = until(&watch, is("t1", "a")).await;
    assert_eq!(table.routes["t2"], None, "answered: it does not exist");
    sleep(Duration::from_secs(10)).await;
    let changed_at = Instant::now();
    fake.put_route("t2", &[("b", "h:2")]);
    let table = until(&watch, is("t2", "b")).await;
    assert!(changed_at.elapsed() < Duration::from_millis(5), "{:?}", changed_at.elapsed());
    assert_eq!(brokers(&table, "t1").as_deref(), Some("a"));
    fake.put_route("t1", &[]);
    until(&watch, |table| table.routes["t1"].is_none()).await;
    // Topics that are not watched do not wake it.
    let reads = fake.count(&Method::GET, "/v1/routes");
    fake.put_route("t3", &[("c", "h:3")]);
    sleep(Duration::from_secs(1)).await;
    assert_eq!(fake.count(&Method::GET, "/v1/routes"), reads);
    let queries = fake.seen(&Method::GET, "/v1/routes");
    assert!(queries.iter().all(|seen| seen.query.contains("topics=t1,t2")), "{queries:?}");
}

#[tokio::test(start_paused = true)]
async fn a_topic_can_be_added_and_is_answered_at_once() {
    let fake = cluster_with_route(1);
    let none: [&str; 0] = [];
    let watch = fake.client(Options::default()).watch(none, WatchOptions::default()).unwrap();
    sleep(Duration::from_secs(1)).await;
    assert_eq!(fake.state().log.len(), 0, "nothing to ask for");
    assert_eq!(watch.add("t"), Ok(true));
    until(&watch, is("t", "a")).await;
    assert_eq!(watch.add("t"), Ok(false));
    let added_at = Instant::now();
    watch.add("u").unwrap();
    until(&watch, |table| table.routes.contains_key("u")).await;
    assert!(added_at.elapsed() < Duration::from_millis(5));
    watch.remove("t");
    until(&watch, |table| !table.routes.contains_key("t")).await;
    for bad in ["", "a b", "a,b", &"x".repeat(256)] {
        assert_eq!(watch.add(bad), Err(WatchError::BadTopic(bad.chars().take(255).collect())));
    }
    assert!((0..1001).any(|n| watch.add(&format!("t{n}")) == Err(WatchError::TooMany)));
    let long = (0..400).map(|n| format!("{}{n}", "x".repeat(250)));
    let client = fake.client(Options::default());
    let refused = client.watch(long, WatchOptions::default()).err();
    assert_eq!(refused, Some(WatchError::TooMany));
}

#[tokio::test(start_paused = true)]
async fn survives_every_way_in_which_its_replica_can_fail() {
    for mode in [Mode::Dead, Mode::Hung, Mode::Mute] {
        let (fake, watch) = watching(3, WatchOptions::default()).await;
        sleep(Duration::from_secs(7)).await;
        fake.set_mode(0, mode);
        let failed_at = Instant::now();
        fake.put_route("t", &[("b", "h:2")]);
        until(&watch, is("t", "b")).await;
        // A dead replica is noticed at once, a hung one by the probe.
        let WatchOptions { probe, .. } = WatchOptions::default();
        let patience = probe + Options::default().attempt_timeout + Duration::from_millis(500);
        assert!(failed_at.elapsed() < patience, "{mode:?}: {:?}", failed_at.elapsed());
    }
}

#[tokio::test(start_paused = true)]
async fn leaves_a_replica_that_has_lost_its_quorum() {
    let (both, one) = (&["r0:1", "r1:1"][..], &["r0:1"][..]);
    // Each case: the replicas given, whether the replica has restarted, and in seconds a long poll's wait and the limit.
    let cases =
        [(both, false, 30, 5), (one, false, 30, 5), (one, true, 30, 10), (one, false, 1, 5)];
    for (given, has_restarted, wait, seconds) in cases {
        let options = WatchOptions { wait: Duration::from_secs(wait), ..Default::default() };
        let fake = cluster_with_route(2);
        fake.state().members = Some((7, vec![0, 1]));
        let watch = client_of(&fake, given).watch(["t"], options).unwrap();
        until(&watch, is("t", "a")).await;
        let asked = fake.seen(&Method::GET, "/v1/routes")[0].replica;
        fake.freeze(asked, Some(watch.routes().index));
        fake.state().replicas[asked].quorum_age_ms = 6000;
        fake.state().replicas[asked].never_had_quorum = has_restarted;
        fake.put_route("t", &[("b", "h:2")]);
        timeout(Duration::from_secs(seconds), until(&watch, is("t", "b"))).await.expect("it left");
    }
}

#[tokio::test(start_paused = true)]
async fn never_goes_back_to_an_older_route() {
    let fake = FakeCluster::new(2);
    let old = fake.put_route("t", &[("a", "h:1")]);
    fake.put_route("t", &[("b", "h:2")]);
    let watch = fake.client(Options::default()).watch(["t"], WatchOptions::default()).unwrap();
    until(&watch, is("t", "b")).await;
    fake.freeze(1, Some(old));
    fake.set_mode(0, Mode::Dead);
    sleep(Duration::from_secs(120)).await;
    assert!(is("t", "b")(&watch.routes()), "the last one stands: {:?}", watch.routes());
    fake.freeze(1, None);
    fake.put_route("t", &[("c", "h:3")]);
    until(&watch, is("t", "c")).await;
}

#[tokio::test(start_paused = true)]
async fn the_backstop_finds_what_waiting_misses() {
    let options = WatchOptions { wait: Duration::from_mins(5), ..WatchOptions::default() };
    let (fake, watch) = watching(1, options).await;
    // The tables are changed directly, so the waiting read is not woken.
    let changed_at = Instant::now();
    fake.state().tables.put_route("t", Some(route(&[("b", "h:2")])));
    until(&watch, is("t", "b")).await;
    assert!(changed_at.elapsed() <= Duration::from_secs(31), "{:?}", changed_at.elapsed());
}

#[tokio::test(start_paused = true)]
async fn works_without_a_quorum_and_under_overload() {
    let fake = cluster_with_route(1);
    fake.script(0, (0..3).map(|_| Scripted::problem(503, "")));
    let watch = fake.client(Options::default()).watch(["t"], WatchOptions::default()).unwrap();
    until(&watch, is("t", "a")).await;
    fake.script(0, (0..20).map(|_| Scripted::problem(429, "")));
    let overloaded_at = Instant::now();
    fake.put_route("t", &[("b", "h:2")]);
    until(&watch, is("t", "b")).await;
    assert!(overloaded_at.elapsed() < Duration::from_secs(60));
}

#[tokio::test(start_paused = true)]
async fn backs_off_while_only_its_long_polls_are_refused() {
    let fake = cluster_with_route(1);
    fake.state().refuses_long_polls = true;
    let watch = fake.client(Options::default()).watch(["t"], WatchOptions::default()).unwrap();
    sleep(Duration::from_secs(10)).await;
    let requests = fake.count(&Method::GET, "/v1/routes");
    assert!(requests <= 52, "{requests} requests in 10 s");
    fake.put_route("t", &[("b", "h:2")]);
    timeout(Duration::from_millis(1100), until(&watch, is("t", "b"))).await.expect("it polls");
    watch.add("u").unwrap();
    let added = until(&watch, |table| table.routes.contains_key("u"));
    timeout(Duration::from_millis(5), added).await.expect("a new topic is read at once");
}

#[tokio::test(start_paused = true)]
async fn another_history_replaces_everything() {
    let fake = FakeCluster::new(2);
    for _ in 0..5 {
        fake.put_route("t", &[("a", "h:1")]);
    }
    let watch = fake.client(Options::default()).watch(["t", "u"], WatchOptions::default()).unwrap();
    until(&watch, is("t", "a")).await;
    fake.begin_history("second");
    let index = fake.put_route("u", &[("b", "h:2")]);
    let table = until(&watch, is("u", "b")).await;
    assert_eq!((table.index, table.generation, &table.routes["t"]), (index, 1, &None));
    // It is a change also if the routes are the same.
    fake.begin_history("third");
    fake.put_route("u", &[("b", "h:2")]);
    until(&watch, |table| table.generation == 2).await;
}

#[tokio::test(start_paused = true)]
async fn ends_when_it_is_dropped() {
    let (fake, watch) = watching(1, WatchOptions::default()).await;
    drop(watch);
    let requests = fake.state().log.len();
    sleep(Duration::from_secs(100)).await;
    assert_eq!(fake.state().log.len(), requests);
}

#[tokio::test(start_paused = true)]
async fn one_waiting_read_ends_with_the_next_change() {
    let fake = FakeCluster::new(1);
    let index = fake.put_route("t", &[("a", "h:1")]);
    let (client, begun) = (fake.client(Options::default()), Instant::now());
    let (change_after, wait) = (Duration::from_secs(3), Duration::from_secs(20));
    let change = async {
        sleep(change_after).await;
        fake.put_route("t", &[("a", "h:1"), ("b", "h:2")]);
    };
    let (answer, ()) =
        tokio::join!(client.routes_after(["t"], index, wait, ReadMode::Local), change);
    let routes = answer.expect("answered").value.routes;
    assert_eq!(routes["t"].as_ref().map(|route| route.queue_datas.len()), Some(2));
    assert!((change_after..wait).contains(&begun.elapsed()), "{:?}", begun.elapsed());
}

#[tokio::test(start_paused = true)]
async fn each_outage_denial_and_loss_of_the_quorum_is_warned_of_once() {
    let (log, _listening) = signpost_testkit::logs::listen();
    let (fake, _watch) = watching(1, WatchOptions::default()).await;
    fake.script(0, vec![Scripted::problem(401, ""); 12]);
    sleep(Duration::from_mins(10)).await;
    for mode in [Mode::Dead, Mode::Up, Mode::Dead] {
        fake.set_mode(0, mode);
        sleep(Duration::from_mins(10)).await;
    }
    fake.set_mode(0, Mode::Up);
    for (age_ms, is_restarted) in [(6_000, false), (0, false), (0, true)] {
        fake.state().replicas[0].quorum_age_ms = age_ms;
        fake.state().replicas[0].never_had_quorum = is_restarted;
        sleep(Duration::from_secs(15)).await;
    }
    let parts = ["are denied", "cannot be read", "are read again", "come from a replica without"];
    assert_eq!(parts.map(|part| log.lines(&format!("routes {part}")).len()), [1, 2, 3, 2]);
}
