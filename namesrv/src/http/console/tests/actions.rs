//! Previews, and what follows them.

use std::time::Duration;

use super::*;
use crate::fake_log::Rounds;

#[tokio::test(start_paused = true)]
async fn a_preview_changes_nothing_and_its_button_does_it_in_the_visitors_name() {
    for (action, fields) in actions() {
        let scene = ConsoleScene::new().await;
        let (admin, before) = (scene.log_in("admin").await, scene.state());
        let preview = scene.preview(&admin, action, fields).await;
        preview.says(200, &["What will change"]);
        assert_eq!(scene.state(), before, "{action:?}");
        let done = scene.confirm(&admin, action, &preview).await;
        assert_eq!(done.status, 303, "{action:?}: {}", done.words());
        assert_ne!(scene.state(), before, "{action:?}");

        let has_notice = async |browser: &Browser| {
            scene.get(browser, done.header("location")).await.text.contains(r#"id="notice""#)
        };
        assert!(!has_notice(&admin.with("signpost-refresh", "1")).await);
        assert!(has_notice(&admin).await && !has_notice(&admin).await, "{action:?}: shown once");
        if !matches!(action, ReleaseAlarm | Transfer) {
            let history =
                scene.call(&format!("GET /v1/history?after={}", before.0), json!({})).await;
            let by = &history["events"][0]["by"];
            let call = format!("POST {}", action.path());
            assert_eq!((&by["credential"], &by["call"]), (&json!("admin"), &json!(call)));
        }
    }
}

#[tokio::test(start_paused = true)]
async fn nothing_is_done_that_the_preview_has_not_shown() {
    let scene = ConsoleScene::new().await;
    let admin = scene.log_in(TOKEN).await;
    let preview = scene.preview(&admin, PutTopic, &[("topic", "new")]).await;
    preview.says(200, &["new will be created on 2 brokers"]);
    scene.register(registration("broker-c", 1, &["other"]));
    let before = scene.state();
    let again = scene.confirm(&admin, PutTopic, &preview).await;
    again.says(409, &["things have changed", "new will be created on 3 brokers"]);
    assert_eq!(scene.state(), before);
    let done = scene.confirm(&admin, PutTopic, &again).await;
    scene.confirm(&admin, PutTopic, &again).await.says(409, &["may be done already"]);
    let page = scene.get(&admin, done.header("location")).await;
    page.says(200, &["new is saved", "Not yet on broker-c"]);
    let preview = scene.preview(&admin, DeleteTopic, &[("topic", "unknown")]).await;
    let done = scene.confirm(&admin, DeleteTopic, &preview).await;
    scene.get(&admin, done.header("location")).await.says(200, &["unknown had no route"]);

    // `new` has no route without its brokers, but they still wait for its creation.
    for (broker, topic, said) in [
        ("broker-a", "orders", "when they return: broker-a"),
        ("broker-b", "new", "deleted on 3 brokers"),
        ("broker-c", "new", "cannot be undone"),
    ] {
        scene.log.apply(unregistration(master(broker)));
        scene.preview(&admin, DeleteTopic, &[("topic", topic)]).await.says(200, &[said]);
    }
}

#[tokio::test(start_paused = true)]
async fn a_follower_that_lags_does_not_confirm_a_preview_by_its_own_tables() {
    let (scene, leaders_log, _leader) = ConsoleScene::follower();
    let admin = scene.log_in(TOKEN).await;
    let preview = scene.preview(&admin, DeleteTopic, &[("topic", "orders")]).await;
    preview.says(200, &["no message will be deleted"]);
    leaders_log.apply(RouteCommand::Register(registration("broker-a", 1, &["orders"])));
    scene.log.set_rounds(Rounds::Hold);
    let before = leaders_log.last_index();
    assert_eq!(scene.confirm(&admin, DeleteTopic, &preview).await.status, 503);
    assert_eq!(leaders_log.last_index(), before);
}

#[tokio::test(start_paused = true)]
async fn a_followers_preview_of_a_drain_knows_which_brokers_the_brake_keeps() {
    let (scene, leaders_log, _leader) = ConsoleScene::follower();
    for log in [&leaders_log, &scene.log] {
        log.apply(RouteCommand::SetClusterVersion(2));
        log.apply(RouteCommand::Register(registration("live", 1, &["orders"])));
        for name in ["m1", "m2", "m3", "m4", "m5", "m6"] {
            let register = Register { lease_ttl_ms: 10_000, ..registration(name, 1, &["orders"]) };
            log.apply(RouteCommand::Register(register));
        }
    }
    tokio::time::sleep(Duration::from_secs(30)).await;
    let fields = [("broker", "live"), ("for", "1h"), ("reason", "new disk"), ("force", "on")];
    let preview = scene.preview(&scene.log_in(TOKEN).await, Drain, &fields).await;
    preview.says(200, &["It is forced, although", "last writable queues of orders"]);
}

#[tokio::test(start_paused = true)]
async fn a_change_keeps_what_it_does_not_name_and_warns_of_unread_queues() {
    let scene = ConsoleScene::new().await;
    let admin = scene.log_in(TOKEN).await;
    let fields = [("topic", "orders"), ("brokers", " broker-a\r\n"), ("write", "32")];
    let preview = scene.preview(&admin, PutTopic, &fields).await;
    preview
        .says(200, &["changed on 1 broker", "16 to write, 16 to read", "32 to write, 32 to read"]);
    assert!(!preview.text.contains("stay unread"));
    scene.confirm(&admin, PutTopic, &preview).await;
    scene.call("PUT /v1/kv/ORDER_TOPIC_CONFIG/orders", json!({"value": "broker-a:33"})).await;
    scene.preview(&admin, PutTopic, &fields).await.says(200, &["CONFIG has more queues"]);
    let route = scene.call("GET /v1/routes/orders", json!({})).await;
    assert_eq!([0, 1].map(|at| route["queueDatas"][at]["readQueueNums"].clone()), [32, 16]);
    let fewer = [("topic", "orders"), ("write", "2"), ("read", "2")];
    scene.preview(&admin, PutTopic, &fewer).await.says(200, &["stay unread"]);
}

#[tokio::test(start_paused = true)]
async fn the_name_service_refuses_what_the_preview_has_warned_of() {
    let scene = ConsoleScene::new().await;
    let (admin, before) = (scene.log_in(TOKEN).await, scene.state());
    let fields = [("broker", "broker-a"), ("for", "1h"), ("reason", "new disk")];
    let preview = scene.preview(&admin, Drain, &fields).await;
    preview.says(200, &["It will be refused", "last writable queues of orders"]);
    scene.confirm(&admin, Drain, &preview).await.says(503, &["last writable queues"]);
    assert_eq!(scene.state(), before);
    scene.service.alarms.raise(crate::alarms::CERTIFICATE_ENDS, "soon".into());
    let preview = scene.preview(&admin, ReleaseAlarm, &[("kind", "certificate-ends")]).await;
    preview.says(503, &["only when its cause is repaired"]);
}

#[tokio::test(start_paused = true)]
async fn wrong_input_is_named_and_stays_in_the_form() {
    let scene = ConsoleScene::new().await;
    let admin = scene.log_in(TOKEN).await;
    for (field, value, status, why) in [
        ("topic", "a b", 400, "a topic's name"),
        ("topic", "TBW102", 400, "system topic"),
        ("write", "-1", 400, "write: expected a whole number"),
        ("read", "4294967297", 400, "from 0 to 65535"),
        ("brokers", "nobody", 404, "no broker named nobody"),
        ("cluster", "nowhere", 400, "cluster: expected at least one registered broker"),
    ] {
        let mut fields = vec![(field, value)];
        fields.extend((field != "topic").then_some(("topic", "new")));
        let refused = scene.preview(&admin, PutTopic, &fields).await;
        refused.says(status, &[why]);
        let form = refused.text.split_once(r#"class="stack""#).expect("the form").1;
        assert!(form.contains(value) && !refused.text.contains("What will change"), "{field}");
    }
    let drain = [("broker", "broker-a"), ("for", "2"), ("reason", "r")];
    scene.preview(&admin, Drain, &drain).await.says(400, &["for: expected 1s to 720h"]);
    scene.preview(&admin, DeleteTopic, &[("topic", "t\n")]).await.says(400, &["no line break"]);
    scene.preview(&admin, Transfer, &[("replica", "9")]).await.says(400, &["a member"]);
    scene.preview(&admin, ReleaseAlarm, &[("kind", "x")]).await.says(404, &["no alarm"]);
    let large = "x".repeat(40_000);
    scene.post(&admin, LOGIN, &[("token", &large)]).await.says(413, &["larger than the limit"]);
    scene
        .get(&admin, "/console/topics?q=a&q=b")
        .await
        .says(400, &["q: expected exactly one value"]);
}
