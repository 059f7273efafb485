//! Writes that succeed, and the conflicts that the tables decide.

use serde_json::{Value, json};
use signpost_api::PENDING_TOPICS;
use signpost_client::types::headers;
use signpost_namesrv::fake_log::{put_kv, queues};
use signpost_namesrv::routes::command::RouteCommand;

use crate::fixture::{BROKER, TestApi};

#[tokio::test(start_paused = true)]
async fn a_registration_answers_its_epoch_and_a_retry_the_same() {
    let api = TestApi::start();
    let body = r#"{"incarnation":8273,"seq":1,"address":"10.0.0.1:10911","haAddress":"10.0.0.1:10912",
        "dataVersion":{"counter":1,"timestamp":0,"stateVersion":0},
        "topics":{"TopicA":{"readQueueNums":4,"writeQueueNums":4,"perm":6,"topicSysFlag":0,"order":false}},
        "filterServers":[],"leaseTtlMs":120000}"#;
    let first = api.put(BROKER, body).await;
    assert_eq!(first.status, 200, "{first:?}");
    let epoch = first.json()["epoch"].as_u64().expect("an epoch");
    let expected = json!({"epoch":epoch,"index":epoch,"leaseTtlMs":120_000,
        "masterAddress":null,"haAddress":null});
    assert_eq!(first.json(), expected);
    assert_eq!(first.index(), epoch);
    assert_eq!(first.header(headers::CONSISTENCY), Some("linearizable"));
    let entries = api.log.proposed().len();
    let retry = api.put(BROKER, body).await;
    assert_eq!((retry.status, retry.json()["epoch"].as_u64()), (200, Some(epoch)));
    assert_eq!(api.log.proposed().len(), entries, "a retry is no entry");
}

#[tokio::test(start_paused = true)]
async fn a_registration_by_hand_needs_an_address_only() {
    let api = TestApi::start();
    let reply = api.put(BROKER, r#"{"address":"a:1"}"#).await;
    assert_eq!((reply.status, reply.json()["leaseTtlMs"].as_u64()), (200, Some(120_000)));
    assert_eq!(api.delete(BROKER).await.status, 200);
}

#[tokio::test(start_paused = true)]
async fn an_identity_that_lives_elsewhere_is_taken_only_on_demand() {
    let api = TestApi::with_broker(&["TopicA"]).await;
    let other = r#"{"incarnation":8,"seq":1,"address":"other:10911"}"#;
    let refused = api.put(BROKER, other).await;
    refused.assert_refused(409, "live-elsewhere");
    assert_eq!(refused.problem().address.as_deref(), Some("broker-a:10911"));
    assert_eq!(api.put(&format!("{BROKER}?takeover=true"), other).await.status, 200);
    let former = r#"{"incarnation":7,"seq":2,"address":"broker-a:10911"}"#;
    let superseded = api.put(BROKER, former).await;
    superseded.assert_refused(409, "superseded");
    assert_eq!(superseded.problem().highest_incarnation, Some(8));
}

#[tokio::test(start_paused = true)]
async fn topics_are_made_on_known_brokers_and_deleted_everywhere() {
    let api = TestApi::with_broker(&[]).await;
    let body = r#"{"brokers":{"broker-a":{"readQueueNums":2,"writeQueueNums":3}}}"#;
    let made = api.put("/v1/topics/New", body).await;
    assert_eq!(made.json()["index"], json!(made.index()));
    // The broker's address has a host name, so no replica may call it.
    assert_eq!(made.json()["missingBrokers"][0]["broker"], json!("broker-a"));
    let queues = &api.get("/v1/routes/New").await.json()["queueDatas"][0];
    assert_eq!((&queues["readQueueNums"], &queues["writeQueueNums"]), (&json!(2), &json!(3)));
    let entries = api.get("/v1/topics").await.json();
    let refused = api.put("/v1/topics/Other", r#"{"brokers":{"broker-a":{},"nobody":{}}}"#).await;
    refused.assert_refused(404, "no-such-broker");
    assert_eq!(api.get("/v1/topics").await.json(), entries, "all or none");
    assert_eq!(api.delete("/v1/topics/New").await.status, 200);
    assert_eq!(api.get("/v1/routes/New").await.status, 404);
    assert_eq!(api.delete("/v1/topics/New").await.json()["hadNoRoute"], true);
}

#[tokio::test(start_paused = true)]
async fn names_that_only_port_9876_accepts_can_be_deleted() {
    let api = TestApi::with_broker(&[]).await;
    for (name, encoded) in [("a.b", "a.b"), ("a\nb", "a%0ab")] {
        let brokers = [("broker-a".into(), queues())].into();
        api.log.apply(RouteCommand::PutTopic { topic: name.into(), brokers });
        api.log.apply(put_kv(name, name, "v"));
        for path in [format!("/v1/topics/{encoded}"), format!("/v1/kv/{encoded}/{encoded}")] {
            assert_eq!(api.delete(&path).await.status, 200, "{path}");
        }
        let tables = &api.service.reads().view_unchecked().tables;
        assert!(tables.topic(name).is_none() && tables.kv(name, name).is_none());
        assert!(tables.kv(PENDING_TOPICS, name).is_none(), "the broker would never confirm it");
    }
}

#[tokio::test(start_paused = true)]
async fn kv_writes_may_name_the_index_they_build_on() {
    let api = TestApi::start();
    let uri = "/v1/kv/ORDER_TOPIC_CONFIG/TopicA";
    let missing = api.get(uri).await;
    assert_eq!((missing.status, missing.problem().code), (404, Some(22)));
    let made = api.put(&format!("{uri}?if_index=0"), r#"{"value":"broker-a:4"}"#).await;
    assert_eq!(made.status, 200, "{made:?}");
    let modified = made.json()["index"].as_u64().expect("an index");
    let read = api.get(uri).await;
    assert_eq!(read.json(), json!({"value":"broker-a:4","modified":modified}));
    let refused = api.put(&format!("{uri}?if_index=0"), r#"{"value":"x"}"#).await;
    assert_eq!((refused.status, refused.problem().index), (412, Some(modified)));
    assert_eq!(api.delete(&format!("{uri}?if_index=1")).await.status, 412);
    let all = json!({"TopicA":"broker-a:4"});
    for (query, values) in [("", &all), ("?containing=a:4", &all), ("?containing=T", &json!({}))] {
        let listed = api.get(&format!("/v1/kv/ORDER_TOPIC_CONFIG{query}")).await;
        assert_eq!(listed.json(), json!({"values":values}));
    }
    assert_eq!(api.delete(&format!("{uri}?if_index={modified}")).await.status, 200);
    assert_eq!(api.get(uri).await.status, 404);
    assert_eq!(api.get("/v1/kv/never").await.json(), json!({"values":{}}));
}

#[tokio::test(start_paused = true)]
async fn a_registration_may_be_large() {
    let api = TestApi::start();
    let queues = json!({"readQueueNums":4,"writeQueueNums":4,"perm":6});
    let topics: Value = (0..30_000).map(|n| (format!("topic-{n}"), queues.clone())).collect();
    let body = json!({"address":"a:1","topics":topics}).to_string();
    assert!(body.len() > 1024 * 1024, "{} bytes", body.len());
    assert_eq!(api.put(BROKER, &body).await.status, 200);
    let list = api.get("/v1/topics").await.json();
    assert_eq!(list["topics"].as_array().map(Vec::len), Some(30_000));
}
